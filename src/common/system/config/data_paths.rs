//! The paths that decide which data a start uses. They are needed before their file systems are mounted, so nothing is
//! validated here; the start itself reports a wrong option.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::sources::env::{self, Variables};
use super::sources::layer::Layer;
use super::sources::{Dialect, FileFaults, flags, preview_layers};
use super::table::{DISCOVERY_OPTIONS, ETCD_OPTIONS, OptionId};
use super::{locate_data, migrate};

/// Returns the directories of the data of `etcd`, and the configuration files that may name them.
pub fn list_data_paths(arguments: Vec<OsString>, variables: &Variables) -> Vec<PathBuf> {
    let flags = flags::read_table(ETCD_OPTIONS, arguments, Dialect::Etcd3).unwrap_or_default();
    let layer = migrate::read_layers(flags.clone(), variables, None, &mut FileFaults::Fail);
    let layer = layer.unwrap_or_else(|_| preview_layers(flags, variables));

    let wal_dir = find_etcd_path(&layer, "wal-dir");
    let mut paths = Vec::new();
    if let Some(data_dir) = find_path(&layer, OptionId::DataDir) {
        // Name the directories of the logs, which may have a disk of their own within the data directory.
        let location = locate_data(&data_dir, wal_dir.as_deref());
        paths.push(location.own.join("wal"));
        paths.extend(location.etcd_files.map(|files| files.wal_dir));
    }

    paths.extend(find_path(&layer, OptionId::Config));
    paths.extend(find_etcd_path(&layer, "config-file"));
    paths
}

/// Returns the data directory of `etcd-discovery`, if an option names one.
pub fn list_discovery_paths(arguments: Vec<OsString>, variables: &Variables) -> Vec<PathBuf> {
    let flags = flags::read_table(DISCOVERY_OPTIONS, arguments, Dialect::Own);
    let environment = env::read_table(DISCOVERY_OPTIONS, |name| variables.get(name).cloned());

    let mut layer = flags.unwrap_or_default();
    layer.extend_below(environment.unwrap_or_default());
    Vec::from_iter(find_path(&layer, OptionId::ServiceDataDir))
}

fn find_path(layer: &Layer, option: OptionId) -> Option<PathBuf> {
    layer.find(option).map(|(_, text)| PathBuf::from(text))
}

fn find_etcd_path(layer: &Layer, name: &str) -> Option<PathBuf> {
    let (_, text) = layer.find_etcd(name)?;
    (!text.is_empty()).then(|| Path::new(text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_directory_is_found_in_every_source() {
        let folder = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("written");
            path.display().to_string()
        };
        let toml = write("etcd.conf", "data_dir = \"/disk/data\"\n");
        let yaml = write("etcd.yml", "data-dir: /disk/data\n");

        for (argument, variables) in [
            ("-data-dir=/disk/data", vec![("ETCD_DATA_DIR", "/other")]),
            ("-v", vec![("ETCD_DATA_DIR", "/disk/data")]),
            ("-typo", vec![("ETCD_DATA_DIR", "/disk/data")]),
            ("-v", vec![("DAEMON_ARGS", "--data-dir /disk/data")]),
            ("-v", vec![("ETCD_CONFIG", toml.as_str())]),
            (
                "-v",
                vec![("ETCD_CONFIG_FILE", &yaml), ("ETCD_DATA_DIR", "/other")],
            ),
        ] {
            let variables: Variables = [("ETCD_CONFIG", "")]
                .into_iter()
                .chain(variables)
                .map(|(name, value)| (name.to_owned(), OsString::from(value)))
                .collect();
            let paths = list_data_paths(vec![argument.into()], &variables);
            assert_eq!(paths[0], Path::new("/disk/data/wal"), "{variables:?}");
        }
    }
}
