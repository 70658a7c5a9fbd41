//! The handling of errors in configuration files: a start stops at the first, and the dry run lists all.

use super::layer::Layer;
use crate::config::errors::ConfigError;

/// The number of errors after which the rest of a file is not read.
const LISTED_MAX: usize = 100;

/// The receiver of the errors in configuration files.
pub(crate) enum FileFaults<'a> {
    Fail,
    List(&'a mut ConfigObstacles),
}

/// The errors of a configuration that was read without their causes.
#[derive(Default)]
pub struct ConfigObstacles {
    pub errors: Vec<ConfigError>,
    /// Whether a whole file was left out, so that any option may be missing.
    pub lacks_file: bool,
}

impl FileFaults<'_> {
    /// Returns or lists the error of one option.
    pub(super) fn check(&mut self, read: Result<(), ConfigError>) -> Result<(), ConfigError> {
        match self {
            Self::List(found) if found.errors.len() < LISTED_MAX => {
                found.errors.extend(read.err());
                Ok(())
            }
            Self::List(_) | Self::Fail => read,
        }
    }

    /// Returns or lists the error of a whole file, which then counts as empty.
    pub(super) fn check_file(
        &mut self,
        read: Result<Layer, ConfigError>,
    ) -> Result<Layer, ConfigError> {
        match (self, read) {
            (Self::List(found), Err(error)) => {
                found.errors.push(error);
                found.lacks_file = true;
                Ok(Layer::default())
            }
            (_, read) => read,
        }
    }
}
