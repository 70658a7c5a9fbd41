//! Chooses between oxetcd's and etcd's meaning of the commands that both programs have.

use std::io::ErrorKind;
use std::path::Path;

use oxetcd_agent::hook::{API, DEFAULT_API};
use oxetcd_base::util::user_file;

use super::args::variable;
use super::hook_directories::find_configuration_directory;
use crate::Exit;

/// The file with the host's default API.
const FILE: &str = "default-api";

/// The flags that have a variable in etcd's program.
pub(super) const ETCD_VARIABLES: [(&str, &str); 16] = [
    ("peers", "ETCDCTL_ENDPOINTS"),
    ("ca-file", "ETCDCTL_CACERT"),
    ("cert-file", "ETCDCTL_CERT"),
    ("key-file", "ETCDCTL_KEY"),
    ("username", "ETCDCTL_USER"),
    ("password", "ETCDCTL_PASSWORD"),
    ("auth-jwt-token", "ETCDCTL_AUTH_JWT_TOKEN"),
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
    /// Ours.
    Own,
    /// Ours, since `ETCDCTL_API=2` overrides the host's default of 3.
    OwnByRequest,
    /// That of etcd 3.7's `etcdctl`.
    Etcd,
}

impl Mode {
    /// Reads `ETCDCTL_API`, and the host's default, which that variable overrides.
    ///
    /// # Errors
    ///
    /// A variable or the file has neither 2 nor 3, or the file cannot be read.
    pub(crate) fn read() -> Result<Self, Exit> {
        let read_variable = |name| variable(name).map(|api| is_3(name, api.trim())).transpose();
        let asks_for_3 = read_variable(API)?;
        if asks_for_3 == Some(true) {
            return Ok(Self::Etcd);
        }

        let defaults_to_3 = match read_variable(DEFAULT_API)? {
            Some(is_3) => is_3,
            None => read_file(&find_configuration_directory().join(FILE))?,
        };
        Ok(match (defaults_to_3, asks_for_3) {
            (false, _) => Self::Own,
            (true, Some(_)) => Self::OwnByRequest,
            (true, None) => Self::Etcd,
        })
    }

    /// Returns whether a variable or the host's file names the API.
    pub(crate) fn is_chosen() -> bool {
        let file = find_configuration_directory().join(FILE);
        variable(API).is_some() || variable(DEFAULT_API).is_some() || file.exists()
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
}

/// Returns whether the host's file has the default 3, which our units override for themselves.
pub(crate) fn has_host_setting() -> bool {
    read_file(&find_configuration_directory().join(FILE)).unwrap_or(false)
}

/// Returns whether a file has the default 3. Blank lines and comments are ignored.
fn read_file(path: &Path) -> Result<bool, Exit> {
    let shown = path.display().to_string();
    let text = match user_file::read(path, user_file::SIZE_MAX) {
        Ok(text) => text,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(false);
        }
        // A host without the file may keep the directory from this user.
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
