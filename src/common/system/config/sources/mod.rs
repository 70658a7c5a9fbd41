//! The sources of values: flags, variables, credentials and the configuration files. Each is read into a [`Layer`].

pub(super) mod client_auth;
pub mod credentials;
pub(crate) mod daemon_args;
mod dialect;
pub mod env;
pub mod file;
mod file_faults;
pub(crate) mod flags;
pub(crate) mod layer;
pub mod protection;
mod toml_strings;
pub(super) mod unknown;
pub(crate) mod variable_line;
mod yaml;

use std::path::Path;

use super::data_dir::{UNIT_DATA_DIR, is_claimed};
use super::errors::ConfigError;
use super::layout::INNER_FOLDER;
use super::origin::Source;
use super::table::OptionId;
use super::table::etcd3::DEFINING;
use super::values::refuse_dash;
pub(crate) use dialect::Dialect;
pub use file_faults::ConfigObstacles;
pub(crate) use file_faults::FileFaults;
use layer::Layer;

/// Merges the flags with, from the highest precedence down: `DAEMON_ARGS`, the variables, the credentials, etcd's YAML
/// file and our configuration file.
pub(crate) fn read_layers(
    mut given: Layer,
    variables: &env::Variables,
    dialect: Dialect,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    if dialect == Dialect::Etcd3 {
        given.extend_below(daemon_args::read(variables)?);
    }
    given.extend_below(env::read_all(variables, dialect)?);
    given.get(OptionId::Config, refuse_dash)?;
    given.get_etcd("config-file", refuse_dash)?;

    let file = read_file(&given, variables, dialect, faults);
    let mut file = faults.check_file(file)?;
    prefer_data_dir_of_file(&mut given, &file);
    let yaml_file = given
        .find_etcd("config-file")
        .or(file.find_etcd("config-file"));
    if let Some((_, path)) = yaml_file.cloned() {
        let read = yaml::read(&path, [&mut given, &mut file], faults);
        let mut both = faults.check_file(read)?;
        both.extend_below(file);
        file = both;
    }
    if let Some(directory) = credentials::directory(variables) {
        let credentials = credentials::read_between(&directory, &given, &mut file);
        given.extend_below(credentials);
    }
    given.extend_below(file);
    Ok(given)
}

/// Unsets the data directory of the unit if the configuration file is etcd's and has its own, as on RHEL, whose unit reads
/// that file. A directory that is in use stays.
fn prefer_data_dir_of_file(given: &mut Layer, file: &Layer) {
    let is_of_unit = matches!(
        given.find(OptionId::DataDir),
        Some((Source::Variable(_), UNIT_DATA_DIR))
    );
    let is_of_etcd = DEFINING.iter().any(|name| file.find_etcd(name).is_some());
    if is_of_unit
        && is_of_etcd
        && file.has_value(OptionId::DataDir)
        && !is_claimed(Path::new(UNIT_DATA_DIR))
        && !is_claimed(&Path::new(UNIT_DATA_DIR).join(INNER_FOLDER))
    {
        given.remove(OptionId::DataDir);
    }
}

/// Merges what can be read of the flags, the variables and our configuration file, with the options of etcd 3 in them.
pub(crate) fn preview_layers(mut given: Layer, variables: &env::Variables) -> Layer {
    let lookup = |name: &str| variables.get(name).cloned();
    given.extend_below(env::read_as(Dialect::Etcd3, lookup).unwrap_or_default());
    let file = read_file(&given, variables, Dialect::Etcd3, &mut FileFaults::Fail);
    given.extend_below(file.unwrap_or_default());
    given
}

/// Reads our configuration file.
fn read_file(
    given: &Layer,
    variables: &env::Variables,
    dialect: Dialect,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    let read_system = |faults: &mut FileFaults<'_>| match given.find_etcd("config-file") {
        Some((_, path)) if Path::new(path) == Path::new(file::SYSTEM_PATH) => Ok(Layer::default()),
        Some(_) | None => file::read_system(dialect, faults),
    };
    let credential = credentials::directory(variables).map(|path| path.join(credentials::CONFIG));
    match (
        given.find(OptionId::Config),
        credential.filter(|path| credentials::is_given(path)),
    ) {
        (Some((_, "")), _) => Ok(Layer::default()),
        (Some((_, path)), _) => file::read(path, dialect, faults),
        (None, None) => read_system(faults),
        (None, Some(path)) => {
            let mut file = file::read(&path.to_string_lossy(), dialect, faults)?;
            file.extend_below(client_auth::retain(
                &read_system(&mut FileFaults::Fail).unwrap_or_default(),
            ));
            Ok(file)
        }
    }
}
