//! The configuration of `etcd-discovery`.

use std::ffi::OsString;

use super::error::Error;
use super::layer::Layer;
use super::member::Config;
use crate::config::validate::Merged;
use crate::config::validate::service::{self, DiscoveryAction};
pub use crate::config::validate::service::{Cluster, REGISTRATION_BYTES_MAX, TokenLimits};
use crate::config::{
    ClientLimits, DiscoveryConfig, OptionId, PortAddress, TlsFiles, TokenStorage, Verbosity,
};

/// The configuration of the service, validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceConfig {
    /// The address of the port.
    pub port: PortAddress,
    /// TLS files of the port; none for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// The base of token URLs, without a trailing slash; none for the URL of the port.
    pub base_url: Option<String>,
    /// The storage of the tokens.
    pub store: TokenStore,
    /// The limits on tokens.
    pub token_limits: TokenLimits,
    /// The resource limits of clients.
    pub client_limits: ClientLimits,
    /// The lowest level that is logged.
    pub verbosity: Verbosity,
}

/// The storage of the tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenStore {
    /// In a data directory: the service embeds the only member of a cluster.
    Embedded(Box<Config>),
    /// In an etcd cluster.
    Cluster(Cluster),
}

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// Run the service.
    Run(Box<ServiceConfig>),
    /// Print the help.
    Help,
    /// Print the version.
    Version,
}

impl TryFrom<DiscoveryConfig> for ServiceConfig {
    type Error = Error;

    fn try_from(config: DiscoveryConfig) -> Result<Self, Error> {
        Ok(Self {
            port: config.port,
            tls: config.tls,
            base_url: config.base_url,
            store: match config.store {
                TokenStorage::Embedded(member) => {
                    TokenStore::Embedded(Box::new((*member).try_into()?))
                }
                TokenStorage::Cluster(cluster) => TokenStore::Cluster(cluster),
            },
            token_limits: config.token_limits,
            client_limits: config.client_limits,
            verbosity: config.verbosity,
        })
    }
}

impl From<ServiceConfig> for DiscoveryConfig {
    fn from(config: ServiceConfig) -> Self {
        Self {
            port: config.port,
            tls: config.tls,
            base_url: config.base_url,
            store: match config.store {
                TokenStore::Embedded(member) => TokenStorage::Embedded(Box::new((*member).into())),
                TokenStore::Cluster(cluster) => TokenStorage::Cluster(cluster),
            },
            token_limits: config.token_limits,
            client_limits: config.client_limits,
            verbosity: config.verbosity,
        }
    }
}

/// Reads the arguments (without the name of the program) and the environment.
///
/// # Errors
///
/// The first option that is not valid.
pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Invocation, Error> {
    Ok(match service::read(arguments)? {
        DiscoveryAction::Run(config) => Invocation::Run(Box::new((*config).try_into()?)),
        DiscoveryAction::Help => Invocation::Help,
        DiscoveryAction::Version => Invocation::Version,
    })
}

/// Merges and validates the layers, the highest first.
///
/// # Errors
///
/// [`Error::Invalid`]: the first value that cannot be parsed, is out of range, or conflicts with another.
pub fn validate(layers: impl IntoIterator<Item = Layer>) -> Result<ServiceConfig, Error> {
    let merged = Merged::new(&[], layers.into_iter().map(|layer| layer.inner));
    let mut config = service::validate([merged.0.clone()])?;
    // The program has no `-ca-file`, but a layer may have its key.
    config.tls = merged.tls(
        OptionId::ServiceCertFile,
        OptionId::ServiceKeyFile,
        OptionId::CaFile,
    )?;
    config.try_into()
}
