//! Calls with one request and one response.

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::Method;
use prost::Message;
use tonic::Code;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto;

use super::error::Error;
use super::grpc::is_closed_before_call;
use super::table::{Call, Failed, within};
use crate::connection::MessageLimits;
use crate::request::RESPONSE_TIMEOUT;
use crate::watch::status::refresh_members;
use crate::{Client, Request, Step};

/// The sender of a response.
pub(super) struct Responder {
    pub(super) member: Address,
    /// Whether it is known to be a member of this project.
    pub(super) is_oxetcd: bool,
}

type AnyResponse = Box<dyn Any + Send>;

/// A call without its type, so that retries and logins are compiled once instead of for each call of the API.
trait AnyCall: Sync {
    fn is_repeatable(&self) -> bool;

    fn send<'a>(
        &'a self,
        client: &'a Client,
        member: &'a Address,
        limit: Option<Duration>,
    ) -> BoxFuture<'a, Result<(Responder, AnyResponse), Failed>>;
}

impl<C: Call> AnyCall for C {
    fn is_repeatable(&self) -> bool {
        C::IS_REPEATABLE
    }

    fn send<'a>(
        &'a self,
        client: &'a Client,
        member: &'a Address,
        limit: Option<Duration>,
    ) -> BoxFuture<'a, Result<(Responder, AnyResponse), Failed>> {
        client.observe_call(member, self);
        Box::pin(async move {
            let sizes = client.transport.message_limits;
            check_size("trying to send", self, sizes.request)?;
            let (responder, response) = client.exchange(member, self, limit).await?;
            check_size("grpc: received", &response, sizes.response)?;
            Ok((responder, Box::new(response) as AnyResponse))
        })
    }
}

/// Refuses a message above the limit, in the words of gRPC.
pub(super) fn check_size(
    action: &str,
    message: &dyn Message,
    limit: Option<usize>,
) -> Result<(), Error> {
    match limit.map(|limit| (message.encoded_len(), limit)) {
        Some((bytes, limit)) if bytes > limit => Err(Error::Status {
            code: Code::ResourceExhausted,
            message: format!("{action} message larger than max ({bytes} vs. {limit})"),
        }),
        Some(_) | None => Ok(()),
    }
}

fn downcast<C: Call>(response: AnyResponse) -> C::Response {
    *response
        .downcast()
        .expect("a call has one type of response")
}

#[doc(hidden)]
impl Client {
    /// Limits the sizes of the calls that have one response.
    pub fn with_message_limits(mut self, limits: MessageLimits) -> Self {
        self.transport.message_limits = limits;
        self
    }

    /// Makes a call at the first member that responds. The next member is tried if one certainly has not executed the
    /// call, or if the call is repeatable.
    ///
    /// # Errors
    ///
    /// [`crate::Error::NoMember`] if no member received it; [`crate::Error::NoResponse`] if a write was sent and no
    /// response came; [`crate::Error::InvalidResponse`]; [`Error::Status`], after which a write may still be executed if
    /// the error is transient; [`Error::NotServed`].
    pub async fn call<C: Call>(&self, call: &C) -> Result<C::Response, Error> {
        Ok(self.call_any(call, None).await?.1)
    }

    /// Renews a lease, and leaves a member that does not respond within `limit`. The TTL of a lost lease is 0.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`].
    pub async fn keep_alive(
        &self,
        id: i64,
        limit: Duration,
    ) -> Result<proto::LeaseKeepAliveResponse, Error> {
        let call = proto::LeaseKeepAliveRequest { id };
        Ok(self.call_any(&call, Some(limit)).await?.1)
    }

    /// Gives a snapshot to `take` piece by piece, until it returns false. Returns the storage version, which etcd
    /// tells since 3.6.
    ///
    /// # Errors
    ///
    /// As for [`Client::call`].
    pub async fn read_snapshot(
        &self,
        mut take: impl FnMut(Bytes) -> bool,
    ) -> Result<String, Error> {
        // It logs in, and finds a member.
        let (member, _) = self.call_any(&proto::StatusRequest {}, None).await?;
        let limit = self.timeout.unwrap_or(RESPONSE_TIMEOUT);
        let reading = async {
            let opening = self.open_call(&member, &proto::SnapshotRequest {});
            let mut responses = within(limit, opening).await?;
            let mut version = String::new();
            while let Some(response) = within(limit, responses.next()).await?
                && take(response.blob)
            {
                if version.is_empty() {
                    version = response.version;
                }
            }
            Ok::<_, Failed>(version)
        };
        reading.await.map_err(|failed| failed.at(&member))
    }

    /// Makes a call with a timeout for each member, and also returns the member that responded.
    pub(super) async fn call_any<C: Call>(
        &self,
        call: &C,
        limit: Option<Duration>,
    ) -> Result<(Address, C::Response), Error> {
        let (member, response) = self.call_patiently(call, limit).await?;
        Ok((member, downcast::<C>(response)))
    }

    async fn call_patiently(
        &self,
        call: &dyn AnyCall,
        limit: Option<Duration>,
    ) -> Result<(Address, AnyResponse), Error> {
        let is_outage =
            |called: &Result<_, Error>| called.as_ref().is_err_and(Error::is_proxy_outage);
        self.outlast_proxy(|| self.call_in_turn(call, limit), is_outage)
            .await
    }

    async fn call_in_turn(
        &self,
        call: &dyn AnyCall,
        limit: Option<Duration>,
    ) -> Result<(Address, AnyResponse), Error> {
        let (mut tried, mut refusal) = (Vec::new(), None);
        let mut round = self.start_round();
        while let Some(member) = &round.next(&tried).await {
            let failed = match self.call_logged_in(member, call, limit).await {
                Ok((responder, response)) => {
                    self.prefer(member);
                    return Ok((responder.member, response));
                }
                Err(Failed::Refused(error)) if !error.is_transient() => return Err(error),
                Err(failed) => failed,
            };
            self.pass_over(member).await;
            match failed {
                Failed::Refused(error) if call.is_repeatable() || error.is_unexecuted() => {
                    refusal = Some(error);
                }
                Failed::Refused(error) => return Err(error),
                Failed::Lost(failure) if call.is_repeatable() || !failure.sent => {
                    tried.push((member.clone(), failure.cause));
                }
                Failed::Lost(failure) => {
                    return Err(Error::Client(crate::Error::NoResponse {
                        member: member.clone(),
                        cause: Box::new(failure.cause),
                        index: None,
                    }));
                }
            }
        }
        Err(refusal.unwrap_or(Error::Client(crate::Error::NoMember(tried))))
    }

    /// Makes a call at one member, with a new token or new credentials if that is needed.
    pub(super) async fn call_at<C: Call>(
        &self,
        member: &Address,
        call: &C,
        limit: Option<Duration>,
    ) -> Result<(Responder, C::Response), Failed> {
        let (responder, response) = self.call_logged_in(member, call, limit).await?;
        Ok((responder, downcast::<C>(response)))
    }

    async fn call_logged_in(
        &self,
        member: &Address,
        call: &dyn AnyCall,
        limit: Option<Duration>,
    ) -> Result<(Responder, AnyResponse), Failed> {
        self.replace_expired_certificate();
        let login = &self.transport.login;
        let (mut needs_login, mut reloads) = (login.is_due(), self.reloads());
        loop {
            if needs_login {
                self.log_in(member, limit).await?;
            }
            match call.send(self, member, limit).await {
                // The call was refused as a whole, so a write may be sent again.
                Err(Failed::Refused(error)) if !needs_login && login.may_resolve(&error) => {
                    needs_login = true;
                }
                Err(Failed::Refused(error))
                    if error.is_unauthorized() && self.has_new_credentials(&mut reloads) =>
                {
                    needs_login = login.is_due();
                }
                Err(failed) if self.may_be_standby(&failed) => {
                    Box::pin(refresh_members(self)).await;
                    return Err(failed);
                }
                called => return called,
            }
        }
    }

    /// Returns whether a failure may be that of a standby which cannot forward the call. gRPC has no redirects, so
    /// the client then needs the list of members.
    fn may_be_standby(&self, failed: &Failed) -> bool {
        match failed {
            Failed::Refused(error) => {
                error.code() == Some(Code::Unavailable) && self.is_at_oxetcd()
            }
            Failed::Lost(_) => is_closed_before_call(failed),
        }
    }

    /// Reports a call to the observer, as the request with which `curl` can repeat it.
    pub(super) fn observe_call<C: Call>(&self, member: &Address, call: &C) {
        if self.observer.is_some() {
            let request = Request::json(Method::POST, C::PATH, call);
            self.observe(member, &request);
        }
    }

    /// Sends a call to one member, and returns its first response.
    pub(super) async fn exchange<C: Call>(
        &self,
        member: &Address,
        call: &C,
        limit: Option<Duration>,
    ) -> Result<(Responder, C::Response), Failed> {
        let sending = Box::pin(async {
            let responses = self.open_call(member, call).await?;
            let responder = Responder {
                member: member.clone(),
                is_oxetcd: responses.channel.is_oxetcd(),
            };
            Ok((responder, responses.single().await?))
        });

        let limit = limit.or(self.timeout).unwrap_or(RESPONSE_TIMEOUT);
        let sent = within(limit, sending).await;
        if let Err(Failed::Lost(failure)) = &sent {
            self.report(Step::Failure(member, &failure.cause));
        }
        sent
    }
}
