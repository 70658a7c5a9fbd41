//! Recognizes a server that is etcd itself, and so lacks the features of oxetcd.

use oxetcd_base::cluster::Address;

use crate::{Client, Request};

/// A server that is etcd, and not oxetcd.
#[derive(Clone, Debug)]
pub struct OtherEtcd {
    pub member: Address,
    /// Whether it serves the v2 API, which etcd 3.4 and later do not by default.
    pub has_v2: bool,
}

/// Asks the server what it is. Returns `None` for oxetcd, and also if no etcd responds.
pub async fn find_other_etcd(client: &Client) -> Option<OtherEtcd> {
    let version = client.send(&Request::page("/version")).await.ok()?;
    let text = String::from_utf8_lossy(&version.body);
    let is_etcd = text.contains("\"etcdserver\"") || text.starts_with("etcd ");
    if version.is_oxetcd || !version.is_success() || !is_etcd {
        return None;
    }

    // A proxy may answer some paths itself, so ask a second one before concluding.
    let machines = client.send(&Request::page("/v2/machines")).await.ok()?;
    if machines.is_oxetcd {
        return None;
    }

    Some(OtherEtcd {
        member: version.member,
        has_v2: machines.status != 404,
    })
}
