//! The client configuration: endpoints, certificates and user, from flags, variables and one file, in this order of
//! precedence.

mod reload;

use std::fs::File;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;
use nix::unistd::geteuid;
use serde::Deserialize;

pub(super) use reload::CredentialFiles;

use oxetcd_base::cluster::{Address, InvalidAddress};
use oxetcd_base::util::user_file;
use oxetcd_client::LocalDaemon;
use oxetcd_hookfile::schema::directory::check_private_file;
use oxetcd_system::config::TlsFiles;
use oxetcd_system::host::{client_name, stderr};
use oxetcd_system::net::tls::Connector;

use super::args::{self, variable};
use super::flag_name::{self, CERT_FILE, KEY_FILE, PEERS, USERNAME};
use super::hook_directories::find_configuration_directory;
use super::mode::Mode;
use super::policy::SocketUse;
use super::terminal::password;
use crate::Exit;

/// The port of a member URL without one.
pub(crate) const PORT: u16 = 4001;

/// The port of etcd 3, and the default of `--endpoints` in its program.
const ETCD_PORT: u16 = 2379;

/// The time within which a port on loopback accepts a connection, unless a firewall drops it.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(200);

/// The settings of one source, or of all.
#[derive(Clone, Default)]
pub(crate) struct ClientConfig {
    /// The value of `--config`.
    file: Option<PathBuf>,
    peers: Vec<Address>,
    /// The same, as they were written.
    names: Vec<String>,
    ca: Option<PathBuf>,
    identity: Option<TlsFiles>,
    /// `USER` or `USER:PASSWORD`.
    username: Option<String>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    /// Whether `--auth-jwt-token` replaces the user.
    pub(super) has_token: bool,
    /// Whether something other than `ca` and `identity` asks for TLS, such as `--insecure-transport=false`.
    requires_tls: bool,
    /// Whether any certificate of a server is accepted.
    skips_verification: bool,
    /// Whether `ca` may be the server's own certificate, as in etcd's program.
    pins_certificates: bool,
    /// Whether only the configured endpoints are used.
    pub(crate) no_sync: bool,
}

/// The keys of the file.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document {
    #[serde(alias = "endpoints")]
    peers: Option<Urls>,
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    username: Option<String>,
    password_file: Option<PathBuf>,
    no_sync: bool,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a list of URLs")]
enum Urls {
    Text(String),
    List(Vec<String>),
}

impl ClientConfig {
    /// Reads the flags and their variables. A user in variables counts only if the command `uses_cluster`.
    /// `is_etcd` tells whether it is one of etcd's.
    pub(super) fn from_flags(
        matches: &ArgMatches,
        uses_cluster: bool,
        mode: Mode,
        is_etcd: bool,
    ) -> Result<Self, Exit> {
        let is_ignored = |id: &str| {
            if matches.value_source(id) != Some(ValueSource::EnvVariable) {
                return false;
            }
            if mode.find_variable(id).is_some() {
                // etcd's variables describe a cluster, so a file that they name must not stop a command that needs none.
                return !uses_cluster && mode != Mode::Etcd;
            }
            // etcd 2 had the names of our variables, and etcd 3 ignores what is left of them.
            is_etcd && mode == Mode::Etcd
        };
        let tls_file = |id| Ok::<_, Exit>(path(matches, id)?.filter(|_| !is_ignored(id)));
        let given = matches.get_many::<String>("peers").into_iter().flatten();
        let given = Some(given.cloned().collect::<Vec<_>>().join(","));
        let peers = given
            .filter(|text| !text.is_empty())
            .or_else(|| variable("ETCDCTL_ENDPOINTS"))
            .or_else(|| variable("ETCDCTL_ENDPOINT"));
        let needs_srv =
            uses_cluster && peers.is_none() && variable("ETCDCTL_DISCOVERY_SRV").is_some();
        if needs_srv || args::read_condition(matches, "discovery-srv").is_some() {
            return Err(Exit::usage(format!(
                "--discovery-srv and ETCDCTL_DISCOVERY_SRV are not supported: name the members with {PEERS}, or in {}",
                find_default_file().display()
            )));
        }
        let is_flag = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        let username = args::text(matches, "username")
            .filter(|name| !name.is_empty() && (uses_cluster || is_flag("username")));
        let has_ignored_user = username.is_some() && is_ignored("username");
        let username = username.filter(|_| !has_ignored_user);
        // The password in the variable is not that of a user on the command line.
        let has_password =
            is_flag("password-file") || uses_cluster && !is_flag("username") && !has_ignored_user;
        // In our own mode, `ETCDCTL_PASSWORD` only replaces the prompt.
        let lacks_password =
            username.is_some_and(|name| !name.contains(':')) && !is_flag("password-file");
        let takes_password = is_flag("password") || mode == Mode::Etcd || lacks_password;
        let peers = peers.unwrap_or_default();
        let urls = if is_etcd || mode == Mode::Etcd {
            Vec::from_iter(split(&peers).map(normalize_endpoint)).join(",")
        } else {
            peers.clone()
        };
        Ok(Self {
            file: if uses_cluster {
                path(matches, "config")?
            } else {
                None
            },
            peers: parse_peers(&urls)
                .map_err(|problem| Exit::usage(format!("{PEERS}: {problem}")))?,
            names: split(&peers).map(String::from).collect(),
            ca: tls_file("ca-file")?,
            identity: identity(tls_file("cert-file")?, tls_file("key-file")?).ok_or_else(|| {
                Exit::usage(format!("{CERT_FILE} and {KEY_FILE} must be given together"))
            })?,
            username: username.map(String::from),
            password_file: path(matches, "password-file")?.filter(|_| has_password),
            password: args::text(matches, "password")
                .filter(|text| !text.is_empty() && takes_password)
                .map(String::from),
            has_token: false,
            requires_tls: matches.get_one("insecure-transport") == Some(&false),
            skips_verification: matches.get_flag("insecure-skip-tls-verify"),
            pins_certificates: is_etcd,
            no_sync: matches.get_flag("no-sync"),
        })
    }

    /// Fills in what is not set from the file, unless that describes other endpoints than the ones given.
    pub(super) fn or_file(mut self) -> Result<Self, Exit> {
        let default = find_default_file();
        let file = match &self.file {
            Some(path) => Self::from_file(path)?,
            None if default.exists() && may_read(&default) => {
                refuse_foreign_directory(&default)?;
                Self::from_file(&default)?
            }
            None => return Ok(self),
        };
        if self.peers.is_empty() {
            self.peers.clone_from(&file.peers);
            self.names = file.names;
        }

        // Compare without the schemes, because an endpoint that is given without one takes it from the file.
        let is_given = |listed: &&Address| {
            let is_same = |peer: &Address| peer.host == listed.host && peer.port == listed.port;
            self.peers.iter().any(is_same)
        };
        let matching = Vec::from_iter(file.peers.iter().filter(is_given));
        if !file.peers.is_empty() && matching.is_empty() {
            return Ok(self);
        }

        // A certificate means TLS even for a user who may not read its key.
        let lists_only_tls = !matching.is_empty() && matching.iter().all(|peer| peer.tls);
        self.requires_tls |= lists_only_tls || file.identity.is_some();
        self.no_sync |= file.no_sync;
        self.ca = self.ca.or(file.ca);
        if self.identity.is_none() {
            self.identity = file.identity.filter(|files| may_read(&files.key));
        }
        if self.username.is_none() && self.password_file.is_some() {
            self.username = file.username;
        } else if self.username.is_none() && file.password_file.as_deref().is_none_or(may_read) {
            (self.username, self.password_file) = (file.username, file.password_file);
        }
        Ok(self)
    }

    fn from_file(path: &Path) -> Result<Self, Exit> {
        let shown = path.display();
        let invalid = |problem: &str| Exit::usage(format!("{shown}: {problem}"));
        let text =
            user_file::read(path, user_file::SIZE_MAX).map_err(Exit::cannot("read", &shown))?;
        // Not the parser's own report: it quotes the line, which may hold a password.
        let document: Document = toml::from_str(&text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            invalid(&format!("line {line}: {}", error.message()))
        })?;
        let peers = match document.peers {
            Some(Urls::Text(text)) => text,
            Some(Urls::List(list)) => list.join(","),
            None => String::new(),
        };
        let username = document.username.filter(|name| !name.is_empty());
        if username.as_ref().is_some_and(|name| name.contains(':')) {
            return Err(invalid(
                "username must not contain a password; set password_file",
            ));
        }
        let resolve = |file: Option<PathBuf>| {
            let file = file.filter(|file| !file.is_empty())?;
            Some(path.parent()?.join(file))
        };
        let password_file = resolve(document.password_file);
        if password_file.is_some() && username.is_none() {
            return Err(invalid("password_file needs username"));
        }
        Ok(Self {
            names: split(&peers).map(String::from).collect(),
            peers: parse_peers(&peers).map_err(|problem| invalid(&format!("peers: {problem}")))?,
            ca: resolve(document.ca_file),
            identity: identity(resolve(document.cert_file), resolve(document.key_file))
                .ok_or_else(|| invalid("cert_file and key_file must be given together"))?,
            username,
            password_file,
            no_sync: document.no_sync,
            ..Self::default()
        })
    }

    /// Returns the endpoints of a command, each as it was written. `is_etcd` tells whether the command is one of etcd's.
    pub(crate) fn endpoints(
        &self,
        socket: SocketUse,
        mode: Mode,
        is_etcd: bool,
    ) -> Result<Vec<(String, Address)>, Exit> {
        let is_tls = self.asks_for_tls();
        let names = match &self.names[..] {
            [] => default_endpoints(socket, mode, is_etcd, is_tls),
            names => names.to_vec(),
        };
        let parse = |name: String| {
            let port = if is_etcd && mode == Mode::Etcd {
                ETCD_PORT
            } else {
                PORT
            };
            let url = normalize_endpoint(&name);
            let mut address = parse_endpoint(&url, port).map_err(Exit::from_local)?;
            address.tls |= is_tls && !url.contains("://");
            Ok((name, address))
        };
        names.into_iter().map(parse).collect()
    }

    /// Returns whether an endpoint without a scheme has TLS.
    pub(super) fn asks_for_tls(&self) -> bool {
        self.requires_tls || self.ca.is_some() || self.identity.is_some()
    }

    /// Returns whether no source names an endpoint.
    pub(super) fn has_default_endpoints(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn has_named_file(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn has_identity(&self) -> bool {
        self.ca.is_some() || self.identity.is_some() || self.username.is_some() || self.has_token
    }

    /// Loads the certificates.
    pub(crate) fn connector(&self) -> Result<Connector, Exit> {
        let connector = match self.ca.clone() {
            Some(ca) if self.pins_certificates => Connector::pinning(ca, self.identity.clone()),
            ca => Connector::of_client(ca, self.identity.clone()),
        };
        let adjusted = connector.and_then(|connector| {
            if self.skips_verification {
                connector.skip_verification()?;
            }
            Ok(connector)
        });
        adjusted.map_err(Exit::from_local)
    }

    /// Returns the name and the password of the user; prompts for a password that no source has.
    pub(crate) fn credentials(
        &self,
        ask: fn(&str) -> Result<String, Exit>,
    ) -> Result<Option<(String, String)>, Exit> {
        if self.has_token {
            return Ok(None);
        }

        let Some(name) = &self.username else {
            return match self.password_file {
                Some(_) => Err(Exit::usage(format!("--password-file needs {USERNAME}"))),
                None => Ok(None),
            };
        };
        if let Some(password) = &self.password {
            return Ok(Some((name.clone(), password.clone())));
        }
        Ok(Some(match (name.split_once(':'), &self.password_file) {
            (Some((name, password)), _) => (name.to_owned(), password.to_owned()),
            (None, Some(path)) => (name.clone(), password::read_file(path)?),
            (None, None) => (name.clone(), ask("Password: ")?),
        }))
    }
}

/// Returns the default of `--config`.
fn find_default_file() -> PathBuf {
    find_configuration_directory().join("client.conf")
}

/// Fails for root if another user can replace the default file. That user could name any file of root as the password, and a
/// server of their own as the endpoint.
fn refuse_foreign_directory(file: &Path) -> Result<(), Exit> {
    match check_private_file(file.parent().unwrap_or(file)) {
        Err(error) if error.is_of_foreign_directory() && geteuid().is_root() => Err(Exit::usage(
            format!("client.conf is not safe to use: {}", error.summarize()),
        )),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn default_endpoints(socket: SocketUse, mode: Mode, is_etcd: bool, is_tls: bool) -> Vec<String> {
    let socket = match socket {
        SocketUse::Never => None,
        SocketUse::IfPresent => LocalDaemon::default_socket(false),
        SocketUse::Expected => LocalDaemon::default_socket(true),
    };
    let socket = socket.map(|socket| format!("unix://{}", socket.host));

    // etcd's commands use whichever endpoint responds first, so give them no port at which root is only a guest.
    // As in etcd, a certificate on the command line names the caller, which it cannot do at the socket.
    if is_etcd
        && !is_tls
        && let Some(socket) = socket
    {
        return vec![socket];
    }
    if is_etcd && mode == Mode::Etcd {
        return vec![format!("127.0.0.1:{}", choose_port(ETCD_PORT, PORT))];
    }

    let mut names = Vec::from_iter(socket);
    let scheme = if is_tls { "https" } else { "http" };
    let port = if is_etcd {
        choose_port(PORT, ETCD_PORT)
    } else {
        PORT
    };
    names.push(format!("{scheme}://127.0.0.1:{port}"));
    if !is_etcd && (mode != Mode::Own || client_name::is_unique()) {
        // etcd has no other port, and neither has a member with etcd's options.
        names.push(format!("127.0.0.1:{ETCD_PORT}"));
    }
    names
}

/// Returns the `usual` port, unless this host serves only the `other` one on loopback.
fn choose_port(usual: u16, other: u16) -> u16 {
    let is_served = |port: u16| {
        TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), LOOPBACK_TIMEOUT).is_ok()
    };
    if !is_served(usual) && is_served(other) {
        other
    } else {
        usual
    }
}

/// Returns the items of a comma-separated list.
pub(crate) fn split(urls: &str) -> impl Iterator<Item = &str> + Clone {
    urls.split(',').map(str::trim).filter(|url| !url.is_empty())
}

/// Returns false, with a warning, for a file that is closed to this user: the host's secrets are not everyone's.
fn may_read(path: &Path) -> bool {
    let is_denied =
        File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    if is_denied {
        stderr::line(format_args!(
            "etcdctl: warning: this user may not read {}; continuing without it",
            path.display()
        ));
    }
    !is_denied
}

/// Parses URLs that are separated by commas.
fn parse_peers(text: &str) -> Result<Vec<Address>, String> {
    let urls = split(text);
    let is_socket = |url: &str| url.starts_with("unix://") || url.starts_with("unixs://");
    // Checked first, and not quoted: any of the parts may be a piece of the password.
    if urls.clone().any(|url| !is_socket(url) && url.contains('@')) {
        return Err(format!(
            "a URL must not contain a user or a password; use {USERNAME} and --password-file"
        ));
    }
    let parse = |url: &str| {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        if url.starts_with('/') {
            return Err(format!(
                "{url:?} is a path; a socket is written unix://{url}"
            ));
        }
        if !is_socket(url) && rest.trim_end_matches('/').contains(['/', '?', '#']) {
            return Err(format!(
                "{url:?} has a path or a query; the API must be at the root of the server"
            ));
        }
        parse_endpoint(url, PORT).map_err(|problem| format!("{url:?} {problem}"))
    };
    urls.map(parse).collect()
}

/// Rewrites an endpoint as etcd's client reads it: a URL's path is ignored, and that of a socket may be relative.
pub(crate) fn normalize_endpoint(url: &str) -> String {
    // `unix:4001` is a host and a port.
    if let Some((scheme @ ("unix" | "unixs"), path)) = url.split_once(':')
        && path.parse::<u16>().is_err()
        && let Ok(path) = std::path::absolute(path.trim_prefix("//"))
    {
        return format!("{scheme}://{}", path.display());
    }
    match url.split_once("://") {
        // A password may have a slash, and is refused later.
        Some((scheme, rest)) if !rest.contains('@') => {
            let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
            format!("{scheme}://{authority}")
        }
        Some(_) | None => url.to_owned(),
    }
}

/// Parses the URL of a server. As in Go, any host may be in brackets, and a port without a host is on loopback.
pub(crate) fn parse_endpoint(url: &str, port: u16) -> Result<Address, InvalidAddress> {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    if scheme == "unixs://" {
        return Ok(Address::parse_server(&format!("unix://{rest}"), port)?.with_tls(true));
    }
    if rest.starts_with(':') {
        return Address::parse_server(&format!("{scheme}127.0.0.1{rest}"), port);
    }
    if let Some((scheme, rest)) = url.split_once('[')
        && let Some((host, rest)) = rest.split_once(']')
        && (scheme.is_empty() || scheme.ends_with("://"))
        && (rest.is_empty() || rest.starts_with([':', '/']))
        && !host.contains([':', '/'])
    {
        return Address::parse_server(&format!("{scheme}{host}{rest}"), port);
    }
    Address::parse_server(url, port)
}

/// Pairs a certificate with its key; returns `None` if only one of them is given.
fn identity(cert: Option<PathBuf>, key: Option<PathBuf>) -> Option<Option<TlsFiles>> {
    let is_whole = cert.is_some() == key.is_some();
    is_whole.then(|| {
        cert.zip(key).map(|(cert, key)| TlsFiles {
            cert,
            key,
            ca: None,
        })
    })
}

/// Returns the path in a flag or its variable. An empty variable counts as unset.
fn path(matches: &ArgMatches, name: &str) -> Result<Option<PathBuf>, Exit> {
    let path = matches.get_one::<PathBuf>(name);
    let path = path.filter(|path| !path.is_empty());
    if path.is_none() && matches.value_source(name) == Some(ValueSource::CommandLine) {
        return Err(Exit::usage(format!(
            "{}: the path is empty",
            flag_name::display(name)
        )));
    }
    Ok(path.cloned())
}
