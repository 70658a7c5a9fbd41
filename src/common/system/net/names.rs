//! Host names that stand for several hosts.
//!
//! A connection to such a name reaches whichever host accepts it first. That host may be the caller itself, or have no
//! cluster. A caller that must ask every host therefore replaces the name with one pinned [`Address`] for each.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use oxetcd_base::cluster::Address;

use super::connect::{ConnectError, ConnectOptions, connect_tcp, look_up};
use super::race::find_responsive;

/// The timeout for a lookup, and for a connection that only tests an address.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces each name of several hosts with its present addresses. Any other address stays as it is, and so does a name
/// that cannot be resolved, whose error the connection reports.
pub async fn resolve(addresses: &[Address]) -> Vec<Address> {
    let lookups = addresses
        .iter()
        .map(async |address| match pin_all(address).await {
            Ok(pinned) if has_several_hosts(&pinned) => pinned,
            Ok(_) | Err(_) => vec![address.clone()],
        });
    join_all(lookups).await.concat()
}

/// Returns a name once for each of its addresses, sorted by them. Any other address stands for itself.
///
/// # Errors
///
/// [`ConnectError::NameNotFound`]: the name has no address, or the resolver has not responded in time.
pub async fn pin_all(address: &Address) -> Result<Vec<Address>, ConnectError> {
    if !address.is_name() {
        return Ok(vec![address.clone()]);
    }

    let sockets = timeout(TIMEOUT, look_up(address)).await.map_err(|_| {
        ConnectError::NameNotFound(address.host.clone(), "the lookup timed out".to_owned())
    })??;
    let mut pinned = Vec::from_iter(
        sockets
            .iter()
            .map(|socket| address.with_ip(Some(socket.ip()))),
    );
    pinned.sort();
    pinned.dedup();
    Ok(pinned)
}

/// Moves the addresses that accept a connection promptly to the front, for a caller that tries one at a time.
pub async fn sort_by_reach(addresses: &mut [Address]) {
    let options = ConnectOptions {
        timeout: TIMEOUT,
        keepalive: None,
    };
    let checks = addresses.iter().map(async |address| {
        let connected = connect_tcp(address, options).await;
        connected.is_ok().then(|| address.clone())
    });
    let listening = find_responsive(Vec::from_iter(checks)).await;
    addresses.sort_by_key(|address| !listening.contains(address));
}

/// Returns whether the addresses of a name are those of several hosts. One host may have an IPv4 and an IPv6 address.
fn has_several_hosts(pinned: &[Address]) -> bool {
    let ips = pinned.iter().filter_map(|address| address.ip);
    let (v4, v6): (Vec<_>, Vec<_>) = ips.partition(|ip| ip.is_ipv4());
    v4.len() > 1 || v6.len() > 1
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn pin(ips: &[&str]) -> Vec<Address> {
        let name = Address::parse("members.invalid:7001").expect("an address");
        Vec::from_iter(ips.iter().map(|ip| name.with_ip(ip.parse().ok())))
    }

    #[test]
    fn one_address_of_each_family_is_one_host() {
        assert!(!has_several_hosts(&pin(&["10.0.0.1", "fd00::1"])));
        assert!(has_several_hosts(&pin(&["10.0.0.1", "10.0.0.2"])));
        assert!(has_several_hosts(&pin(&["fd00::1", "fd00::2"])));
    }

    #[tokio::test]
    async fn a_pinned_name_is_reached_at_its_own_address_only() {
        let listener = TcpListener::bind("127.0.0.2:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let pinned = pin(&["127.0.0.3", "127.0.0.2"]).into_iter();
        let mut addresses = Vec::from_iter(pinned.map(|address| address.with_port(port)));

        sort_by_reach(&mut addresses).await;
        assert_eq!(addresses[0].to_numeric().host, "127.0.0.2");
    }
}
