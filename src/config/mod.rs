//! The configuration: from flags, variables and a file to a validated [`Config`], in three stages.
//!
//! 1. Parsed: each source is read into a [`Layer`], which may set any of the options (`flags`, `env`,
//!    `file`). [`options`] is the table that all of them use.
//! 2. Merged: [`Merged`] holds the value of the highest layer that sets an option, else the default.
//! 3. Validated: [`Merged::validate`] is the only way to a [`Config`].

pub mod address;
pub mod argv;
mod client_auth;
pub mod credentials;
pub mod discovery;
pub mod env;
pub mod error;
pub mod etcd2;
pub mod file;
pub mod flags;
pub mod help;
pub mod invalid_variables;
pub mod layer;
mod limits;
pub mod merged;
pub mod nearest;
mod old;
mod option;
pub mod options;
mod own_address;
pub mod placeholder;
pub mod print;
pub(crate) mod protection;
mod proxy;
pub mod service;
pub mod source;
mod tls;
mod unknown;
mod v3;
mod validated;
mod value;
pub(crate) mod variable_line;

#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

pub use address::{Listen, PortAddress};
pub use discovery::DiscoveryUrl;
pub use error::Error;
pub use help::{API_VERSION, VERSION};
pub use layer::Layer;
pub use limits::ClientLimits;
pub use merged::Merged;
pub use options::Key;
pub(crate) use proxy::ProxyMode;
pub use service::{ServiceConfig, TokenLimits, TokenStore};
pub use source::Source;
pub use tls::TlsFiles;
pub use unknown::Unknown;
pub(crate) use v3::V3_DEFAULT_VARIABLE;
pub use validated::{Config, UnixSocket, Verbosity};
pub use value::{Console, InvalidValue, Ready};

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// Run a member.
    Run {
        /// Its configuration.
        config: Box<Config>,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
    /// Print the help.
    Help,
    /// Print the version.
    Version,
    /// Check the files that the configuration names.
    Check {
        /// The configuration.
        config: Box<Config>,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
    /// Print the configuration.
    PrintConfig {
        /// The configuration as a configuration file.
        text: String,
        /// Warnings for the operator, one line each.
        notes: Vec<String>,
    },
}

/// Read the arguments (without the name of the program), the environment and the configuration file.
///
/// # Errors
///
/// The first error of [`flags::read`], [`env::read`], [`file::read`] or [`Merged::validate`].
pub fn read(arguments: impl IntoIterator<Item = OsString>) -> Result<Invocation, Error> {
    read_with(arguments, &env::current())
}

/// Reads the configuration as [`read`] does, with `variables` as the environment.
///
/// # Errors
///
/// The same as for [`read`].
pub fn read_with(
    arguments: impl IntoIterator<Item = OsString>,
    variables: &env::Variables,
) -> Result<Invocation, Error> {
    let flags = flags::read(arguments)?;
    if flags.get(Key::Help, value::parse_bool)? == Some(true) {
        return Ok(Invocation::Help);
    }
    if flags.get(Key::Version, value::parse_bool)? == Some(true) {
        return Ok(Invocation::Version);
    }
    let unseen = if flags.get(Key::Check, value::parse_bool)? == Some(true) {
        credentials::read_unseen(variables)
    } else {
        credentials::check_passed(variables)?;
        Layer::default()
    };
    let layers = read_layers(flags, variables)?;
    let hostname = env::hostname();
    let derived = own_address::derive(&Merged::new(&[], layers.clone()), hostname.as_deref());
    let layers = layers.into_iter().chain([unseen, derived]);
    let mut merged = Merged::new(options::OPTIONS, layers);
    let mut notes = merged.notes();
    let mut config = merged.validate(hostname.as_deref())?;
    if let Some(default) = v3::read_default(variables, &config) {
        merged.extend_below(default);
        config = merged.validate(hostname.as_deref())?;
    }
    notes.extend(config.client_address_warning());
    if merged.require(Key::PrintConfig, value::parse_bool)? {
        let text = print::print(&merged, &config);
        return Ok(Invocation::PrintConfig { text, notes });
    }
    let mut config = Box::new(config);
    if merged.require(Key::Check, value::parse_bool)? {
        // The member checks these itself when it reloads.
        for port in [&mut config.client_tls, &mut config.peer_tls] {
            port.take_if(|files| credentials::has_unseen(files));
        }
        return Ok(Invocation::Check { config, notes });
    }
    Ok(Invocation::Run { config, notes })
}

/// Returns the layers, the highest first: flags with variables, credentials, the configuration file.
fn read_layers(mut given: Layer, variables: &env::Variables) -> Result<[Layer; 3], Error> {
    given.extend_below(env::read_all(variables)?);
    let directory = credentials::directory(variables);
    let credential = directory
        .as_ref()
        .map(|path| path.join(credentials::CONFIG));
    let mut file = match (
        given.find(Key::Config),
        credential.filter(|path| path.exists()),
    ) {
        (Some((_, "")), _) => Layer::default(),
        (Some((_, path)), _) => file::read(path)?,
        (None, None) => file::read_system()?,
        (None, Some(path)) => {
            let mut file = file::read(&path.to_string_lossy())?;
            file.extend_below(client_auth::retain(
                &file::read_system().unwrap_or_default(),
            ));
            file
        }
    };
    let credentials =
        directory.map(|directory| credentials::read_between(&directory, &given, &mut file));
    Ok([given, credentials.unwrap_or_default(), file])
}
