//! Calls with one request and one response.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Error, parse, parse_line};
use crate::client::error::{Cause, Failure};
use crate::client::{self, Answer, Body, Client, Request, Step};
use crate::cluster::Address;
use crate::proto;

/// A request of the gateway.
pub(crate) trait Call: Serialize {
    /// The message that answers it.
    type Response: DeserializeOwned;
    /// Its path.
    const PATH: &'static str;
    /// Whether it may be sent again if its outcome is unknown.
    const IS_REPEATABLE: bool;
    /// Whether the response is a line of a stream.
    const IS_STREAM: bool;
}

macro_rules! calls {
    ($($request:ident -> $response:ident, $path:literal, $is_repeatable:literal, $is_stream:literal;)*) => {$(
        impl Call for proto::$request {
            type Response = proto::$response;
            const PATH: &'static str = $path;
            const IS_REPEATABLE: bool = $is_repeatable;
            const IS_STREAM: bool = $is_stream;
        }
    )*};
}

calls! {
    RangeRequest -> RangeResponse, "/v3/kv/range", true, false;
    PutRequest -> PutResponse, "/v3/kv/put", false, false;
    DeleteRangeRequest -> DeleteRangeResponse, "/v3/kv/deleterange", false, false;
    TxnRequest -> TxnResponse, "/v3/kv/txn", false, false;
    CompactionRequest -> CompactionResponse, "/v3/kv/compaction", false, false;
    LeaseGrantRequest -> LeaseGrantResponse, "/v3/lease/grant", false, false;
    LeaseRevokeRequest -> LeaseRevokeResponse, "/v3/lease/revoke", false, false;
    LeaseKeepAliveRequest -> LeaseKeepAliveResponse, "/v3/lease/keepalive", true, true;
    LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse, "/v3/lease/timetolive", true, false;
    LeaseLeasesRequest -> LeaseLeasesResponse, "/v3/lease/leases", true, false;
    AuthRoleGetRequest -> AuthRoleGetResponse, "/v3/auth/role/get", true, false;
    AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse, "/v3/auth/role/grant", true, false;
    AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse, "/v3/auth/role/revoke", false, false;
}

/// The error of a call at one member.
pub(super) enum Failed {
    /// No response came.
    Lost(Failure),
    /// The response is an error.
    Refused(Error),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl Client {
    /// Makes a call at the first member that responds. The next member is tried if one certainly has not executed the
    /// call, or if the call is repeatable.
    ///
    /// # Errors
    ///
    /// [`client::Error::NoMember`] if no member received it; [`client::Error::NoResponse`] if a write was sent and no
    /// response came; [`client::Error::InvalidResponse`]; [`Error::Status`], after which a write may still be executed if
    /// the error is transient; [`Error::NotServed`].
    pub(crate) async fn call<C: Call>(&self, call: &C) -> Result<C::Response, Error> {
        Ok(self.call_any(call, None).await?.1)
    }

    /// Renews a lease, and leaves a member that does not respond within `limit`. The TTL of a lost lease is 0.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`].
    pub(crate) async fn keep_alive(
        &self,
        id: i64,
        limit: Duration,
    ) -> Result<proto::LeaseKeepAliveResponse, Error> {
        let call = proto::LeaseKeepAliveRequest { id };
        Ok(self.call_any(&call, Some(limit)).await?.1)
    }

    /// Makes a call with a timeout for each member, and also returns the member that responded.
    pub(super) async fn call_any<C: Call>(
        &self,
        call: &C,
        limit: Option<Duration>,
    ) -> Result<(Address, C::Response), Error> {
        let (first, members) = (self.preferred(), self.members());
        let (mut tried, mut refusal) = (Vec::new(), None);
        let in_turn = members.iter().enumerate().cycle();
        for (index, member) in in_turn
            .skip(first % members.len().max(1))
            .take(members.len())
        {
            let failed = match self.call_at(member, call, limit).await {
                Ok((answer, response)) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok((answer.member, response));
                }
                Err(Failed::Refused(error)) if !error.is_transient() => return Err(error),
                Err(failed) => failed,
            };
            self.preferred.store(index + 1, Ordering::Relaxed);
            match failed {
                Failed::Refused(error) if C::IS_REPEATABLE || error.is_without_leader() => {
                    refusal = Some(error);
                }
                Failed::Refused(error) => return Err(error),
                Failed::Lost(failure) if C::IS_REPEATABLE || !failure.sent => {
                    tried.push((member.clone(), failure.cause));
                }
                Failed::Lost(failure) => {
                    return Err(Error::Client(client::Error::NoResponse {
                        member: member.clone(),
                        cause: Box::new(failure.cause),
                        index: None,
                    }));
                }
            }
        }
        Err(refusal.unwrap_or(Error::Client(client::Error::NoMember(tried))))
    }

    /// Makes a call at one member, with a new token if that is needed.
    pub(super) async fn call_at<C: Call>(
        &self,
        member: &Address,
        call: &C,
        limit: Option<Duration>,
    ) -> Result<(Answer, C::Response), Failed> {
        let request = to_request(C::PATH, call);
        let login = &self.transport.login;
        let mut needs_login = login.is_due();
        loop {
            if needs_login {
                self.log_in(member, limit).await?;
            }
            self.observe(member, &request);
            let called = self.exchange(member, &request, limit).await;
            let called = called.and_then(|answer| {
                let read = if C::IS_STREAM { parse_line } else { parse };
                let response = read(&answer.member, &answer.body)?;
                Ok((answer, response))
            });
            match called {
                // The call was refused as a whole, so a write may be sent again.
                Err(Failed::Refused(error)) if !needs_login && login.may_resolve(&error) => {
                    needs_login = true;
                }
                called => return called,
            }
        }
    }

    /// Sends a request to one member, and returns its response if that is a success.
    pub(super) async fn exchange(
        &self,
        member: &Address,
        request: &Request,
        limit: Option<Duration>,
    ) -> Result<Answer, Failed> {
        let sending = Box::pin(self.send_to(member, request));
        let sent = match limit {
            Some(limit) => tokio::time::timeout(limit, sending)
                .await
                .unwrap_or_else(|_| Err(Failure::sent(Cause::Timeout(limit)))),
            None => sending.await,
        };
        match sent {
            Ok(answer) if answer.is_success() => Ok(answer),
            Ok(answer) => Err(Error::from_answer(&answer).into()),
            Err(failure) => {
                (self.observer)(Step::Failure(member, &failure.cause));
                Err(Failed::Lost(failure))
            }
        }
    }
}

/// Returns the HTTP request for a message.
pub(super) fn to_request(path: &str, message: &impl Serialize) -> Request {
    // Every message has a JSON form.
    let json = serde_json::to_vec(message).unwrap_or_default();
    Request {
        method: Method::POST,
        body: Some(Body::Json(json.into())),
        ..Request::page(path)
    }
}
