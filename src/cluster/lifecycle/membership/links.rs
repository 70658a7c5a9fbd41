//! The links that stay open for the periodic requests to other members. A handshake costs far more than such a request.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;

use oxetcd_base::cluster::{Member, MemberId, peer_address};
use oxetcd_base::util::mutex::lock;
use oxetcd_replication::transport::{Link, Local, Purpose, REQUEST_LINK_IDLE_MAX, dial};

/// The age at which a link is replaced, so that new certificates and addresses take effect.
const AGE_MAX: Duration = Duration::from_secs(300);

/// At most one idle link to each member. Concurrent requests open further links, so none waits for another.
#[derive(Default)]
pub(super) struct RequestLinks(Mutex<HashMap<MemberId, OpenLink>>);

struct OpenLink {
    link: Link,
    opened: Instant,
    used: Instant,
}

impl RequestLinks {
    /// Sends an administrative request, which must be safe to repeat. Returns the response and the time at which the request
    /// was sent, or none if the member is unreachable.
    pub(super) async fn ask(
        &self,
        local: &Local,
        member: &Member,
        request: &[u8],
        limit: Duration,
    ) -> Option<(Bytes, Instant)> {
        let started = Instant::now();
        if let Some(open) = self.take(member.id) {
            // Open a new link after a quick failure: the member has restarted, or its release closes a link after one request.
            let response = self.ask_on(open, member.id, request, limit).await;
            if response.is_some() || started.elapsed() >= limit {
                return response;
            }
        }

        let address = peer_address(&member.peer_url).ok()?;
        let expected = Some((member.id, member.key));
        let link = dial(local, expected, &address, Purpose::Administration).await;
        let open = OpenLink {
            link: link.ok()?,
            opened: started,
            used: started,
        };
        self.ask_on(open, member.id, request, limit).await
    }

    /// Sends a request, and keeps the link only after its response, so that no later request can get that response.
    async fn ask_on(
        &self,
        mut open: OpenLink,
        member: MemberId,
        request: &[u8],
        limit: Duration,
    ) -> Option<(Bytes, Instant)> {
        let asked = Instant::now();
        let response = open.link.exchange(request, limit).await.ok()?;

        open.used = asked;
        lock(&self.0).insert(member, open);
        Some((response, asked))
    }

    fn take(&self, member: MemberId) -> Option<OpenLink> {
        let mut links = lock(&self.0);
        links.retain(|_, open| {
            open.used.elapsed() < REQUEST_LINK_IDLE_MAX && open.opened.elapsed() < AGE_MAX
        });
        links.remove(&member)
    }
}
