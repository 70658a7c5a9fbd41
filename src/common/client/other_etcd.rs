//! Recognizes a server that is etcd itself, and so lacks the features of oxetcd.

use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};
use serde_json::json;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::StatusRequest;

use crate::error::Failure;
use crate::response::Response;
use crate::{Answer, Cause, Client, Error, Request};

/// A server that is etcd, and not oxetcd.
#[derive(Clone, Debug)]
pub struct OtherEtcd {
    pub member: Address,
    /// Whether it serves the v2 API, which etcd 3.4 and later do not by default.
    pub has_v2: bool,
}

/// Asks the server what it is. Returns `None` for oxetcd, and also if no etcd responds.
pub async fn find_other_etcd(client: &Client) -> Option<OtherEtcd> {
    let version = client.fetch_version().await.ok()?;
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

#[doc(hidden)]
impl Client {
    /// Fetches `/version`. For an etcd that serves only gRPC at this address, returns what etcd would say there.
    ///
    /// # Errors
    ///
    /// The errors of [`Client::send`].
    pub async fn fetch_version(&self) -> Result<Answer, Error> {
        let page = self.send(&Request::page("/version")).await;
        let member = match &page {
            Ok(answer) if answer.status == 404 && !answer.is_oxetcd => Some(&answer.member),
            Err(Error::NoMember(tried)) => tried
                .iter()
                .find(|(_, cause)| matches!(cause, Cause::Connection(_)))
                .map(|(member, _)| member),
            Ok(_) | Err(_) => None,
        };
        let Some(member) = member else {
            return page;
        };

        let version = match self.call(&StatusRequest {}).await {
            Ok(status) => status.version,
            // Any status of gRPC comes from the v3 API.
            Err(error) if error.code().is_some() => String::from("3.x"),
            Err(_) => return page,
        };
        let body = json!({ "etcdserver": version }).to_string();
        let response = build_response(200, body.into());
        Ok(Answer::new(member.clone(), response))
    }

    /// Returns whether v3 calls have an open connection to `server`, and have found that it is not oxetcd.
    pub fn reaches_other_etcd(&self, server: &Address) -> bool {
        self.transport.channels.reaches_other_server(server)
    }

    /// Turns the failure of a plain request into a 404, if `member` is a port of etcd that speaks only gRPC. Such a port
    /// closes the connection, so its callers would otherwise retry for ever.
    pub(super) async fn answer_for_grpc_port(
        &self,
        member: &Address,
        failure: Failure,
    ) -> Result<Response, Failure> {
        if !matches!(failure.cause, Cause::Connection(_)) || !self.reaches_other_etcd(member) {
            return Err(failure);
        }

        // Ask again, because any server loses a single connection now and then.
        match self.transport.probe(member, "/version").await {
            Err(Cause::Connection(_)) => Ok(build_response(
                404,
                Bytes::from_static(b"this port serves only gRPC"),
            )),
            Ok(_) | Err(_) => Err(failure),
        }
    }
}

/// Builds a response on behalf of a port that serves only gRPC.
fn build_response(status: u16, body: Bytes) -> Response {
    Response {
        status: StatusCode::from_u16(status).expect("the callers name valid statuses"),
        headers: HeaderMap::new(),
        body,
    }
}
