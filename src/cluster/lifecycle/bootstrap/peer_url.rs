//! The peer URL of a member that restarts. etcd reads `initial-advertise-peer-urls` only at its first start; from then on
//! `member update` sets the URL.

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::timeout;
use tracing::warn;

use oxetcd_base::cluster::{Address, Member, MemberSpec, peer_address};
use oxetcd_replication::transport::timeouts::scaled;
use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::{Listen, MemberConfig};
use oxetcd_system::host::Failure;

use crate::membership::client::find_member_list;
use crate::membership::members_file::read_own_record;
use crate::membership::{PeerAccess, known_members};

/// The longest time for which a start waits for the member list of the others.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Gives `spec` the peer URL in the member list, unless the options show that the member has moved by itself. `marked` is the
/// access to the other members of a cluster that was formed from etcd 3's options or data. Without it, the recorded URL is used
/// only if the member does not listen at the configured one.
///
/// # Errors
///
/// [`Failure::Other`]: the directory cannot be read.
pub(super) async fn follow_record(
    config: &MemberConfig,
    directory: &DataDir,
    spec: &mut MemberSpec,
    marked: Option<&PeerAccess>,
) -> Result<(), Failure> {
    if !config.is_etcd3 || config.force {
        return Ok(());
    }
    let Some(mut own) = read_own_record(directory)? else {
        return Ok(());
    };
    if let Some(access) = marked {
        own = fetch_record(directory, access, &own).await?.unwrap_or(own);
    }
    let (Ok(recorded), Ok(configured)) =
        (peer_address(&own.peer_url), peer_address(&spec.peer_url))
    else {
        return Ok(());
    };
    let listen = &config.peer.listen;
    let has_scheme =
        |url: &Address| recorded.tls == configured.tls || has_listener(config, url.tls);
    let is_usable = |url| has_scheme(url) && is_served(listen, url);
    let is_recorded_used = match (is_usable(&recorded), is_usable(&configured)) {
        _ if recorded == configured || !has_scheme(&recorded) => false,
        (true, false) => true,
        (false, true) => false,
        // No other host could reach a member that was first started with the default address.
        _ => marked.is_some() && (configured.is_loopback() || !recorded.is_loopback()),
    };
    if is_recorded_used {
        warn!(
            configured = spec.peer_url,
            used = own.peer_url,
            "the advertised peer URL is not the one in the member list, which is used: etcdctl member update changes it"
        );
        spec.peer_url = own.peer_url;
    }
    if !is_served(
        listen,
        if is_recorded_used {
            &recorded
        } else {
            &configured
        },
    ) {
        warn!(
            peer_url = spec.peer_url,
            %listen,
            "this member does not listen at its peer URL: unless that is forwarded, correct initial-advertise-peer-urls"
        );
    }
    Ok(())
}

/// Asks the other members for the record of `own`, which may have changed while it was stopped.
async fn fetch_record(
    directory: &DataDir,
    access: &PeerAccess,
    own: &Member,
) -> Result<Option<Member>, Failure> {
    let others = known_members(directory)?.unwrap_or_default();
    let others = others
        .iter()
        .filter_map(|other| peer_address(&other.peer_url).ok());
    let others: Vec<Address> = others.collect();
    let Some(cluster) = directory.identity().and_then(|identity| identity.cluster) else {
        return Ok(None);
    };
    let asking = find_member_list(&access.pages, &others, cluster);
    Ok(match timeout(scaled(LIST_TIMEOUT), asking).await {
        // A member without a leader may know less than this one.
        Ok(Ok(list)) if list.leader.is_some() => {
            list.members.into_iter().find(|member| member.id == own.id)
        }
        Ok(_) | Err(_) => None,
    })
}

/// Returns whether the peer port has a listener with TLS, or one without.
pub(super) fn has_listener(config: &MemberConfig, with_tls: bool) -> bool {
    let has_tls =
        config.managed.is_on || config.peer_tls.is_some() || config.etcd3.peer_tls.is_generated;
    with_tls == has_tls || !with_tls && !config.etcd3.plain_peers.is_empty()
}

/// Returns whether connections to `address` may arrive where the member listens.
pub(super) fn is_served(listen: &Listen, address: &Address) -> bool {
    // A name may stand for any of its addresses.
    let is_name = address.host.parse::<IpAddr>().is_err();
    match listen {
        Listen::Everywhere { port } => *port == address.port,
        Listen::At(all) => all.iter().any(|own| {
            own.port == address.port
                && (is_name || own.is_unspecified() || own.host == address.host)
        }),
    }
}
