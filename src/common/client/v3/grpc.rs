//! The start of a gRPC call at one member: its metadata, and the head of its response.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::{Method, Request};
use prost::Message;

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::{AuthenticateRequest, MemberListRequest, WatchRequest};
use oxetcd_fleet::change_header::CHANGE_HEADER;
use oxetcd_fleet::history::CLAIM_HEADER;
use oxetcd_system::net::http::AS_HOST;

use super::channel::{Started, begin_head};
use super::error::{Error, invalid};
use super::responses::{Responses, read_status, to_frame};
use super::table::{Call, Failed};
use crate::Client;
use crate::connection::Transport;
use crate::error::{Cause, Failure};

#[doc(hidden)]
impl Client {
    /// Calls all members at once, and prefers the first that responds, so that no write is sent to one that hangs.
    ///
    /// # Errors
    ///
    /// [`crate::Error::NoMember`] if none is ready within `limit`.
    pub async fn find_member(&self, limit: Duration) -> Result<(), crate::Error> {
        let (members, call) = (self.members(), MemberListRequest::default());
        let has_choice = members.len() > 1;

        // Root has its rights only at the daemon's socket, so a port must not win by responding first.
        let socket = members
            .iter()
            .enumerate()
            .find(|(_, member)| member.is_socket());
        if !members.iter().all(Address::is_socket)
            && let Some((index, socket)) = socket
            && self.exchange(socket, &call, Some(limit)).await.is_ok()
        {
            self.preferred.store(index, Ordering::Relaxed);
            return Ok(());
        }

        let probes = members.iter().enumerate().map(async |(index, member)| {
            let cause = match self.exchange(member, &call, Some(limit)).await {
                Err(Failed::Lost(failure)) => failure.cause,
                Err(Failed::Refused(Error::NotServed(_))) => {
                    Cause::Connection(String::from("it does not speak gRPC"))
                }
                // Such as a learner, or a standby.
                Err(Failed::Refused(error)) if has_choice && error.is_transient() => {
                    Cause::Connection(error.to_string())
                }
                Ok(_) | Err(Failed::Refused(_)) => return Ok(index),
            };
            Err((member.clone(), cause))
        });
        let (mut probes, mut tried) = (FuturesUnordered::from_iter(probes), Vec::new());
        while let Some(probed) = probes.next().await {
            match probed {
                Ok(index) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(());
                }
                Err(failed) => tried.push(failed),
            }
        }
        Err(crate::Error::NoMember(tried))
    }

    /// Starts a call at one member, without a timeout.
    pub(super) async fn open_call<C: Call>(
        &self,
        member: &Address,
        call: &C,
    ) -> Result<Responses<C::Response>, Failed> {
        self.open_method(member, C::METHOD, call, C::IS_BIDIRECTIONAL)
            .await
    }

    /// Does the same with any method that takes this request.
    pub(super) async fn open_method<R: Message + Default>(
        &self,
        member: &Address,
        method: &str,
        request: &impl Message,
        is_bidirectional: bool,
    ) -> Result<Responses<R>, Failed> {
        let message = request.encode_to_vec();
        let starting = self.start_checked(member, method, &message, !is_bidirectional);
        let started = Box::pin(starting).await;

        let is_outage = matches!(&started, Err(Failed::Refused(error)) if error.is_proxy_outage());
        self.has_proxy_outage.store(is_outage, Ordering::Relaxed);
        started.map(|started| Responses::new(started, is_bidirectional))
    }

    /// Starts a call within the limits of failover, and fails if the head of its response is a refusal.
    async fn start_checked(
        &self,
        member: &Address,
        method: &str,
        message: &[u8],
        is_last: bool,
    ) -> Result<Started, Failed> {
        self.check_same_rights(member).await.map_err(Failed::Lost)?;
        self.probe_if_learned(member).await.map_err(Failed::Lost)?;

        let transport = &self.transport;
        let mut started = transport.start_at(member, method, message, is_last).await;

        // A standby that cannot forward calls closes the connection, and gRPC has no redirects. A client
        // at its socket fetches no list of members, so go where the standby sends plain requests.
        if member.is_socket()
            && started.as_ref().is_err_and(is_closed_before_call)
            && let Some(leader) = Box::pin(self.find_redirect_target(member)).await
        {
            started = transport.start_at(&leader, method, message, is_last).await;
        }

        let started = started?;
        let member = &started.channel.member;
        self.server_deduplicates
            .store(started.channel.is_oxetcd(), Ordering::Relaxed);

        if let Err(error) = check_head(member, &started) {
            // A member admits a caller once for each connection, and a proxy may come back with another server.
            if error.is_caller_refused() || error.code().is_none() {
                transport.channels.retire(&started.channel);
            }
            return Err(error.into());
        }
        if member.is_socket() {
            self.is_local.store(true, Ordering::Relaxed);
        }
        Ok(started)
    }
}

impl Transport {
    async fn start_at(
        &self,
        server: &Address,
        method: &str,
        message: &[u8],
        is_last: bool,
    ) -> Result<Started, Failed> {
        let head = self.to_head(server, method).map_err(Failed::Lost)?;
        self.start_call(server, head, to_frame(message), is_last)
            .await
    }

    fn to_head(&self, member: &Address, method: &str) -> Result<Request<()>, Failure> {
        self.check_encryption(member)?;

        let is_login = method == AuthenticateRequest::METHOD;
        if is_login && !self.trusts(member) {
            let cause = format!("{member} is not a member, and is not sent the password");
            return Err(Failure::unsent(Cause::Connection(cause)));
        }

        let mut head = begin_head(Method::POST, member, &format!("/etcdserverpb.{method}"));
        if !is_login
            && self.trusts(member)
            && let Some(token) = self.login.token()
        {
            head = head.header("token", token);
        }
        if let Some(claim) = &self.claim {
            head = head.header(CLAIM_HEADER, claim);
        }
        if let Some(change) = &self.change {
            head = head.header(CHANGE_HEADER, change);
        }
        if self.asks_as_host(member) {
            head = head.header(AS_HOST.0, AS_HOST.1);
        }
        if method == WatchRequest::METHOD {
            // A member that loses its leader ends the stream.
            head = head.header("hasleader", "true");
        }
        head.body(())
            .map_err(|_| Failure::unsent(Cause::Target(member.url())))
    }
}

/// Returns whether the server has accepted a connection, and has ended it before the call was sent.
pub(super) fn is_closed_before_call(failed: &Failed) -> bool {
    matches!(failed, Failed::Lost(failure) if !failure.sent && matches!(failure.cause, Cause::Connection(_)))
}

/// Returns the error in the head of a response: a status of gRPC, or one of HTTP from a proxy or another kind of server.
fn check_head(member: &Address, started: &Started) -> Result<(), Error> {
    read_status(started.response.headers()).transpose()?;

    let status = started.response.status();
    match status.as_u16() {
        200 => Ok(()),
        404 => Err(Error::NotServed(member.clone())),
        _ => {
            let reason = status.canonical_reason().unwrap_or_default();
            Err(invalid(member, status.as_u16(), reason))
        }
    }
}
