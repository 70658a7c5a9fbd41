//! `/v2/self/renewal` at a worker or standby, which sends the renewals of its announcers to a member in one request.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request, Uri};

use oxetcd_fleet::renewal::RENEWALS_PATH;
use oxetcd_fleet::report::to_json;
use oxetcd_system::net::liveness::MINIMAL_RESPONSE;

use super::forward::forward;
use super::upstream::Upstream;
use crate::http::renewals::RenewalBatcher;
use crate::http::reply::Reply;

/// The renewals at a proxy. A member identifies the caller by the headers, so only requests with equal headers are combined.
#[derive(Default)]
pub(crate) struct ProxyRenewals(RenewalBatcher<HeaderMap>);

impl ProxyRenewals {
    /// Responds to the request of a local announcer, which has been rewritten for a member.
    pub(super) async fn renew(
        &self,
        upstream: &Arc<Upstream>,
        request: Request<Full<Bytes>>,
    ) -> Reply {
        let (mut head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        head.uri = Uri::from_static(RENEWALS_PATH);
        head.headers.extend([MINIMAL_RESPONSE]);

        let caller = head.headers.clone();
        let upstream = Arc::clone(upstream);
        let send = move |renewals| {
            let batch = Request::from_parts(head.clone(), Full::from(to_json(&renewals)));
            let upstream = Arc::clone(&upstream);
            async move { forward(&upstream, &batch).await }
        };
        self.0.renew(caller, &body.to_bytes(), send).await
    }
}
