//! `client-cert-auth` and `trusted-ca-file` of etcd 2, and their peer forms, in terms of the CA options.

use super::error::Error;
use super::layer::Layer;
use super::options::Key;
use super::value::{self, InvalidValue};

/// The CA option of each port, with etcd 2's names for the CA file and for the switch.
const PORTS: [(Key, &str, &str); 2] = [
    (Key::CaFile, "trusted_ca_file", "client_cert_auth"),
    (
        Key::PeerCaFile,
        "peer_trusted_ca_file",
        "peer_client_cert_auth",
    ),
];

/// Makes each trusted CA file the CA of its port in the merged layers.
pub(super) fn resolve(merged: &mut Layer) {
    for (ca, trusted, switch) in PORTS {
        let Some((source, path)) = merged.find_etcd2(trusted).cloned() else {
            continue;
        };
        let off = merged
            .find_etcd2(switch)
            .filter(|(_, text)| value::parse_bool(text) == Ok(false));
        // The peer CA also verifies the members that this one connects to, so it is never unused.
        if let Some((off, _)) = off.filter(|_| ca == Key::CaFile) {
            merged.note(format!("{source} has no effect, because {off} is false"));
            merged.remove_etcd2(&source);
        } else if !merged.has_value(ca) {
            merged.set(ca, source, path);
        }
    }
}

/// Checks that the merged layers verify certificates wherever these options ask for it.
pub(super) fn check(merged: &Layer) -> Result<(), Error> {
    for (ca, trusted, switch) in PORTS {
        if let Some((source, path)) = merged.find_etcd2(trusted)
            && let Some((other, _)) = merged.find(ca).filter(|(_, used)| used != path)
        {
            let problem = InvalidValue {
                what: format!("differs from {other}"),
                expected: "one file with all trusted CA certificates",
            };
            return Err(Error::invalid(source.clone(), path.clone(), problem));
        }
        if let Some((source, text)) = merged.find_etcd2(switch) {
            let invalid = |problem| Error::invalid(source.clone(), text.clone(), problem);
            if value::parse_bool(text).map_err(invalid)? && !merged.has_value(ca) {
                return Err(invalid(InvalidValue {
                    what: format!(
                        "requires {} or -{}",
                        ca.option().flag(),
                        trusted.replace('_', "-")
                    ),
                    expected: "the CA that signs the certificates to accept",
                }));
            }
        }
    }
    Ok(())
}

/// Returns the part of a configuration file that still applies when a credential replaces the file.
pub(super) fn retain(replaced: &Layer) -> Layer {
    let mut kept = Layer::default();
    for (ca, trusted, switch) in PORTS {
        if let Some((source, path)) = replaced.find(ca) {
            kept.set(ca, source.clone(), path.to_owned());
        }
        for name in [trusted, switch] {
            if let Some((source, text)) = replaced.find_etcd2(name) {
                kept.set_etcd2(name, source.clone(), text);
            }
        }
    }
    kept
}
