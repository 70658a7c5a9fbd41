//! The host names by which a server may be addressed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The host names by which a server may be addressed from its own host. Addresses and names
/// without a dot always may.
#[derive(Clone, Debug, Default)]
pub struct AllowedHosts(Option<Arc<BTreeSet<String>>>);

impl AllowedHosts {
    /// Allows any host name: for a service behind a proxy.
    pub fn any() -> Self {
        Self(None)
    }

    /// Allows these host names; `*` allows any.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        let names = names.into_iter().map(|name| normalize(&name));
        let names: BTreeSet<String> = names.collect();
        Self((!names.contains("*")).then(|| Arc::new(names)))
    }

    /// Returns whether a request for this host may come from a client on it. A name without a dot is one of this network, such
    /// as that of a container: no page of a stranger has it, because there are no such names in the public DNS.
    pub(crate) fn allows(&self, host: &str) -> bool {
        let Some(names) = &self.0 else { return true };
        let address = host.trim_start_matches('[').trim_end_matches(']');
        let is_without_domain = !host.trim_suffix('.').contains('.');
        is_without_domain || address.parse::<IpAddr>().is_ok() || names.contains(&normalize(host))
    }
}

/// Normalizes a host name: names are equal in any letter case, and with a dot at the end.
fn normalize(name: &str) -> String {
    let name = name.trim().to_ascii_lowercase();
    name.strip_suffix('.').map(str::to_owned).unwrap_or(name)
}
