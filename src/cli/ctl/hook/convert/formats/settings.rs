//! Parses `confd.toml`, and generates the client configuration that connects as confd did.

use toml::{Table, Value};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_template::confd::conversion::{REMARKS_MAX, Remark};

use super::{FORK, describe_left_out, parse_table};

/// The settings of `confd.toml` that hooks need, with the defaults of confd. Empty strings mean "not set".
#[derive(Default)]
pub(crate) struct Settings {
    /// The directory that has `conf.d` and `templates`.
    pub(crate) confdir: String,
    pub(crate) prefix: String,
    /// Whether confd runs neither `check_cmd` nor `reload_cmd`.
    pub(crate) is_sync_only: bool,
    pub(crate) connection: Connection,
    backend: String,
    is_noop: bool,
    is_watching: bool,
    has_srv: bool,
    has_basic_auth: bool,
    /// The names of the settings that are not converted.
    left_out: Vec<String>,
}

/// How confd reaches etcd.
#[derive(Clone, Default)]
pub(crate) struct Connection {
    nodes: Vec<String>,
    pub(crate) ca_file: String,
    pub(crate) cert_file: String,
    pub(crate) key_file: String,
    username: String,
    pub(crate) password: String,
}

/// An invalid `confd.toml`. The message quotes no value, because that may be a password.
#[derive(Debug, thiserror::Error)]
#[error("not a configuration of confd: {0}")]
pub(crate) struct SettingsError(String);

impl Settings {
    /// Parses the text of `confd.toml`.
    ///
    /// # Errors
    ///
    /// The text is not TOML, or a setting has the wrong type.
    pub(crate) fn parse(text: &str) -> Result<Self, SettingsError> {
        let table = parse_table(text).map_err(|error| SettingsError(error.to_string()))?;
        let mut table = Remaining(table);

        // Hooks always follow their keys, and confd uses `scheme` only for SRV records.
        for name in ["interval", "scheme"] {
            table.0.remove(name);
        }

        let srv = table.take_text("srv_domain")? + &table.take_text("srv_record")?;
        Ok(Self {
            confdir: table.take_text("confdir")?,
            prefix: table.take_text("prefix")?,
            is_sync_only: table.take_switch("sync-only")? | table.take_switch("sync_only")?,
            connection: Connection {
                nodes: table.take_texts("nodes")?,
                ca_file: table.take_text("client_cakeys")?,
                cert_file: table.take_text("client_cert")?,
                key_file: table.take_text("client_key")?,
                username: table.take_text("username")?,
                password: table.take_text("password")?,
            },
            backend: table.take_text("backend")?,
            is_noop: table.take_switch("noop")?,
            is_watching: table.take_switch("watch")?,
            has_srv: !srv.is_empty(),
            has_basic_auth: table.take_switch("basic_auth")?,
            left_out: table.0.keys().take(REMARKS_MAX).cloned().collect(),
        })
    }

    /// Returns the keyspace that confd reads.
    ///
    /// # Errors
    ///
    /// The backend does not tell. The message says why, and what to do.
    pub(crate) fn api(&self) -> Result<Api, String> {
        match self.backend.as_str() {
            "etcdv3" => Ok(Api::V3),
            _ if self.is_for_etcd() => Err(format!(
                "without the backend etcdv3, confd 0.16.0 reads v2 keys, but later builds and {FORK} read v3 keys; \
                 convert with --api v2 or --api v3"
            )),
            other => Err(format!(
                "the backend is {:?}, but hooks read only etcd; copy the keys there, and convert with --api v2 or --api v3",
                excerpt(other)
            )),
        }
    }

    fn is_for_etcd(&self) -> bool {
        matches!(self.backend.as_str(), "" | "etcd" | "etcdv3")
    }

    /// Returns what every converted hook does differently from confd.
    pub(crate) fn list_differences(&self) -> Vec<Remark> {
        let mut remarks = Vec::new();
        if self.is_noop {
            remarks.push(Remark::note(
                "with `noop`, confd changes nothing, but a hook writes its file and runs its command",
            ));
        }
        if self.is_sync_only {
            remarks.push(Remark::note(
                "`check_cmd` and `reload_cmd` are left out, because of `sync-only`",
            ));
        }
        remarks
    }

    /// Returns remarks about the settings that a converted installation lacks, apart from those of the connection.
    pub(crate) fn list_omissions(&self) -> Vec<Remark> {
        let left_out = self.left_out.iter().map(|name| describe_left_out(name));
        let mut remarks = Vec::from_iter(left_out.map(Remark::note));

        if !self.is_watching {
            remarks.push(Remark::note(
                "without `watch`, confd reads its keys at an interval, but a hook applies each change at once",
            ));
        }
        remarks
    }

    /// Returns the connection that confd makes, or `None` if the defaults of hooks do as well. Adds a remark about each
    /// setting that the result lacks.
    pub(crate) fn to_connection(&self, api: Api, remarks: &mut Vec<Remark>) -> Option<Connection> {
        let mut connection = self.connection.clone();
        if !self.is_for_etcd() {
            remarks.push(Remark::note(
                "the nodes, certificates and user are left out, because they belong to another backend",
            ));
            return None;
        }

        if self.has_srv {
            remarks.push(Remark::error(
                "hooks do not look up SRV records; replace `srv_domain` and `srv_record` by `nodes`",
            ));
        }
        if connection.nodes.iter().any(|node| node.contains('@')) {
            remarks.push(Remark::error(
                "a URL in `nodes` has a user; replace it by `basic_auth`, `username` and `password`",
            ));
        }

        connection.keep_complete_identity(remarks);
        connection.keep_used_credentials(self.has_basic_auth, remarks);
        if connection.nodes.is_empty() {
            match api {
                Api::V3 => connection.nodes.push(String::from("127.0.0.1:2379")),
                Api::V2 if connection.username.is_empty() => return None,
                Api::V2 => connection.nodes.push(String::from("http://127.0.0.1:4001")),
            }
        }
        Some(connection)
    }

    /// Returns whether the file has a setting that a resource lacks.
    pub(crate) fn has_any(&self) -> bool {
        !self.backend.is_empty() || !self.confdir.is_empty() || self.has_connection()
    }

    /// Returns whether the file has any setting about the connection.
    pub(crate) fn has_connection(&self) -> bool {
        let connection = &self.connection;
        self.has_srv
            || !connection.nodes.is_empty()
            || connection.has_certificates()
            || !connection.username.is_empty()
    }
}

impl Connection {
    /// Generates `client.conf`. The caller writes the password, if there is one, to `password_file`.
    pub(crate) fn to_client_config(&self, password_file: &str) -> String {
        let urls = Vec::from_iter(self.nodes.iter().map(|node| self.to_url(node)));
        let mut text = format!(
            "# Converted from confd.\npeers = {}\n# Like confd, use only these addresses.\nno_sync = true\n",
            Value::from(urls)
        );

        let has_password = !self.password.is_empty();
        for (name, value) in [
            ("ca_file", self.ca_file.as_str()),
            ("cert_file", &self.cert_file),
            ("key_file", &self.key_file),
            ("username", &self.username),
            (
                "password_file",
                if has_password { password_file } else { "" },
            ),
        ] {
            if !value.is_empty() {
                text += &format!("{name} = {}\n", Value::from(value));
            }
        }
        text
    }

    /// Writes out the scheme and the port that confd's client assumes for a node, because ours has other defaults.
    fn to_url(&self, node: &str) -> String {
        let implied_scheme = if self.has_certificates() {
            "https"
        } else {
            "http"
        };
        let (scheme, rest) = node.split_once("://").unwrap_or((implied_scheme, node));
        let implied_port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return node.to_owned(),
        };

        let authority = rest.trim_end_matches('/');
        let has_port = authority.contains(':') && !authority.ends_with(']');
        if has_port {
            format!("{scheme}://{authority}")
        } else {
            format!("{scheme}://{authority}:{implied_port}")
        }
    }

    fn has_certificates(&self) -> bool {
        !self.ca_file.is_empty() || !self.cert_file.is_empty()
    }

    /// Drops a certificate without a key, or a key without a certificate, as confd does.
    fn keep_complete_identity(&mut self, remarks: &mut Vec<Remark>) {
        if self.cert_file.is_empty() != self.key_file.is_empty() {
            self.cert_file.clear();
            self.key_file.clear();
            remarks.push(Remark::note(
                "confd uses `client_cert` and `client_key` only together; left out",
            ));
        }
    }

    /// Drops a user and a password that confd does not send.
    fn keep_used_credentials(&mut self, has_basic_auth: bool, remarks: &mut Vec<Remark>) {
        if self.username.is_empty() && self.password.is_empty() {
            return;
        }

        if !has_basic_auth || self.username.is_empty() || self.password.is_empty() {
            self.username.clear();
            self.password.clear();
            remarks.push(Remark::note(
                "confd uses `username` and `password` only together, and with `basic_auth = true`; left out",
            ));
        } else if self.username.contains(':') || self.password.contains(['\n', '\r']) {
            remarks.push(Remark::error(
                "hooks can use neither a `username` with a colon, nor a `password` with a line break; create another user",
            ));
        }
    }
}

/// The settings that have not been read yet.
struct Remaining(Table);

impl Remaining {
    fn take_text(&mut self, name: &str) -> Result<String, SettingsError> {
        self.take(name, "a string")
    }

    fn take_texts(&mut self, name: &str) -> Result<Vec<String>, SettingsError> {
        self.take(name, "a list of strings")
    }

    fn take_switch(&mut self, name: &str) -> Result<bool, SettingsError> {
        self.take(name, "true or false")
    }

    fn take<T>(&mut self, name: &str, expected: &str) -> Result<T, SettingsError>
    where
        T: Default + serde::de::DeserializeOwned,
    {
        let Some(value) = self.0.remove(name) else {
            return Ok(T::default());
        };
        value
            .try_into()
            .map_err(|_| SettingsError(format!("`{name}` must be {expected}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the settings of `client.conf` without its comments, and the remarks.
    fn convert(text: &str) -> (String, Vec<Remark>) {
        let settings = Settings::parse(text).expect(text);
        let mut remarks = Vec::new();
        let connection = settings.to_connection(settings.api().unwrap_or_default(), &mut remarks);

        let config = connection.map(|connection| connection.to_client_config("p"));
        let config = config.unwrap_or_default();
        let is_setting = |line: &&str| !line.starts_with('#') && !line.starts_with("no_sync");
        let lines = Vec::from_iter(config.lines().filter(is_setting));
        (lines.join("; "), remarks)
    }

    #[test]
    fn a_hook_connects_as_confd_does() {
        for (text, expected) in [
            ("", ""),
            ("backend = 'consul'\nnodes = ['a:8500']", ""),
            ("Backend = 'etcdv3'", r#"peers = ["http://127.0.0.1:2379"]"#),
            (
                "nodes = ['https://a/', 'http://[::1]', 'http://[::1]:4001']",
                r#"peers = ["https://a:443", "http://[::1]:80", "http://[::1]:4001"]"#,
            ),
            (
                "backend = 'etcdv3'\nnodes = ['a:2379', 'http://b:2379']\nclient_cakeys = '/ca'",
                r#"peers = ["https://a:2379", "http://b:2379"]; ca_file = "/ca""#,
            ),
            (
                "backend = 'etcdv3'\nclient_cert = '/crt'\nusername = 'u'\npassword = 'secret'",
                r#"peers = ["http://127.0.0.1:2379"]"#,
            ),
            (
                "basic_auth = true\nusername = 'u'\npassword = 'secret'",
                r#"peers = ["http://127.0.0.1:4001"]; username = "u"; password_file = "p""#,
            ),
        ] {
            assert_eq!(convert(text).0, expected, "{text}");
        }
    }

    #[test]
    fn a_connection_that_hooks_cannot_make_is_an_error() {
        for text in [
            "srv_domain = 'example.com'",
            "nodes = ['http://u:secret@a:4001']",
            "basic_auth = true\nusername = 'a:b'\npassword = 'secret'",
        ] {
            let (_, remarks) = convert(text);
            assert!(remarks.iter().any(|remark| remark.is_error), "{text}");
            assert!(!format!("{remarks:?}").contains("secret"), "{text}");
        }
    }

    #[test]
    fn an_error_quotes_no_password() {
        for text in [
            "password = 8675309",
            "password = \"8675309",
            "password = 8675309x",
        ] {
            let error = Settings::parse(text).err().expect(text).to_string();
            assert!(!error.contains("8675309"), "{error}");
        }
    }
}
