//! Parsing the command line and configuration of `etcd` into an [`Action`].

use std::ffi::OsString;

use super::errors::ConfigError;
use super::sources::layer::Layer;
use super::sources::{Dialect, FileFaults, credentials, env, flags};
use super::table::{ETCD_OPTIONS, OptionId};
use super::validate::etcd3::Translation;
use super::validate::member::MemberConfig;
use super::validate::{Merged, own_address, print, v3};
use super::{migrate, values};

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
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

/// Reads the arguments (without the name of the program), the environment `variables` and the configuration files.
///
/// # Errors
///
/// The first error of [`flags::read_table`], of [`migrate::read_layers`], of [`Translation`] or of [`Merged::validate`].
pub fn read_action(
    arguments: impl IntoIterator<Item = OsString>,
    variables: &env::Variables,
) -> Result<Action, ConfigError> {
    let flags = flags::read_table(ETCD_OPTIONS, arguments, Dialect::Etcd3)?;
    if let Some(action) = find_inquiry(&flags)? {
        return Ok(action);
    }
    let hostname = env::hostname();
    let unseen = read_unseen(&flags, variables)?;
    let given = migrate::read_layers(flags, variables, hostname.as_deref(), &mut FileFaults::Fail)?;
    translate([given, unseen], variables, hostname.as_deref())
}

/// Translates the options of etcd 3 in the first layer, and validates both.
pub(super) fn translate(
    [given, unseen]: [Layer; 2],
    variables: &env::Variables,
    hostname: Option<&str>,
) -> Result<Action, ConfigError> {
    let translation = Translation::new(given, hostname)?;
    let name = translation.default_name.as_deref();
    let (layer, derived) = (translation.layer.clone(), &translation.derived);
    to_action([layer, unseen], derived, variables, name, |config| {
        translation.complete(config)
    })
}

/// Returns the action of `-h` or `-version`, which need no configuration.
fn find_inquiry(flags: &Layer) -> Result<Option<Action>, ConfigError> {
    for (id, action) in [
        (OptionId::Help, Action::Help),
        (OptionId::Version, Action::Version),
    ] {
        if flags.get(id, values::parse_bool)? == Some(true) {
            return Ok(Some(action));
        }
    }
    Ok(None)
}

/// Returns the credentials that `-check` cannot see. Any other action needs them all.
fn read_unseen(flags: &Layer, variables: &env::Variables) -> Result<Layer, ConfigError> {
    if flags.get(OptionId::Check, values::parse_bool)? == Some(true) {
        return Ok(credentials::read_unseen(variables));
    }
    credentials::check_passed(variables).map(|()| Layer::default())
}

/// Validates the layers. `complete` adds the settings of etcd 3, whose options have set the `derived` ones of ours.
fn to_action(
    layers: [Layer; 2],
    derived: &[OptionId],
    variables: &env::Variables,
    default_name: Option<&str>,
    complete: impl Fn(&mut MemberConfig) -> Result<Vec<String>, ConfigError>,
) -> Result<Action, ConfigError> {
    let own_address = own_address::derive(&Merged::new(&[], layers.clone()), default_name);
    let mut merged = Merged::new(ETCD_OPTIONS, layers.into_iter().chain([own_address]));
    let has_default_socket = merged.add_default_socket(variables);
    let mut notes = merged.notes();
    let mut config = merged.validate(default_name)?;
    notes.extend(complete(&mut config)?);
    if let Some(socket) = &mut config.unix_socket {
        socket.is_default = has_default_socket;
    }
    merged.check_managed(&config)?;
    let v3_default = v3::read_default(variables, &config);
    config.is_v3_default = v3_default.is_some();
    merged.extend_below(v3_default.unwrap_or_default());
    config.values = merged.values();
    config.v3 = merged.v3(&config)?;
    notes.extend(config.client_address_warning());
    notes.extend(merged.explain_closed_v3_port(&config));
    if merged.require(OptionId::PrintConfig, values::parse_bool)? {
        let text = print::print_with_etcd3(merged, derived, &config);
        return Ok(Action::PrintConfig { text, notes });
    }
    let mut config = Box::new(config);
    if merged.require(OptionId::Check, values::parse_bool)? {
        // The member checks these itself when it reloads.
        for port in [&mut config.client_tls, &mut config.peer_tls] {
            port.take_if(|files| credentials::has_unseen(files));
        }
        credentials::skip_unseen(&mut config.managed, variables);
        // The variables may be those of the service, whose credentials this process was not given.
        if config.peer_secret_file.is_none() {
            config.peer_secret_file = credentials::directory(variables)
                .map(|directory| directory.join(credentials::PEER_SECRET))
                .filter(|file| file.is_file() && credentials::is_given(file));
        }
        return Ok(Action::Check { config, notes });
    }
    Ok(Action::Run { config, notes })
}
