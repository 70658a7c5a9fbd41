//! The listeners of this process that anyone can use: they ask for no certificate, serve public callers, and cover a
//! public address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use nix::ifaddrs::getifaddrs;

/// The open listeners that serve any caller. A port stays open for the life of the process.
static LISTENERS: Mutex<Vec<Listener>> = Mutex::new(Vec::new());

/// The purpose of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    Client,
    Peer,
    Metrics,
}

impl PortKind {
    pub const ALL: [Self; 3] = [Self::Client, Self::Peer, Self::Metrics];

    /// Returns its name in log lines and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Peer => "peer",
            Self::Metrics => "metrics",
        }
    }
}

/// A listening TCP socket that serves any caller.
#[derive(Clone, Copy, Debug)]
pub struct Listener {
    pub kind: PortKind,
    pub bound: SocketAddr,
    /// Whether an IPv6 socket refuses IPv4 connections.
    pub is_v6_only: bool,
}

impl Listener {
    /// Returns the public addresses at which it accepts connections, on a host that has the addresses `own`.
    fn list_public(&self, own: &[IpAddr]) -> Vec<SocketAddr> {
        let bound = self.bound.ip().to_canonical();
        let mut covered = vec![bound];
        if bound.is_unspecified() {
            let is_dual_stack = bound.is_ipv6() && !self.is_v6_only;
            covered = own.to_vec();
            covered.retain(|address| is_dual_stack || address.is_ipv4() == bound.is_ipv4());
        }

        let public = covered.into_iter().filter(|address| is_public(*address));
        public
            .map(|address| SocketAddr::new(address, self.bound.port()))
            .collect()
    }
}

/// Records a listener that has opened.
pub fn record(listener: Listener) {
    let mut listeners = LISTENERS.lock().unwrap_or_else(PoisonError::into_inner);
    listeners.push(listener);
}

/// Returns the public addresses at which a port serves anyone now. `needs_user` says whether the cluster refuses the
/// writes of clients without a user, which protects every port but that of the metrics.
pub fn list_exposed(kind: PortKind, needs_user: bool) -> BTreeSet<SocketAddr> {
    if needs_user && kind != PortKind::Metrics {
        return BTreeSet::new();
    }

    let mut listeners = LISTENERS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
    listeners.retain(|listener| listener.kind == kind && !listener.bound.ip().is_loopback());
    if listeners.is_empty() {
        return BTreeSet::new();
    }

    // Read the addresses each time, because a host may get a public one after the start.
    let own = list_own_addresses();
    let public = listeners
        .iter()
        .flat_map(|listener| listener.list_public(&own));
    public.collect()
}

/// Returns whether an address is neither loopback, private, link-local, unique-local, nor of carrier-grade NAT.
pub fn is_public(address: IpAddr) -> bool {
    // A dual-stack socket shows an IPv4 caller as an IPv4-mapped IPv6 address.
    let address = address.to_canonical();
    let is_local = match address {
        IpAddr::V4(v4) => v4.is_private() || v4.is_link_local() || is_shared(v4),
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    !is_local && !address.is_loopback() && !address.is_unspecified()
}

/// Returns whether an address is in 100.64.0.0/10, the shared address space of carrier-grade NAT (RFC 6598).
pub fn is_shared(address: Ipv4Addr) -> bool {
    let [first, second, ..] = address.octets();
    first == 100 && second & 0xc0 == 64
}

/// Returns whether an interface of this host has `address`. A successful `bind` would not show that, because with
/// `ip_nonlocal_bind` the kernel accepts any address.
pub fn is_own_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || list_own_addresses().contains(&address)
}

fn list_own_addresses() -> Vec<IpAddr> {
    let addresses = getifaddrs().into_iter().flatten().filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| Some(IpAddr::V6(address.as_sockaddr_in6()?.ip())))
    });
    addresses.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_covers_the_public_addresses_of_its_families() {
        let own = "127.0.0.1 10.0.0.1 172.31.0.1 192.168.0.1 169.254.0.1 100.127.0.1 203.0.113.7 \
                   ::1 fe80::1 fd00::1 2001:db8::7";
        let own: Vec<IpAddr> = own
            .split(' ')
            .map(|text| text.parse().expect(text))
            .collect();

        for (bound, is_v6_only, wanted) in [
            ("[::]:1", false, "203.0.113.7:1 [2001:db8::7]:1"),
            ("[::]:1", true, "[2001:db8::7]:1"),
            ("0.0.0.0:1", false, "203.0.113.7:1"),
            ("10.0.0.1:1", false, ""),
            ("[::ffff:10.0.0.1]:1", false, ""),
            ("[fd00::1]:1", false, ""),
            ("100.128.0.1:1", false, "100.128.0.1:1"),
            ("172.32.0.1:1", false, "172.32.0.1:1"),
        ] {
            let listener = Listener {
                kind: PortKind::Client,
                bound: bound.parse().expect(bound),
                is_v6_only,
            };
            let public = listener.list_public(&own);
            let public: Vec<String> = public.iter().map(SocketAddr::to_string).collect();
            assert_eq!(public.join(" "), wanted, "{bound}");
        }
    }
}
