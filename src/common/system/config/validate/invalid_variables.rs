//! Validation of variables before a member is started with them.

use std::ffi::OsString;

use super::etcd3::parse_initial_cluster;
use crate::config::action::translate;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::sources::layer::Layer;
use crate::config::sources::{Dialect, credentials, env};
use crate::config::table::OptionId;

/// Stands for the host name, which is not known here.
const HOSTNAME: &str = "host";

/// Returns the names of the variables and credentials with which a member would not start, each with the daemon's
/// message. Files are not read, since they may not exist yet. `lookup` returns the value of a variable, and
/// `has_credential` tells whether the member will get the credential of that name.
pub fn find_invalid_variables(
    lookup: impl Fn(&str) -> Option<String>,
    has_credential: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let lookup = |variable: &str| lookup(variable).map(OsString::from);
    let Ok(mut layer) = env::read_as(Dialect::Etcd3, lookup) else {
        return found;
    };
    layer.extend_below(credentials::predict(has_credential, |id| {
        layer.find(id).is_some()
    }));
    replace_peer_lists(&mut layer);

    // Validation stops at the first error: remove its cause and validate the rest.
    while let Err(error) = validate(&layer) {
        let Some(cause) = find_cause(&layer, &error) else {
            break;
        };
        if !layer.remove_source(&cause) {
            break;
        }
        if let Source::Variable(name) | Source::Credential(name) = cause {
            found.push((name, error.to_string()));
        }
    }
    found
}

/// Replaces the lists of peers that only the host itself can check: a file, and a static list in which it must find
/// its own entry.
fn replace_peer_lists(layer: &mut Layer) {
    let list = layer.get_etcd("initial-cluster", parse_initial_cluster);
    let is_static = matches!(list, Ok(Some(_))) && !layer.has_value(OptionId::Discovery);
    if is_static {
        layer.remove_etcd(&Source::Variable(String::from("ETCD_INITIAL_CLUSTER")));
    }

    let has_list = is_static || layer.find(OptionId::PeersFile).is_some();
    if has_list && layer.find(OptionId::Peers).is_none() {
        layer.set(
            OptionId::Peers,
            Source::Default(OptionId::Peers),
            format!("{HOSTNAME}:7001"),
        );
    }
    layer.remove(OptionId::PeersFile);
}

fn validate(layer: &Layer) -> Result<(), ConfigError> {
    let layers = [layer.clone(), Layer::default()];
    translate(layers, &env::Variables::new(), Some(HOSTNAME)).map(drop)
}

/// Returns the source of the option that causes an error. A default is valid by itself, so if the error is about a
/// default, the cause is the option without which the error does not occur.
fn find_cause(layer: &Layer, error: &ConfigError) -> Option<Source> {
    let ConfigError::Invalid { source, .. } = error else {
        return None;
    };
    if !matches!(source, Source::Default(_)) {
        return Some(source.clone());
    }

    let is_cause = |source: &&Source| {
        let mut without = layer.clone();
        without.remove_source(source);
        validate(&without).err().as_ref() != Some(error)
    };
    layer.sources().find(is_cause).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(variables: &[(&str, &str)]) -> Vec<(String, String)> {
        let lookup = |name: &str| {
            let found = variables.iter().find(|(variable, _)| *variable == name)?;
            Some(String::from(found.1))
        };
        find_invalid_variables(lookup, |_| false)
    }

    #[test]
    fn every_invalid_variable_is_returned_with_its_error() {
        let found = names(&[
            ("ETCD_ADDR", "10.0.0.5"),
            ("ETCD_NAME", "a/b"),
            ("ETCD_SNAPSHOTCOUNT", "-5"),
            ("ETCD_CERT_FILE", "/no/such/file"),
            ("ETCD_READY", "quorum"),
            ("ETCD_PEERS_FILE", "/no/such/file"),
        ]);
        let variables: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(
            variables,
            [
                "ETCD_NAME",
                "ETCD_SNAPSHOTCOUNT",
                "ETCD_CERT_FILE",
                "ETCD_ADDR"
            ]
        );
        let message = "ETCD_ADDR: \"10.0.0.5\" has no port; expected host:port";
        assert!(found[3].1.starts_with(message), "{}", found[3].1);
        assert!(found[2].1.contains("requires -key-file"), "{}", found[2].1);
    }

    #[test]
    fn an_error_about_a_default_is_caused_by_another_variable() {
        let found = names(&[("ETCD_PEER_HEARTBEAT_INTERVAL", "300"), ("ETCD_NAME", "n")]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].0, "ETCD_PEER_HEARTBEAT_INTERVAL");
        assert!(
            found[0].1.contains("twice the heartbeat interval"),
            "{}",
            found[0].1
        );
    }

    #[test]
    fn valid_variables_have_no_errors() {
        let tls = [
            ("ETCD_CERT_FILE", "/no/such/cert"),
            ("ETCD_KEY_FILE", "/no/such/key"),
            ("ETCD_ADDR", "10.0.0.5:4001"),
            ("ETCD_PEERS", ""),
            ("ETCD_NO_SUCH", "x"),
        ];
        assert_eq!(names(&tls), []);
    }
}
