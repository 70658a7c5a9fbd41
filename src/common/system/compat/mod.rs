//! The configuration as 0.1.0 published it, by its modules.

pub mod error;
pub mod layer;
pub mod member;
pub mod merged;
pub mod options;
pub mod service;
pub mod source;

#[cfg(test)]
mod tests;

/// The credentials that systemd passes to a service.
pub mod credentials {
    use super::{layer::Layer, options::Key};
    use crate::config::sources::credentials;
    pub use crate::config::sources::credentials::CONFIG;

    /// Reads which credentials are in a directory. `is_set` tells whether an option has a value of higher precedence.
    pub fn read(directory: &std::path::Path, is_set: impl Fn(Key) -> bool) -> Layer {
        credentials::read(directory, |id| Key::of(id).is_some_and(&is_set)).into()
    }
}

/// The environment.
pub mod env {
    use super::{error::Error, layer::Layer};
    pub use crate::config::sources::env::{
        CHANGE_VARIABLES, Variables, current, find_unknown, hostname,
    };

    /// Reads the variables of `etcd`; `lookup` returns the value of one.
    pub fn read(lookup: impl Fn(&str) -> Option<std::ffi::OsString>) -> Result<Layer, Error> {
        Ok(crate::config::sources::env::read(lookup)?.into())
    }
}

/// The configuration file.
pub mod file {
    use super::{error::Error, layer::Layer};
    pub use crate::config::sources::file::SYSTEM_PATH;
    use crate::config::sources::{Dialect, FileFaults, file};

    /// Reads the file at `path`.
    pub fn read(path: &str) -> Result<Layer, Error> {
        Ok(file::read(path, Dialect::Released, &mut FileFaults::Fail)?.into())
    }

    /// Reads the file at [`SYSTEM_PATH`]; an empty layer if it does not exist.
    pub fn read_system() -> Result<Layer, Error> {
        Ok(file::read_system(Dialect::Released, &mut FileFaults::Fail)?.into())
    }

    /// Parses `text`, the content of the file at `path`.
    pub fn parse(path: &str, text: &str) -> Result<Layer, Error> {
        Ok(file::parse(path, text)?.into())
    }
}

/// The command line.
pub mod flags {
    use super::{error::Error, layer::Layer};

    /// Reads the arguments of `etcd`, without the name of the program.
    pub fn read(arguments: impl IntoIterator<Item = std::ffi::OsString>) -> Result<Layer, Error> {
        Ok(crate::config::sources::flags::read(arguments)?.into())
    }
}

/// The output of `etcd -print-config`.
pub mod print {
    use super::{member::Config, merged::Merged};

    /// Returns the output for the merged values and the configuration made from them.
    pub fn print(merged: &Merged, config: &Config) -> String {
        crate::config::validate::print::print(&merged.successor(), &config.clone().into())
    }
}
