//! Handles the requests that arrive on links: to join, and administrative ones of other members.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tracing::{info, warn};

use super::admin::Administration;
use super::admission_policy::{AdmissionPolicy, Conditions, is_loopback};
use super::api;
use super::join::Membership;
use super::requests::{AdminRequest, NO_PROOF, decode_join, encode_response, member_at};
use super::static_list::dial_back;
use crate::cluster::secret::{Prover, Transcript};
use crate::cluster::{Address, JoinAnswer, Member, Refusal, RefusalKind};
use crate::host::log_limit::{LogLimit, network};
use crate::transport::{Answer, Local, Purpose, Request};

/// A member's handler for requests on links.
#[derive(Clone)]
pub struct Answers {
    local: Arc<Local>,
    membership: Membership,
    administration: Administration,
    policy: Arc<AdmissionPolicy>,
    /// The addresses of a static member list; empty without one.
    listed: Arc<[Address]>,
    log_limit: Arc<LogLimit<IpAddr>>,
}

impl Answers {
    /// Creates the handler of the member `local`, which admits hosts by `policy`.
    pub fn new(
        local: Local,
        membership: Membership,
        administration: Administration,
        policy: AdmissionPolicy,
    ) -> Self {
        Self {
            local: Arc::new(local),
            membership,
            administration,
            policy: Arc::new(policy),
            listed: Arc::default(),
            log_limit: Arc::default(),
        }
    }

    /// Extends admission to the hosts at these addresses, while no other proof is configured and access control is off.
    pub(crate) fn with_static_list(mut self, listed: &[Address]) -> Self {
        self.listed = listed.into();
        self
    }

    /// Returns the function for the listener.
    pub fn into_handler(self) -> Answer {
        Arc::new(move |request| {
            let handler = self.clone();
            Box::pin(async move {
                match request.purpose {
                    Purpose::Join => handler.handle_join(request).await,
                    Purpose::Administration => {
                        let response = handler.handle_administration(&request).await;
                        encode_response(response.map(|json| json.to_vec()), &NO_PROOF)
                    }
                    Purpose::Messages | Purpose::Snapshot | Purpose::AddressCheck => {
                        let refusal = Refusal::Invalid("not a link for requests".to_owned());
                        encode_response(Err(refusal), &NO_PROOF)
                    }
                }
            })
        })
    }

    /// Responds to a request to join. The host must prove that it may before anything else is done.
    async fn handle_join(&self, request: Request) -> Vec<u8> {
        let refuse = |refusal: Refusal| encode_response(Err(refusal), &NO_PROOF);
        let (proofs, member) = match decode_join(&request.caller, &request.body) {
            Ok(decoded) => decoded,
            Err(refusal) => return refuse(refusal),
        };
        let Some(cluster) = self.local.cluster else {
            return refuse(Refusal::NotLeader { leader: None });
        };
        let transcript = Transcript {
            binding: &request.binding,
            cluster,
            joiner: (member.id, member.key),
            member: (self.local.id, self.local.key.public()),
        };
        let conditions = Conditions {
            own_url: &self.local.peer_url,
            has_access_control: self.membership.has_access_control(),
        };
        let succession = proofs.succession.as_ref();
        // The secret is checked even if the host needs no proof: it may require one from this member.
        let checked =
            self.policy
                .check(&request, &member, &proofs.secrets, &transcript, &conditions);
        let checked = match checked {
            Err(_) if self.membership.is_authorized(&member, succession) => Ok(None),
            Err(Refusal::Unproved { has_secret: false })
                if !self.policy.has_proofs() && !conditions.has_access_control =>
            {
                dial_back(&self.local, &self.listed, &member)
                    .await
                    .map(|()| None)
            }
            checked => checked,
        };
        let secret = match checked {
            Ok(secret) => secret,
            Err(refusal) => {
                let Member {
                    name, id, peer_url, ..
                } = &member;
                let source = network(request.source);
                if let Some(suppressed) = self.log_limit.allow(source, Instant::now()) {
                    warn!(%source, name, %id, peer_url, reason = %refusal, suppressed, "request to join refused");
                }
                return refuse(refusal);
            }
        };
        let (name, id) = (member.name.clone(), member.id);
        let response = self.admit(&request, member).await;
        match &response {
            Ok(_) => info!(name, %id, "member admitted"),
            Err(refusal) => info!(name, %id, reason = %refusal, "request to join refused"),
        }
        let proof = secret.map(|secret| secret.prove(Prover::Member, &transcript));
        let json = response.map(|response| api::encode_join_answer(&response));
        encode_response(json, &proof.unwrap_or(NO_PROOF))
    }

    /// Admits a host that has proved that it may join, unless it could not dial this member afterwards.
    async fn admit(&self, request: &Request, member: Member) -> Result<JoinAnswer, Refusal> {
        let Local { name, peer_url, .. } = &*self.local;
        if is_loopback(peer_url) && !request.is_loopback && !is_loopback(&member.peer_url) {
            return Err(Refusal::Reported {
                kind: RefusalKind::Conflict,
                message: format!(
                    "{name} advertises the loopback address {peer_url}, which other hosts cannot reach: restart {name} \
                     with -peer-addr set to an address of its host"
                ),
            });
        }
        self.membership.join(member).await
    }

    /// Responds to an administrative request of another member.
    async fn handle_administration(&self, request: &Request) -> Result<Bytes, Refusal> {
        match AdminRequest::decode(&request.body)? {
            AdminRequest::Remove(name) => {
                self.administration.remove(&name, true).await?;
                Ok(Bytes::new())
            }
            AdminRequest::Configure(json) => {
                let settings = self.administration.configure(json, true).await?;
                Ok(Bytes::from(settings.to_string()))
            }
            AdminRequest::Announce(client_url) => {
                let member = member_at(&request.caller, client_url.as_bytes());
                let member = member.map_err(|error| Refusal::Invalid(error.to_string()))?;
                // It is a member already; others ask to join, and prove that they may.
                if !self.membership.is_authorized(&member, None) {
                    return Err(Refusal::UnknownMember);
                }
                self.membership.join(member).await?;
                Ok(Bytes::new())
            }
            AdminRequest::MayStop => {
                self.membership.check_absence(request.caller.id).await?;
                Ok(Bytes::new())
            }
        }
    }
}
