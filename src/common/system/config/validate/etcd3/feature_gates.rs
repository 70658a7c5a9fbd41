//! The `feature-gates` of etcd 3.7.

use oxetcd_base::util::redact::excerpt;

use crate::config::sources::protection;
use crate::config::values::{InvalidValue, invalid, parse_bool};

/// The gates that tune etcd's storage and its queue of requests, or ask for what members always do.
const NEEDLESS: [&str; 10] = [
    "AllAlpha",
    "AllBeta",
    "CompactHashCheck",
    "FastLeaseKeepAlive",
    "InitialCorruptCheck",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "PriorityRequest",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
];

/// Returns the warnings about a list such as `A=true,B=false`. Fails for an unknown gate that asks for protection.
pub(super) fn check(text: &str) -> Result<Vec<String>, InvalidValue> {
    let mut warnings = Vec::new();
    for gate in text.split(',').filter(|gate| !gate.trim().is_empty()) {
        let (name, value) = gate.split_once('=').unwrap_or((gate, ""));
        let (name, value) = (name.trim(), value.trim());
        let shown = excerpt(name);
        let problem = match (name, parse_bool(value)) {
            (_, Ok(false)) => continue,
            (_, Ok(true)) if NEEDLESS.contains(&name) => continue,
            _ if protection::describe(name, "true").is_some() => {
                return invalid(
                    format!("has the unknown security gate {shown:?}"),
                    "only gates of etcd 3.7",
                );
            }
            (_, Err(_)) => "expected NAME=true or NAME=false",
            ("SetMemberLocalAddr", Ok(true)) => {
                "the routing table chooses the source address, which the firewalls of peers must allow"
            }
            (_, Ok(true)) => "etcd 3.7 has no such gate",
        };
        warnings.push(format!("feature gate {shown:?} is ignored: {problem}"));
    }
    Ok(warnings)
}
