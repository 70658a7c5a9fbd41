//! The setting that gives etcd's meaning to the commands that both programs have.

use std::io::ErrorKind;
use std::path::Path;

use oxetcd_agent::hook::DEFAULT_API;
use oxetcd_base::util::user_file;

use super::args::variable;
use crate::Exit;

/// The file of the setting. `client.conf` cannot have it, because 0.8.0 refuses unknown keys there.
const FILE: &str = "/etc/etcd/default-api";

/// The flags that have a variable in etcd's program.
pub(super) const ETCD_VARIABLES: [(&str, &str); 15] = [
    ("peers", "ETCDCTL_ENDPOINTS"),
    ("ca-file", "ETCDCTL_CACERT"),
    ("cert-file", "ETCDCTL_CERT"),
    ("key-file", "ETCDCTL_KEY"),
    ("username", "ETCDCTL_USER"),
    ("password", "ETCDCTL_PASSWORD"),
    ("write-out", "ETCDCTL_WRITE_OUT"),
    ("hex", "ETCDCTL_HEX"),
    ("debug", "ETCDCTL_DEBUG"),
    ("dial-timeout", "ETCDCTL_DIAL_TIMEOUT"),
    ("total-timeout", "ETCDCTL_COMMAND_TIMEOUT"),
    ("max-request-bytes", "ETCDCTL_MAX_REQUEST_BYTES"),
    ("max-recv-bytes", "ETCDCTL_MAX_RECV_BYTES"),
    ("insecure-transport", "ETCDCTL_INSECURE_TRANSPORT"),
    (
        "insecure-skip-tls-verify",
        "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
    ),
];

/// The flags whose variable of etcd counts in every mode, unless our own variables, which are listed here, are set.
const SHARED_FLAGS: [(&str, &[&str]); 6] = [
    ("ca-file", &["ETCDCTL_CA_FILE"]),
    ("cert-file", &["ETCDCTL_CERT_FILE", "ETCDCTL_KEY_FILE"]),
    ("key-file", &["ETCDCTL_CERT_FILE", "ETCDCTL_KEY_FILE"]),
    ("username", &["ETCDCTL_USERNAME"]),
    ("password", &["ETCDCTL_PASSWORD_FILE"]),
    ("insecure-transport", &[]),
];

/// The meaning of a command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Ours, without the setting.
    Own,
    /// Ours, since `ETCDCTL_API=2` overrides the setting.
    OwnByRequest,
    /// That of etcd 3.5's `etcdctl`.
    Etcd,
}

impl Mode {
    /// Reads the variables and the file.
    ///
    /// # Errors
    ///
    /// One of them has neither 2 nor 3, or the file cannot be read.
    pub(crate) fn read() -> Result<Self, Exit> {
        let has_setting = match variable(DEFAULT_API) {
            Some(api) => is_3(DEFAULT_API, api.trim())?,
            None => read_file(Path::new(FILE))?,
        };
        if !has_setting {
            return Ok(Self::Own);
        }
        match variable("ETCDCTL_API") {
            Some(api) if !is_3("ETCDCTL_API", &api)? => Ok(Self::OwnByRequest),
            Some(_) | None => Ok(Self::Etcd),
        }
    }

    /// Returns etcd's variable for a flag, if it is set and counts. It replaces ours.
    pub(super) fn find_variable(self, id: &str) -> Option<&'static str> {
        let (_, name) = ETCD_VARIABLES.iter().find(|(flag, _)| *flag == id)?;
        let is_unset = |own: &&str| variable(own).is_none();
        let is_shared = SHARED_FLAGS
            .iter()
            .any(|(flag, own)| *flag == id && own.iter().all(is_unset));

        let counts = self == Self::Etcd || is_shared;
        (counts && variable(name).is_some()).then_some(name)
    }

    /// Returns whether the user has asked for the v3 API, by the setting or only by `ETCDCTL_API=3`.
    pub(crate) fn expects_v3(self) -> bool {
        self == Self::Etcd || variable("ETCDCTL_API").is_some_and(|api| api == "3")
    }

    /// Returns whether the user may expect etcd's commands, but has not set the setting. A variable that chooses v2, as in
    /// the commands of hooks, shows that the user does not.
    pub(crate) fn lacks_setting(self) -> bool {
        let has_chosen_v2 = variable(DEFAULT_API).is_some()
            || variable("ETCDCTL_API").is_some_and(|api| api == "2");
        self == Self::Own && (self.expects_v3() || !has_chosen_v2)
    }

    /// Returns how to get etcd's commands.
    pub(crate) fn remedy(self) -> String {
        if self == Self::OwnByRequest {
            return String::from("unset ETCDCTL_API");
        }
        let is_2 = variable("ETCDCTL_API").is_some_and(|api| api == "2");
        let first = if is_2 { "unset ETCDCTL_API and " } else { "" };
        match variable(DEFAULT_API) {
            // It overrides the file.
            Some(_) => format!("{first}set {DEFAULT_API}=3 instead of 2"),
            None => format!("{first}set {DEFAULT_API}=3 (for the whole host: echo 3 >{FILE})"),
        }
    }
}

/// Returns whether every mode reads etcd's variable for the flag `id`.
pub(super) fn is_always_read(id: &str) -> bool {
    id == "peers" || SHARED_FLAGS.iter().any(|(flag, _)| *flag == id)
}

/// Returns whether the host's file has the setting, which our units override for themselves.
pub(crate) fn has_host_setting() -> bool {
    read_file(Path::new(FILE)).unwrap_or(false)
}

/// Returns whether a file has the setting. Blank lines and comments are ignored.
fn read_file(path: &Path) -> Result<bool, Exit> {
    let shown = path.display().to_string();
    let text = match user_file::read(path, user_file::SIZE_MAX) {
        Ok(text) => text,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(false);
        }
        // A host without the setting may keep the directory from this user.
        Err(_) if path.symlink_metadata().is_err() => return Ok(false),
        Err(error) => return Err(Exit::usage(format!("cannot read {shown}: {error}"))),
    };
    let lines = text.split(['\n', '\r']).map(user_file::strip_comment);
    let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
    Ok(!words.is_empty() && is_3(&shown, &words.join(" "))?)
}

fn is_3(source: &str, api: &str) -> Result<bool, Exit> {
    match api {
        "2" | "3" => Ok(api == "3"),
        _ => Err(Exit::usage(format!(
            "{source}: unsupported API version {:?}; expected 2 or 3",
            user_file::excerpt(api)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_one_number() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("default-api");
        assert_eq!(read_file(&path), Ok(false));
        for (text, wanted) in [
            ("3", Some(true)),
            ("\u{feff}# etcd's commands\r\n\r\n 3 # or 2\r\n", Some(true)),
            ("# etcd's commands\r3\r", Some(true)),
            ("2\n", Some(false)),
            ("# 3\n", Some(false)),
            ("2\n3\n", None),
            ("ETCDCTL_API=3\n", None),
        ] {
            std::fs::write(&path, text).expect("written");
            assert_eq!(read_file(&path).ok(), wanted, "{text:?}");
        }
    }
}
