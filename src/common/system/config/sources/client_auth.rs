//! `client-cert-auth` and `trusted-ca-file` of etcd 2, and their peer forms, in terms of the CA options.

use super::layer::Layer;
use crate::config::errors::ConfigError;
use crate::config::table::OptionId;
use crate::config::values::{self, InvalidValue};

/// The CA option of each port, with etcd 2's names for the CA file and for the switch.
const PORTS: [(OptionId, &str, &str); 2] = [
    (OptionId::CaFile, "trusted-ca-file", "client-cert-auth"),
    (
        OptionId::PeerCaFile,
        "peer-trusted-ca-file",
        "peer-client-cert-auth",
    ),
];

/// Makes each trusted CA file the CA of its port in the merged layers.
pub(crate) fn resolve(merged: &mut Layer) {
    for (ca, trusted, switch) in PORTS {
        let Some((source, path)) = merged.find_etcd(trusted).cloned() else {
            continue;
        };
        let off = merged
            .find_etcd(switch)
            .filter(|(_, text)| values::parse_bool(text) == Ok(false));
        // The peer CA also verifies the members that this one connects to, so it is never unused.
        if let Some((off, _)) = off.filter(|_| ca == OptionId::CaFile) {
            merged.note(format!("{source} has no effect, because {off} is false"));
            merged.remove_etcd(&source);
        } else if !merged.has_value(ca) {
            merged.set(ca, source, path);
        }
    }
}

/// Checks that the merged layers verify certificates wherever these options ask for it.
pub(crate) fn check(merged: &Layer) -> Result<(), ConfigError> {
    for (ca, trusted, switch) in PORTS {
        if let Some((source, path)) = merged.find_etcd(trusted)
            && let Some((other, _)) = merged.find(ca).filter(|(_, used)| used != path)
        {
            let problem = InvalidValue {
                what: format!("differs from {other}"),
                expected: "one file with all trusted CA certificates",
            };
            return Err(ConfigError::invalid(source.clone(), path.clone(), problem));
        }
        if let Some((source, text)) = merged.find_etcd(switch) {
            let invalid = |problem| ConfigError::invalid(source.clone(), text.clone(), problem);
            if values::parse_bool(text).map_err(invalid)? && !merged.has_value(ca) {
                return Err(invalid(InvalidValue {
                    what: format!("requires {} or -{}", ca.spec().flag(), trusted),
                    expected: "the CA that signs the certificates to accept",
                }));
            }
        }
    }
    Ok(())
}

/// Returns the part of a configuration file that still applies when a credential replaces the file.
pub(crate) fn retain(replaced: &Layer) -> Layer {
    let mut kept = Layer::default();
    for (ca, trusted, switch) in PORTS {
        if let Some((source, path)) = replaced.find(ca) {
            kept.set(ca, source.clone(), path.to_owned());
        }
        for name in [trusted, switch] {
            if let Some((source, text)) = replaced.find_etcd(name) {
                kept.set_etcd(name, source.clone(), text);
            }
        }
    }
    kept
}
