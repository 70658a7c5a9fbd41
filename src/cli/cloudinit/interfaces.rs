//! Lists and ranks the addresses of the host's network interfaces, to detect `$private_ipv4` and
//! the other address variables.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use oxetcd_system::net::exposure::is_shared;

use super::addresses::{Kind, kind};

/// The name prefixes of network cards, bonds and VLANs. An interface with one of these prefixes
/// counts as physical even if sysfs shows no device for it, as in a container.
const PHYSICAL: [&str; 4] = ["eth", "en", "bond", "vlan"];

/// Name prefixes of the interfaces that lead only to the containers and virtual machines of this host.
const INTERNAL: [&str; 7] = [
    "docker", "podman", "cni", "flannel", "virbr", "lxcbr", "lxdbr",
];

pub(super) struct InterfaceAddress {
    pub interface: String,
    pub address: IpAddr,
    pub has_default_route: bool,
    pub is_physical: bool,
    pub is_tunnel: bool,
}

/// Lists the host's addresses, sorted by the metric of their interface's default route. Ties keep
/// the kernel's order.
pub(super) fn list() -> Vec<InterfaceAddress> {
    let table = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let routed = default_routes(&table("/proc/net/route"), &table("/proc/net/ipv6_route"));

    let addresses = getifaddrs().into_iter().flatten().filter_map(|entry| {
        let address = entry.address?;
        let v4 = || Some(IpAddr::V4(address.as_sockaddr_in()?.ip()));
        let v6 = || Some(IpAddr::V6(address.as_sockaddr_in6()?.ip()));
        // Strip the alias suffix, because an address labelled eth0:1 belongs to eth0.
        let interface = entry.interface_name.split(':').next()?.to_owned();
        Some(InterfaceAddress {
            address: v4().or_else(v6)?,
            has_default_route: routed.contains(&interface),
            is_physical: PHYSICAL.iter().any(|prefix| interface.starts_with(prefix))
                || Path::new(&format!("/sys/class/net/{interface}/device")).exists(),
            is_tunnel: entry.flags.contains(InterfaceFlags::IFF_POINTOPOINT),
            interface,
        })
    });

    let mut addresses: Vec<_> = addresses
        .filter(|entry| entry.has_default_route || !is_internal(&entry.interface))
        .collect();
    addresses.sort_by_key(|entry| {
        routed
            .iter()
            .position(|name| *name == entry.interface)
            .unwrap_or(routed.len())
    });
    addresses
}

/// Returns whether the host has an address other than those of side tunnels, which can be up before DHCP responds.
pub(super) fn has_network(addresses: &[InterfaceAddress]) -> bool {
    addresses.iter().any(|entry| {
        let is_side_tunnel = entry.is_tunnel && !entry.has_default_route;
        !is_side_tunnel && kind(entry.address).is_some()
    })
}

fn is_internal(interface: &str) -> bool {
    // Also match `br-` with 12 hex digits, which is how Docker names the bridges of user-defined networks.
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    INTERNAL.iter().any(|prefix| interface.starts_with(prefix))
        || interface.strip_prefix("br-").is_some_and(is_id)
}

/// Sorts addresses by preference, best first.
pub(super) fn rank(addresses: &[InterfaceAddress]) -> Vec<&InterfaceAddress> {
    let is_public = |address| matches!(kind(address), Some(Kind::PublicIpv4 | Kind::PublicIpv6));
    let is_uplink =
        |address| is_public(address) || matches!(address, IpAddr::V4(v4) if is_shared(v4));

    let mut ranked: Vec<_> = addresses.iter().collect();
    ranked.sort_by_key(|entry| {
        let is_virtual = !entry.is_physical && !entry.has_default_route;
        // Rank an address lower if its interface faces the internet. This applies even to a private
        // address on that interface, such as DigitalOcean's anchor IP.
        let is_on_uplink = addresses.iter().any(|other| {
            other.interface == entry.interface
                && other.address.is_ipv4() == entry.address.is_ipv4()
                && is_uplink(other.address)
        });
        (is_virtual, is_on_uplink, !entry.has_default_route)
    });
    ranked
}

/// Returns the interfaces that have a default route: IPv4 before IPv6, then by metric. The
/// arguments are the kernel's routing tables, in the format of proc(5).
fn default_routes(v4_table: &str, v6_table: &str) -> Vec<String> {
    let mut found: Vec<(u8, u32, &str)> = Vec::new();
    for line in v4_table.lines() {
        let columns: Vec<&str> = line.split_whitespace().collect();
        // A default route has zeros as its destination (column 2) and mask (column 8).
        if let [interface, "00000000", _, _, _, _, metric, "00000000", ..] = columns[..] {
            found.push((4, metric.parse().unwrap_or(u32::MAX), interface));
        }
    }

    for line in v6_table.lines() {
        let columns: Vec<&str> = line.split_whitespace().collect();
        // A default route has zeros as its destination (column 1) and prefix length (column 2).
        if let [destination, "00", _, _, _, metric, .., interface] = columns[..]
            && destination.bytes().all(|digit| digit == b'0')
            && interface != "lo"
        {
            let metric = u32::from_str_radix(metric, 16).unwrap_or(u32::MAX);
            found.push((6, metric, interface));
        }
    }

    found.sort_by_key(|(family, metric, _)| (*family, *metric));
    found
        .into_iter()
        .map(|(_, _, interface)| String::from(interface))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTES: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
        docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n\
        wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
        eth0\t00000000\t0102A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n";
    const ROUTES_SIX: &str = "fd000000000000000000000000000000 40 00000000000000000000000000000000 00 \
        00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0\n\
        00000000000000000000000000000000 00 00000000000000000000000000000000 00 \
        fe800000000000000000000000000001 00000400 00000001 00000000 00000003     eth1\n\
        00000000000000000000000000000000 00 00000000000000000000000000000000 00 \
        00000000000000000000000000000000 ffffffff 00000001 00000000 00200200       lo\n";

    #[test]
    fn interfaces_with_a_default_route_come_first() {
        assert_eq!(
            default_routes(ROUTES, ROUTES_SIX),
            ["eth0", "wlan0", "eth1"]
        );
        assert!(default_routes("", "x\n\n").is_empty());
    }

    #[test]
    fn the_loopback_address_is_listed() {
        assert!(list().iter().any(|entry| entry.address.is_loopback()));
    }
}
