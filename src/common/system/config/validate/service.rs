//! The configuration of `etcd-discovery`.

use std::ffi::OsString;
use std::path::PathBuf;

use oxetcd_base::cluster::Address;

use super::Merged;
use super::limits::ClientLimits;
use super::member::{MemberConfig, Verbosity};
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::sources::layer::Layer;
use crate::config::sources::{Dialect, credentials, env, flags};
use crate::config::table::{DISCOVERY_OPTIONS, ETCD_OPTIONS, OptionId};
use crate::config::values::TlsFiles;
use crate::config::values::address::PortAddress;
use crate::config::values::{self, InvalidValue, invalid};

/// The configuration of the service, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    /// The address of the port.
    pub port: PortAddress,
    /// TLS files of the port; none for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The base of token URLs, without a trailing slash; none for the URL of the port.
    pub base_url: Option<String>,
    /// The storage of the tokens.
    pub store: TokenStorage,
    /// The limits on tokens.
    pub token_limits: TokenLimits,
    /// The resource limits of clients.
    pub client_limits: ClientLimits,
    /// The lowest level that is logged.
    pub verbosity: Verbosity,
}

/// The limits on tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenLimits {
    /// Number of tokens created from one address within an hour.
    pub per_address: usize,
    /// Number of keys of a token.
    pub keys: usize,
    /// Size of a token, in bytes.
    pub bytes: usize,
}

/// The storage of the tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenStorage {
    /// In a data directory: the service embeds the only member of a cluster.
    Embedded(Box<MemberConfig>),
    /// In an etcd cluster.
    Cluster(Cluster),
}

/// The cluster that stores the tokens, and the TLS files for it. The files are not read here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Its members, by their client addresses.
    pub members: Vec<Address>,
    /// CA certificate for verifying them; none for those of the system.
    pub ca: Option<PathBuf>,
    /// Client certificate; none to connect without one.
    pub identity: Option<TlsFiles>,
}

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiscoveryAction {
    /// Run the service.
    Run(Box<DiscoveryConfig>),
    /// Print the help.
    Help,
    /// Print the version.
    Version,
}

/// Read the arguments (without the name of the program) and the environment.
///
/// # Errors
///
/// The first error of [`flags::read_table`], [`env::read_table`] or [`validate`].
pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<DiscoveryAction, ConfigError> {
    let flags = flags::read_table(DISCOVERY_OPTIONS, arguments, Dialect::Own)?;
    if flags.get(OptionId::ServiceHelp, values::parse_bool)? == Some(true) {
        return Ok(DiscoveryAction::Help);
    }
    if flags.get(OptionId::ServiceVersion, values::parse_bool)? == Some(true) {
        return Ok(DiscoveryAction::Version);
    }
    let environment = env::current();
    for (name, value) in &environment {
        env::check_protection(
            "ETCD_DISCOVERY_",
            &Source::Variable(name.clone()),
            name,
            &value.to_string_lossy(),
        )?;
    }
    let variables = env::read_table(DISCOVERY_OPTIONS, |name| environment.get(name).cloned())?;
    let is_set = |key| flags.find(key).or(variables.find(key)).is_some();
    let credentials = credentials::read_service(&environment, is_set)?;
    let config = validate([flags, variables, credentials])?;
    Ok(DiscoveryAction::Run(Box::new(config)))
}

/// Merge and validate the layers, the highest first.
///
/// # Errors
///
/// [`ConfigError::Invalid`]: the first value that cannot be parsed, is out of range, or conflicts with another.
pub(crate) fn validate(
    layers: impl IntoIterator<Item = Layer>,
) -> Result<DiscoveryConfig, ConfigError> {
    let merged = Merged::new(DISCOVERY_OPTIONS, layers);
    let store = token_store(&merged)?;
    let tls = merged.identity(OptionId::ServiceCertFile, OptionId::ServiceKeyFile)?;
    Ok(DiscoveryConfig {
        store,
        port: merged.port_address(
            OptionId::ServiceAddr,
            OptionId::ServiceBindAddr,
            tls.is_some(),
        )?,
        tls,
        base_url: merged.get(OptionId::ServiceBaseUrl, parse_base_url)?,
        token_limits: TokenLimits {
            per_address: merged
                .require(OptionId::ServiceMaxTokensPerAddress, values::parse_size)?,
            keys: merged.require(OptionId::ServiceMaxTokenKeys, values::parse_size)?,
            bytes: merged.require(OptionId::ServiceMaxTokenBytes, values::parse_size)?,
        },
        client_limits: Merged::new(ETCD_OPTIONS, []).client_limits()?,
        verbosity: merged.verbosity(OptionId::ServiceVerbose, &[OptionId::ServiceVeryVerbose])?,
    })
}

fn token_store(merged: &Merged) -> Result<TokenStorage, ConfigError> {
    let members = merged
        .get(OptionId::ServiceEtcd, |text| {
            Ok((values::parse_addresses(text)?, text.contains("http://")))
        })?
        .filter(|(members, _)| !members.is_empty());
    if let Some((mut members, has_plain_url)) = members {
        merged.get(OptionId::ServiceDataDir, |_| {
            let what = "cannot be combined with -etcd";
            invalid::<()>(what, "either -data-dir or -etcd")
        })?;

        let ca = merged.file(OptionId::ServiceEtcdCaFile)?;
        let identity =
            merged.identity(OptionId::ServiceEtcdCertFile, OptionId::ServiceEtcdKeyFile)?;
        // A CA or a certificate means TLS, unless the list asks for plain HTTP.
        let is_tls = (ca.is_some() || identity.is_some()) && !has_plain_url;
        for member in &mut members {
            member.tls |= is_tls;
        }
        return Ok(TokenStorage::Cluster(Cluster {
            members,
            ca,
            identity,
        }));
    }
    for key in [
        OptionId::ServiceEtcdCaFile,
        OptionId::ServiceEtcdCertFile,
        OptionId::ServiceEtcdKeyFile,
    ] {
        merged.get(key, |_| {
            let what = "has no effect without -etcd";
            invalid::<()>(what, "the client URLs of the cluster in -etcd")
        })?;
    }
    let directory = merged.get(OptionId::ServiceDataDir, values::parse_path)?;
    Ok(TokenStorage::Embedded(Box::new(embedded_member(
        directory,
    )?)))
}

/// Maximum length of what a member registers with a token, in bytes.
pub const REGISTRATION_BYTES_MAX: usize = 64 << 10;

/// The configuration of the embedded member that stores the tokens; it has no ports.
fn embedded_member(directory: Option<PathBuf>) -> Result<MemberConfig, ConfigError> {
    let mut layer = Layer::default();
    let source = Source::Default(OptionId::Name);
    layer.set(OptionId::Name, source, String::from("discovery"));
    let mut config = Merged::new(ETCD_OPTIONS, [layer]).validate(None)?;
    config.data_dir = directory.unwrap_or(config.data_dir);
    config.data_root.clone_from(&config.data_dir);
    config.client_limits.value_bytes = REGISTRATION_BYTES_MAX;
    Ok(config)
}

/// Parse the base of token URLs.
fn parse_base_url(text: &str) -> Result<String, InvalidValue> {
    const EXPECTED: &str = "a URL such as https://discovery.example";
    let rest = text
        .strip_prefix("https://")
        .or_else(|| text.strip_prefix("http://"));
    match rest.map(|rest| rest.trim_end_matches('/')) {
        None => invalid("is not a valid URL", EXPECTED),
        Some("") => invalid("has no host", EXPECTED),
        Some(rest) if rest.contains(['?', '#']) => invalid("has a query or a fragment", EXPECTED),
        Some(rest) if !rest.bytes().all(|byte| byte.is_ascii_graphic()) => invalid(
            "contains a character that is not allowed in a URL",
            EXPECTED,
        ),
        Some(_) => Ok(String::from(text.trim_end_matches('/'))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(arguments: &[&str]) -> Result<DiscoveryConfig, ConfigError> {
        let arguments = arguments.iter().map(OsString::from);
        validate([flags::read_table(
            DISCOVERY_OPTIONS,
            arguments,
            Dialect::Own,
        )?])
    }

    #[test]
    fn options_are_validated() {
        let config = with(&[]).expect("valid");
        assert_eq!(config.port.advertised.url(), "http://127.0.0.1:8087");
        let TokenStorage::Embedded(member) = config.store else {
            panic!("a cluster without -etcd");
        };
        assert_eq!(member.data_dir, PathBuf::from("discovery.etcd"));

        let config = with(&[
            "-addr=d.example:443",
            "--cert-file=c",
            "-key-file",
            "k",
            "-base-url=https://d.example/",
            "-etcd=http://10.0.0.1:4001,10.0.0.2:4001",
        ]);
        let config = config.expect("valid");
        assert_eq!(config.port.advertised.url(), "https://d.example:443");
        assert_eq!(config.base_url.as_deref(), Some("https://d.example"));
        assert!(
            matches!(config.store, TokenStorage::Cluster(cluster) if cluster.members.len() == 2)
        );
    }

    #[test]
    fn invalid_options_are_rejected() {
        for (arguments, expected) in [
            (&["-peers=a:1"][..], "unknown flag \"-peers\""),
            (
                &["-base-url=d.example"],
                "-base-url: \"d.example\" is not a valid URL",
            ),
            (
                &["-data-dir=x", "-etcd=a:1"],
                "-data-dir: \"x\" cannot be combined with -etcd",
            ),
            (&["-cert-file=c"], "requires -key-file"),
            (&["-etcd=a"], "has no port"),
            (&["-etcd-ca-file=c"], "has no effect without -etcd"),
            (
                &["-etcd=https://a:1", "-etcd-cert-file=c"],
                "requires -etcd-key-file",
            ),
        ] {
            let error = with(arguments).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
