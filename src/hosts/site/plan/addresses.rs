//! Compares the addresses of the site file with the cluster.

use super::model::PlanInput;
use crate::Diagnostic;

/// Warns of each host that reports another address than its group gives it.
pub(super) fn check_reported(input: &PlanInput<'_>) -> Vec<Diagnostic> {
    let addresses = &input.compiled.addresses;
    let hosts = input.status.hosts.iter();
    hosts
        .filter_map(|(name, host)| addresses.check_reported(name, host.address.as_deref()?))
        .collect()
}
