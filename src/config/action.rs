//! Parsing the command line and configuration of `etcd` into an [`Action`].

use std::ffi::OsString;

use super::errors::ConfigError;
use super::sources::layer::Layer;
use super::sources::{credentials, env, flags, read_layers};
use super::table::{ETCD_OPTIONS, OptionId};
use super::validate::member::MemberConfig;
use super::validate::{Merged, own_address, print, v3};
use super::{locate_data, values};

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Run a member.
    Run {
        /// Its configuration.
        config: Box<MemberConfig>,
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
        config: Box<MemberConfig>,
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

/// Reads the arguments (without the name of the program), the environment `variables` and the configuration file.
///
/// # Errors
///
/// The first error of [`flags::read`], of [`read_layers`] or of [`Merged::validate`].
pub(crate) fn read_action(
    arguments: impl IntoIterator<Item = OsString>,
    variables: &env::Variables,
) -> Result<Action, ConfigError> {
    let flags = flags::read(arguments)?;
    if flags.get(OptionId::Help, values::parse_bool)? == Some(true) {
        return Ok(Action::Help);
    }
    if flags.get(OptionId::Version, values::parse_bool)? == Some(true) {
        return Ok(Action::Version);
    }
    let unseen = if flags.get(OptionId::Check, values::parse_bool)? == Some(true) {
        credentials::read_unseen(variables)
    } else {
        credentials::check_passed(variables)?;
        Layer::default()
    };
    let layers = read_layers(flags, variables)?;
    let hostname = env::hostname();
    let derived = own_address::derive(&Merged::new(&[], layers.clone()), hostname.as_deref());
    let layers = layers.into_iter().chain([unseen, derived]);
    let mut merged = Merged::new(ETCD_OPTIONS, layers);
    let mut notes = merged.notes();
    let mut config = merged.validate(hostname.as_deref())?;
    if let Some(default) = v3::read_default(variables, &config) {
        merged.extend_below(default);
        config = merged.validate(hostname.as_deref())?;
        config.is_v3_default = true;
    }
    notes.extend(config.client_address_warning());
    if merged.require(OptionId::PrintConfig, values::parse_bool)? {
        let text = print::print(&merged, &config);
        return Ok(Action::PrintConfig { text, notes });
    }
    let location = locate_data(&config.data_dir, None);
    config.data_dir = location.own;
    config.etcd_files = location.etcd_files;
    config.is_etcd3 = location.is_nested;
    let mut config = Box::new(config);
    if merged.require(OptionId::Check, values::parse_bool)? {
        // The member checks these itself when it reloads.
        for port in [&mut config.client_tls, &mut config.peer_tls] {
            port.take_if(|files| credentials::has_unseen(files));
        }
        return Ok(Action::Check { config, notes });
    }
    Ok(Action::Run { config, notes })
}
