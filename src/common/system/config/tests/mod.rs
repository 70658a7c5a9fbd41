mod etcd3;
mod etcd3_yaml;
mod flags;
mod sources;

use std::ffi::OsString;

use super::ConfigError;
use super::sources::Dialect;
use super::sources::flags::read_table;
use super::sources::layer::Layer;
use super::table::ETCD_OPTIONS;

/// Reads a command line that has only our own flags.
fn read_flags(arguments: impl IntoIterator<Item = OsString>) -> Result<Layer, ConfigError> {
    read_table(ETCD_OPTIONS, arguments, Dialect::Own)
}
