//! The liveness checks of local programs. The proxy responds from its own last poll, so that they cost the members nothing.

use std::time::Duration;

use hyper::header::HeaderValue;
use tokio::time::{Instant, timeout_at};

use oxetcd_system::net::liveness::QUORUM_HEADER;

use super::upstream::{Quorum, Upstream};
use crate::http::reply::{self, Reply};

/// The age of a confirmation at which the member counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// The age from which a check waits for the next confirmation. Programs check every 2 s, so each of them is waiting when the
/// member counts as lost.
const OVERDUE_AFTER: Duration = Duration::from_secs(3);

/// Responds to a check. Returns none if it must be forwarded, because the member does not confirm its quorum in polls.
pub(super) async fn respond(upstream: &Upstream) -> Option<Reply> {
    let mut updates = upstream.quorum.subscribe();
    loop {
        let quorum = (*updates.borrow_and_update())?;
        if quorum.confirmed.elapsed() < OVERDUE_AFTER {
            return Some(confirm(upstream, quorum));
        }

        let deadline = Instant::from_std(quorum.confirmed + LOST_AFTER);
        if timeout_at(deadline, updates.changed()).await.is_err() {
            return Some(reply::not_forwarded(format!(
                "the proxy has reached no member with a quorum for {} s",
                quorum.confirmed.elapsed().as_secs()
            )));
        }
    }
}

fn confirm(upstream: &Upstream, quorum: Quorum) -> Reply {
    let mut reply = reply::empty();
    let age_ms = u64::try_from(quorum.confirmed.elapsed().as_millis()).unwrap_or(u64::MAX);
    reply.headers_mut().insert(QUORUM_HEADER, age_ms.into());
    reply
        .headers_mut()
        .insert("x-etcd-index", quorum.index.into());

    if let Ok(cluster) = HeaderValue::try_from(&upstream.route.borrow().cluster) {
        reply::name_cluster(&mut reply, cluster);
    }
    reply
}
