//! Reads the configuration for a data directory without the file `etcd3-options`: one from release 0.1.0, or a restore
//! of a cluster that was not formed with etcd 3's options.
//!
//! The variables of etcd 3 have had no effect on such data, so a host may have leftovers that would open a port or force
//! a new cluster. They stay ignored until the operator creates the file. Refusing them instead would keep a working
//! member from starting after an upgrade.

use std::path::PathBuf;

use super::data_dir::{ETCD3_MARKER, RESTORED_MARKER, is_of_earlier_release};
use super::errors::ConfigError;
use super::origin::Source;
use super::sources::daemon_args::DAEMON_ARGS;
use super::sources::env::Variables;
use super::sources::layer::Layer;
use super::sources::{self, Dialect, FileFaults, preview_layers, protection};
use super::table::{OptionId, etcd2, etcd3};

/// Merges the flags with the other sources, in the dialect that the data directory permits.
///
/// # Errors
///
/// Returns the errors of [`sources::read_layers`].
pub(super) fn read_layers(
    flags: Layer,
    variables: &Variables,
    hostname: Option<&str>,
    faults: &mut FileFaults<'_>,
) -> Result<Layer, ConfigError> {
    let preview = preview_layers(flags.clone(), variables);
    let text = |id| preview.find(id).map(|(_, text)| text);
    let by_name = || {
        format!(
            "{}.etcd",
            text(OptionId::Name).or(hostname).unwrap_or_default()
        )
        .into()
    };
    let directory = text(OptionId::DataDir).map_or_else(by_name, PathBuf::from);
    if !is_of_earlier_release(&directory) {
        return sources::read_layers(flags, variables, Dialect::Etcd3, faults);
    }
    let is_restored = directory.join(RESTORED_MARKER).exists();
    let (marker, directory) = (directory.join(ETCD3_MARKER), directory.display());
    let advice = format!(
        "{directory} is restored, or from a release that ignored the variables of etcd 3; to use all of them, create the file {}",
        marker.display()
    );
    let unread = preview.etcd_values().filter(|(name, source, _)| {
        etcd2::find_honoured(name).is_none() && !matches!(source, Source::Flag(_))
    });
    let unread: Vec<&Source> = unread.map(|(_, source, _)| source).collect();
    let has_arguments = variables
        .get(DAEMON_ARGS)
        .is_some_and(|text| !text.is_empty());
    let refusal = |source, value| ConfigError::Invalid {
        source,
        value,
        what: format!("is a security option, which is never ignored, but {advice}"),
        expected: "that file, or the option to be removed",
    };
    match sources::read_layers(
        flags.clone(),
        variables,
        Dialect::Own,
        &mut FileFaults::Fail,
    ) {
        Ok(mut layer) => {
            // The member whose backup this is may have used them.
            if is_restored
                && let Some((source, value)) = find_lost_protection(
                    sources::read_layers(flags, variables, Dialect::Etcd3, &mut FileFaults::Fail)?,
                    layer.clone(),
                )
            {
                return Err(refusal(source, value));
            }
            if has_arguments {
                layer.note(format!("{DAEMON_ARGS} is ignored"));
            }
            if has_arguments || !unread.is_empty() {
                layer.note(advice);
            }
            Ok(layer)
        }
        Err(ConfigError::Invalid { source, value, .. }) if unread.contains(&&source) => {
            Err(refusal(source, value))
        }
        Err(error) => Err(error),
    }
}

/// Returns an option of `all` that asks for TLS or other protection, and that `used` does not have.
fn find_lost_protection(mut all: Layer, mut used: Layer) -> Option<(Source, String)> {
    etcd3::OPTIONS.iter().find_map(|option| {
        let (source, text) = all.take(option)?;
        let is_https = option.name.starts_with("listen-") && text.contains("https://");
        let is_used = used.take(option).is_some_and(|(_, own)| own == text);
        (!is_used && (is_https || protection::is_asked_by(option, &text))).then_some((source, text))
    })
}
