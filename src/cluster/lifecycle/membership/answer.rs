//! Handles the requests that arrive on links: to join, and administrative ones of other members.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tracing::{info, warn};

use oxetcd_base::cluster::secret::{Prover, Secret, Transcript};
use oxetcd_base::cluster::{Address, JoinAnswer, Member, MemberId, Refusal};
use oxetcd_replication::consensus::authorship::AUTHOR;
use oxetcd_replication::transport::{Answer, Local, Purpose, Request};
use oxetcd_store::codec::split_authored;
use oxetcd_system::host::log_limit::{LogLimit, network};

use super::admin::Administration;
use super::admission_policy::{AdmissionPolicy, is_loopback};
use super::api;
use super::contact::{self, WITNESS};
use super::coordination::COORDINATE;
use super::join::Membership;
use super::presence::{PRESENCE, Presence, PresenceHandler};
use super::reconfiguration::CHANGE_MEMBER;
use super::replacement::SECRETS;
use super::reports::READ_REPORTS;
use super::requests::{
    AdminRequest, JoinProofs, NO_PROOF, decode_join, decode_memory, decode_tls_mode,
    encode_response, member_at,
};
use super::static_list::{dial_back, list_single_hosts};

/// A member's handler for requests on links.
#[derive(Clone)]
pub struct Answers {
    local: Arc<Local>,
    membership: Membership,
    administration: Administration,
    policy: Arc<AdmissionPolicy>,
    /// The addresses of a static member list; empty without one.
    listed: Arc<[Address]>,
    /// None without `-tls managed`.
    presence: Option<PresenceHandler>,
    log_limit: Arc<LogLimit<IpAddr>>,
}

/// The reason why a host may join.
enum Grounds {
    /// It is a member, or the successor of one.
    Member,
    /// It was found at an address of this permit.
    Permit(MemberId),
    /// It has another proof, and possibly a permit too.
    Proof,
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
            presence: None,
            log_limit: Arc::default(),
        }
    }

    /// Extends admission to the hosts at these addresses, while no other proof is configured and access control is off.
    pub fn with_static_list(mut self, listed: &[Address]) -> Self {
        self.listed = listed.into();
        self
    }

    /// Sets the handler of requests about enrolled hosts, which a member has with `-tls managed`.
    pub fn with_presence(self, presence: Option<PresenceHandler>) -> Self {
        Self { presence, ..self }
    }

    /// Returns the function for the listener.
    pub fn into_handler(self) -> Answer {
        Arc::new(move |request| {
            let handler = self.clone();
            Box::pin(async move {
                match request.purpose {
                    Purpose::Join => handler.handle_join(request).await,
                    Purpose::Administration => {
                        let response = handler.handle_authored(request).await;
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
        let (memory, body) = decode_memory(&request.body);
        let (tls_mode, body) = decode_tls_mode(body);
        let (proofs, member) = match decode_join(&request.caller, body) {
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
        let authorized = self.authorize(&request, &member, &proofs, &transcript);
        let (grounds, secret) = match authorized.await {
            Ok(authorized) => authorized,
            Err(mut refusal) => {
                if self.presence.is_some() {
                    refusal = refusal.for_managed_tls();
                }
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
        // It would stop as soon as it has the data, and its slot could cost the quorum.
        let response = if tls_mode.is_none() && self.is_managed() {
            Err(Refusal::lacks_tls_mode())
        } else {
            self.admit(&request, member, grounds, memory).await
        };
        match &response {
            Ok(_) => info!(name, %id, "member admitted"),
            Err(refusal) => info!(name, %id, reason = %refusal, "request to join refused"),
        }
        let proof = secret.map(|secret| secret.prove(Prover::Member, &transcript));
        let json = response.map(|response| api::encode_join_answer(&response));
        encode_response(json, &proof.unwrap_or(NO_PROOF))
    }

    /// Returns whether the cluster uses managed TLS, or this member is about to turn it on.
    fn is_managed(&self) -> bool {
        self.presence.is_some() || self.membership.handle.applied().store.hosts().is_managed
    }

    /// Checks that a host may join. Also returns the secret that this member proves in return.
    async fn authorize(
        &self,
        request: &Request,
        member: &Member,
        proofs: &JoinProofs,
        transcript: &Transcript<'_>,
    ) -> Result<(Grounds, Option<Secret>), Refusal> {
        let Self {
            membership, policy, ..
        } = self;
        // Read first: without data, this member does not know which proofs count.
        let has_data = membership.handle.applied().raft_index > 0;
        let conditions = membership.conditions();
        // The secret is checked even if the host needs no proof: it may require one from this member.
        let checked = policy.check(request, member, &proofs.secrets, transcript, &conditions);
        if membership.is_authorized(member, proofs.succession.as_ref()) {
            return Ok((Grounds::Member, checked.unwrap_or(None)));
        }
        match checked {
            Err(Refusal::Unproved { has_secret: false }) if !has_data => {
                Err(Refusal::NotLeader { leader: None })
            }
            Err(Refusal::Unproved { has_secret: false }) if conditions.is_etcd3 => {
                policy.accept_permit(request)?;
                let permit = membership.require_permit(member).await?;
                Ok((Grounds::Permit(permit), None))
            }
            Err(Refusal::Unproved { has_secret: false })
                if !policy.has_proofs() && !conditions.has_access_control =>
            {
                let listed = list_single_hosts(&self.listed).await;
                dial_back(&self.local, &listed, member).await?;
                Ok((Grounds::Proof, None))
            }
            checked => Ok((Grounds::Proof, checked?)),
        }
    }

    /// Admits a host that has proved that it may join, unless it could not dial this member afterwards, or its `memory` is
    /// too small.
    async fn admit(
        &self,
        request: &Request,
        member: Member,
        grounds: Grounds,
        memory: Option<u64>,
    ) -> Result<JoinAnswer, Refusal> {
        let Local { name, peer_url, .. } = &*self.local;
        if is_loopback(peer_url) && !request.is_loopback && !is_loopback(&member.peer_url) {
            return Err(Refusal::conflict(format!(
                "{name} advertises the loopback address {peer_url}, which other hosts cannot reach: restart {name} \
                     with -peer-addr set to an address of its host"
            )));
        }

        // A member that repairs its data keeps its seat, whatever its memory is.
        if let (Grounds::Permit(_) | Grounds::Proof, Some(memory)) = (&grounds, memory) {
            self.membership.check_memory(&member, memory).await?;
        }

        let permit = match grounds {
            Grounds::Member => None,
            Grounds::Permit(permit) => Some(permit),
            Grounds::Proof => self.membership.find_permit(&member).await?,
        };
        match permit {
            Some(permit) => self.membership.join_by_permit(member, permit).await,
            None => self.membership.join(member).await,
        }
    }

    /// Responds to an administrative request, before which the other member may have put its author.
    async fn handle_authored(&self, mut request: Request) -> Result<Bytes, Refusal> {
        let Some((author, body)) = split_authored(&request.body) else {
            return self.handle_administration(&request).await;
        };
        request.body = Bytes::copy_from_slice(body);
        AUTHOR
            .scope(author, self.handle_administration(&request))
            .await
    }

    /// Responds to an administrative request of another member.
    async fn handle_administration(&self, request: &Request) -> Result<Bytes, Refusal> {
        // Only a member that serves decides on these. It still admits and removes members, which a migration may need.
        if matches!(
            request.body.first(),
            Some(&(CHANGE_MEMBER | PRESENCE | COORDINATE))
        ) && self.membership.handle.applied().is_migrating()
        {
            return Err(Refusal::migrating());
        }

        if let [CHANGE_MEMBER, json @ ..] = &request.body[..] {
            return self.administration.handle_member_change(json).await;
        }
        if let ([PRESENCE, body @ ..], Some(handle)) = (&request.body[..], &self.presence)
            && let Some(presence) = Presence::decode(body)
        {
            return Ok(handle(&presence).to_string().into());
        }
        if let [COORDINATE, json @ ..] = &request.body[..] {
            return self.administration.handle_fleet_request(json).await;
        }
        if let [SECRETS, content @ ..] = &request.body[..] {
            return self.administration.handle_secrets(content).await;
        }
        if let [READ_REPORTS, json @ ..] = &request.body[..] {
            return self.administration.reports.respond(json).await;
        }
        if request.body[..] == [WITNESS] {
            return contact::respond(&self.administration, request.caller.id).await;
        }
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
