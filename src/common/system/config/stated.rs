//! Lists the options that the sources of a configuration state, before defaults and validation.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::migrate;
use super::origin::Source;
use super::sources::env::{self, Variables};
use super::sources::{ConfigObstacles, Dialect, FileFaults, flags, preview_layers};
use super::table::{ETCD_OPTIONS, etcd3};

/// Returns each value that a flag, a variable or a configuration file gives to the daemon, by the name of the option's
/// variable. Whatever cannot be read is left out.
pub fn list_stated_options(
    arguments: impl IntoIterator<Item = OsString>,
    variables: &Variables,
) -> BTreeMap<String, String> {
    let flags = flags::read_table(ETCD_OPTIONS, arguments, Dialect::Etcd3).unwrap_or_default();
    let mut obstacles = ConfigObstacles::default();
    let faults = &mut FileFaults::List(&mut obstacles);
    let layer = migrate::read_layers(flags.clone(), variables, env::hostname().as_deref(), faults)
        .unwrap_or_else(|_| preview_layers(flags, variables));

    let own = layer.keys().filter_map(|id| {
        let (source, text) = layer.find(id)?;
        let variable = id.spec().variables.first()?;
        let is_credential = matches!(source, Source::Credential(_));
        (!is_credential).then(|| (String::from(*variable), text.to_owned()))
    });
    let of_etcd = layer
        .etcd_values()
        .filter_map(|(name, _, text)| Some((etcd3::find(name)?.variable(), text.to_owned())));
    own.chain(of_etcd).collect()
}
