//! The sources of values: flags, variables, credentials and the configuration file. Each is read into a [`Layer`].

pub(super) mod client_auth;
pub(crate) mod credentials;
pub(crate) mod env;
pub(crate) mod file;
pub(crate) mod flags;
pub(crate) mod layer;
pub(crate) mod protection;
pub(super) mod unknown;
pub(crate) mod variable_line;

use super::errors::ConfigError;
use super::table::OptionId;
use layer::Layer;

/// Returns the layers, the highest first: flags with variables, credentials, the configuration file.
pub(crate) fn read_layers(
    mut given: Layer,
    variables: &env::Variables,
) -> Result<[Layer; 3], ConfigError> {
    given.extend_below(env::read_all(variables)?);
    let directory = credentials::directory(variables);
    let credential = directory
        .as_ref()
        .map(|path| path.join(credentials::CONFIG));
    let mut file = match (
        given.find(OptionId::Config),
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
