//! The address of this host in a list of peers that all hosts share.

use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;

use oxetcd_base::cluster::Address;

use super::Merged;
use crate::config::sources::layer::Layer;
use crate::config::table::OptionId;
use crate::config::values;

/// The client port of a member whose address is taken from the list.
const CLIENT_PORT: u16 = 4001;

/// The addresses of a member with `-cluster-size` whose peer address is not set: that of `-peers` which this host has.
/// The layer is of the lowest precedence.
pub(crate) fn derive(layers: &Merged, hostname: Option<&str>) -> Layer {
    let mut derived = Layer::default();
    let is_default = |key| layers.find(key).is_none();
    if is_default(OptionId::ClusterSize) || !is_default(OptionId::PeerAddr) {
        return derived;
    }
    let Some((source, text)) = layers.find(OptionId::Peers) else {
        return derived;
    };
    // An invalid list is reported when it is validated.
    let peers = values::parse_addresses(text).unwrap_or_default();
    let own = list_own();
    if let Some(address) = find_own(&peers, &own, hostname) {
        derived.set(OptionId::PeerAddr, source.clone(), address.to_string());
        if is_default(OptionId::Addr) {
            let address = address.with_port(CLIENT_PORT);
            derived.set(OptionId::Addr, source.clone(), address.to_string());
        }
    }
    derived
}

fn find_own<'p>(
    peers: &'p [Address],
    own: &[IpAddr],
    hostname: Option<&str>,
) -> Option<&'p Address> {
    peers
        .iter()
        .find(|peer| match peer.without_zone().host.parse() {
            Ok(address) => own.contains(&address),
            Err(_) => {
                let short = peer.host.split('.').next();
                hostname.is_some_and(|name| name == peer.host || Some(name) == short)
            }
        })
}

/// The addresses of the interfaces of this host.
fn list_own() -> Vec<IpAddr> {
    let interfaces = getifaddrs().into_iter().flatten();
    let address = |storage: nix::sys::socket::SockaddrStorage| {
        let v4 = storage
            .as_sockaddr_in()
            .map(|address| IpAddr::V4(address.ip()));
        v4.or_else(|| {
            storage
                .as_sockaddr_in6()
                .map(|address| IpAddr::V6(address.ip()))
        })
    };
    interfaces
        .filter_map(|interface| address(interface.address?))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_address_is_found_by_interface_or_name() {
        let peers =
            values::parse_addresses("10.0.0.1:7001,n2.example:7001,n3:7001").expect("addresses");
        let own = ["127.0.0.1", "10.0.0.1"].map(|text| text.parse().expect("an address"));
        let find = |own: &[IpAddr], name| find_own(&peers, own, name).map(Address::to_string);
        assert_eq!(find(&own, None).as_deref(), Some("10.0.0.1:7001"));
        assert_eq!(find(&[], Some("n2")).as_deref(), Some("n2.example:7001"));
        assert_eq!(find(&[], Some("n3")).as_deref(), Some("n3:7001"));
        assert_eq!(find(&own[..1], Some("n4")), None);
    }
}
