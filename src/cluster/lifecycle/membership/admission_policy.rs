//! The proofs that a member accepts from joining hosts. Names, addresses and free slots are checked by
//! [`admit`](oxetcd_base::cluster::admit).

use oxetcd_base::cluster::secret::{Proof, Prover, Secret, Transcript};
use oxetcd_base::cluster::{Address, Member, Refusal, RefusalKind, peer_address};
use oxetcd_replication::transport::Request;
use oxetcd_system::net::exposure::is_public;
use oxetcd_system::net::is_for_name;

use super::secrets::Secrets;

/// The proofs accepted from a joining host.
#[derive(Clone, Default)]
pub struct AdmissionPolicy {
    /// One of these secrets.
    pub secrets: Secrets,
    /// The secret of the discovery token by which this member came to its cluster; none if it was revoked.
    pub token: Option<Secret>,
    /// A certificate of the peer CA for one of these names.
    pub allowed_names: Vec<String>,
    /// Nothing: any host on a private network may join.
    pub is_open: bool,
    /// Whether `is_open` also admits hosts with a public address, because the peer port is meant for them.
    pub is_open_to_public: bool,
}

/// The state that decides whether a joiner on loopback needs a proof.
pub(super) struct Conditions<'a> {
    /// The peer URL of this member.
    pub(super) own_url: &'a str,
    /// Whether access control is on: then not every user of the machine may do everything.
    pub(super) has_access_control: bool,
    /// Whether the cluster was formed from etcd 3's options or data: then neither loopback nor a certificate is a proof.
    pub(super) is_etcd3: bool,
}

impl AdmissionPolicy {
    /// Returns whether a secret, a token or certificate names are configured as proofs.
    pub(super) fn has_proofs(&self) -> bool {
        !self.secrets.current().is_empty() || self.token.is_some() || !self.allowed_names.is_empty()
    }

    /// Checks that a permit is enough for the host that sent `request`, in a cluster formed from etcd 3's options or data.
    ///
    /// # Errors
    ///
    /// A refusal of the kind [`RefusalKind::Unproved`]: the cluster has a secret, or the certificate has no allowed name.
    pub(super) fn accept_permit(&self, request: &Request) -> Result<(), Refusal> {
        if !self.secrets.current().is_empty() {
            Err(Refusal::Unproved { has_secret: false })
        } else if self.allowed_names.is_empty() || self.has_allowed_name(request) {
            Ok(())
        } else {
            Err(Refusal::Reported {
                kind: RefusalKind::Unproved,
                message:
                    "the peer certificate of this host has none of the names that the members allow"
                        .to_owned(),
            })
        }
    }

    fn has_allowed_name(&self, request: &Request) -> bool {
        request.certificate.as_ref().is_some_and(|certificate| {
            let mut names = self.allowed_names.iter();
            names.any(|name| is_for_name(certificate, name))
        })
    }

    /// Checks the proofs of the host that asks to join as `member`. Returns the secret that both have, if a secret is the
    /// proof.
    ///
    /// Without a secret in a file and without access control, a cluster whose members are all on one host is open to
    /// that host. A host that shows secrets, but none of this cluster, is refused in any case: it joins only members that
    /// have its secret too, so it would leave again and remain on record.
    ///
    /// # Errors
    ///
    /// [`Refusal::Unproved`] and [`Refusal::OtherSecret`].
    pub(super) fn check(
        &self,
        request: &Request,
        member: &Member,
        proofs: &[Proof],
        transcript: &Transcript<'_>,
        conditions: &Conditions<'_>,
    ) -> Result<Option<Secret>, Refusal> {
        let secrets = self.secrets.current();
        let has_file = !secrets.is_empty();
        let mut accepted = secrets.into_iter().chain(self.token.clone());
        let is_shown = |secret: &Secret| {
            let mut proofs = proofs.iter();
            proofs.any(|proof| secret.verifies(proof, Prover::Joiner, transcript))
        };
        if let Some(shared) = accepted.find(is_shown) {
            return Ok(Some(shared));
        }
        let urls = [conditions.own_url, &member.peer_url, &member.client_url];
        let is_same_host = request.is_loopback && urls.into_iter().all(is_loopback);
        let needs_proof = has_file || conditions.has_access_control;
        let is_trusted = self.has_allowed_name(request) || is_same_host && !needs_proof;
        let is_open = self.is_open && (self.is_open_to_public || !is_public(request.source));
        let may_join = is_open || is_trusted && !conditions.is_etcd3;
        match (may_join, proofs.is_empty()) {
            (true, true) => Ok(None),
            (true, false) => Err(Refusal::OtherSecret),
            (false, is_empty) => Err(Refusal::Unproved {
                has_secret: !is_empty,
            }),
        }
    }
}

pub(crate) fn is_loopback(url: &str) -> bool {
    peer_address(url).is_ok_and(|address: Address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use oxetcd_base::cluster::{ClusterId, MemberId, MemberKey};
    use oxetcd_replication::transport::{Identity, Purpose};

    use super::*;

    /// Returns whether a host without a proof, or with one by `shown`, is admitted.
    fn admits(
        policy: &AdmissionPolicy,
        peer_url: &str,
        has_access_control: bool,
        shown: Option<&Secret>,
    ) -> bool {
        let [own, joiner] = [1, 2].map(|number| {
            let key = MemberKey::from_seed([number; 32]).expect("a key");
            let id = MemberId::new(number.into()).expect("not zero");
            (id, key.public())
        });
        let member = Member {
            id: joiner.0,
            key: joiner.1,
            name: "m2".to_owned(),
            client_url: "http://127.0.0.1:4002".to_owned(),
            peer_url: peer_url.to_owned(),
        };
        let request = Request {
            purpose: Purpose::Join,
            caller: Identity {
                cluster: None,
                id: member.id,
                key: member.key,
                name: member.name.clone(),
                peer_url: member.peer_url.clone(),
            },
            binding: [7; 32],
            source: [127, 0, 0, 1].into(),
            is_loopback: true,
            certificate: None,
            body: Bytes::new(),
        };
        let transcript = Transcript {
            binding: &request.binding,
            cluster: ClusterId::new(7).expect("not zero"),
            joiner,
            member: own,
        };
        let proofs: Vec<Proof> = shown
            .map(|secret| secret.prove(Prover::Joiner, &transcript))
            .into_iter()
            .collect();
        let conditions = Conditions {
            own_url: "http://127.0.0.1:7001",
            has_access_control,
            is_etcd3: false,
        };
        let checked = policy.check(&request, &member, &proofs, &transcript, &conditions);
        checked.is_ok()
    }

    #[test]
    fn one_host_needs_no_proof_until_access_control_is_on() {
        let (policy, here) = (AdmissionPolicy::default(), "http://127.0.0.1:7002");
        assert!(admits(&policy, here, false, None));
        assert!(!admits(&policy, here, true, None));
        assert!(!admits(&policy, "http://10.0.0.2:7001", false, None));
        let open = AdmissionPolicy {
            is_open: true,
            ..policy
        };
        assert!(admits(&open, here, true, None));
        let secret = Secret::new([5; 32]);
        assert!(!admits(&open, here, true, Some(&secret)));
        assert!(!admits(
            &AdmissionPolicy::default(),
            here,
            false,
            Some(&secret)
        ));
        let token = AdmissionPolicy {
            token: Some(secret.clone()),
            ..AdmissionPolicy::default()
        };
        assert!(admits(&token, here, true, Some(&secret)));
        assert!(!admits(&token, here, true, Some(&Secret::new([6; 32]))));
    }
}
