//! The proof of a static member list and of a permit: a listed address shows the joiner's key when it is dialled back.

use std::net::IpAddr;

use oxetcd_base::cluster::{Address, Member, Refusal, peer_address};
use oxetcd_replication::transport::{Local, Purpose, dial};
use oxetcd_system::net::names;

/// Returns the entries of `peers` that are a proof, because each stands for one host. A name that several hosts share is
/// none, even while it has only one of them.
pub(super) async fn list_single_hosts(peers: &[Address]) -> Vec<Address> {
    let mut hosts = names::resolve(peers).await;
    hosts.retain(|host| host.ip.is_none() && (peers.len() > 1 || !host.is_name()));
    hosts
}

/// Checks that `joiner` is the host at one of the `listed` addresses, and returns that address.
///
/// # Errors
///
/// [`Refusal::NotReached`] if it names a listed address and is not found there; otherwise [`Refusal::Unproved`].
pub(super) async fn dial_back<'a>(
    local: &Local,
    listed: &'a [Address],
    joiner: &Member,
) -> Result<&'a Address, Refusal> {
    let mut refusal = Refusal::Unproved { has_secret: false };
    let Ok(claimed) = peer_address(&joiner.peer_url) else {
        return Err(refusal);
    };
    let is_listed = listed.iter().any(|one| one.is_same_endpoint(&claimed));
    let is_name = |address: &Address| address.host.parse::<IpAddr>().is_err();
    // The list may have a host name where the host advertises an IP address, or the reverse.
    let may_be_alias = |one: &Address| {
        !is_listed && one.port == claimed.port && (is_name(one) || is_name(&claimed))
    };
    for address in listed {
        if !address.is_same_endpoint(&claimed) && !may_be_alias(address) {
            continue;
        }
        match dial(
            local,
            Some((joiner.id, joiner.key)),
            address,
            Purpose::AddressCheck,
        )
        .await
        {
            Ok(_) => return Ok(address),
            Err(error) if is_listed => {
                refusal = Refusal::NotReached {
                    peer_url: joiner.peer_url.clone(),
                    reason: error.to_string(),
                };
            }
            Err(_) => {}
        }
    }
    Err(refusal)
}
