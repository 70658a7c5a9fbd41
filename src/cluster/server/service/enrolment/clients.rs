//! Issues and renews certificates for clients, such as CI or a laptop, under managed TLS. An
//! administrator must enrol each client.

use tokio_rustls::rustls::pki_types::CertificateDer;

use oxetcd_base::access::hosts::{Enrolment, HostChange, HostIdentity, HostRefusal, KeyId, Terms};
use oxetcd_base::cluster::join_token::P256Key;
use oxetcd_fleet::report::view::EXPIRY_PROBLEM;
use oxetcd_lifecycle::membership::enrolment::Issued;
use oxetcd_system::net::managed::read_public_key;

use super::hosts::HostError;
use crate::service::v3::list_client_urls;
use crate::service::{Service, unix_time};

/// The longest TTL that a client certificate can be given, in seconds (100 years).
const TTL_MAX: u64 = 36_525 * 24 * 3600;

impl Service {
    /// Enrols a client or renews its certificate, using the current CAs. `ttl` is in seconds, and 0
    /// means no expiry.
    ///
    /// On renewal, pass `None` for `public_key` or `ttl` to keep the existing key or expiry.
    pub(crate) async fn add_client(
        &self,
        name: &str,
        role: String,
        public_key: Option<P256Key>,
        ttl: Option<u64>,
    ) -> Result<Issued, HostError> {
        let reports = &self.registrar()?.administration.reports;
        self.check_name_is_free(reports, name).await?;

        let tls = &self.registrar()?.tls;
        if tls.cas().is_empty() {
            return Err(HostRefusal::DroppedSecret.into());
        }
        let hosts = self.hosts();
        let time = unix_time();

        let key = public_key.as_ref().map(KeyId::from);
        let key = key.or_else(|| Some(hosts.get(name)?.enrolment.identity.key));
        let key = key.ok_or_else(|| HostRefusal::UnknownHost(name.to_owned()))?;

        let old = hosts
            .get(name)
            .filter(|old| old.enrolment.identity.key == key && !old.is_revoked);
        let expiry = match ttl {
            None if old.is_some_and(|old| old.is_expired(time)) => {
                return Err(HostError::Expired(name.to_owned()));
            }
            None => old.and_then(|old| old.details.expiry),
            Some(0) => None,
            Some(ttl @ ..=TTL_MAX) => Some(time + ttl),
            Some(_) => return Err(HostError::LongLifetime),
        };

        let public_key = public_key.or_else(|| old?.details.public_key);
        let change = HostChange::Enrol {
            name: name.to_owned(),
            enrolment: Enrolment {
                identity: HostIdentity { key, role },
                token: None,
                cas: tls.cas().iter().map(P256Key::id).collect(),
            },
            replaces: None,
            terms: Some(Terms {
                time,
                expiry,
                public_key,
                token: None,
            }),
        };
        self.change_hosts(&change).await?;

        let store = self.applied().store.clone();
        let mut members = Vec::from_iter(store.members());
        members.sort_by_key(|member| member.name.clone());

        Ok(Issued {
            certificate: public_key
                .map(|key| tls.issue(name, &key, expiry))
                .transpose()?,
            ca: tls.export_cas()?,
            endpoints: members
                .iter()
                .map(|member| member.client_url.clone())
                .collect(),
            v3_endpoints: members
                .iter()
                .flat_map(|member| list_client_urls(&store, member.id, None))
                .collect(),
        })
    }

    /// Counts the enrolled clients whose certificates have expired, or are about to.
    pub(crate) fn count_expiring_clients(&self) -> usize {
        // Without managed TLS, enrolments are not in use.
        if self.registrar.is_none() {
            return 0;
        }

        let (hosts, soon) = (self.hosts(), unix_time() + EXPIRY_PROBLEM.unsigned_abs());
        let expiring = hosts
            .iter()
            .filter(|(_, host)| !host.is_revoked && host.is_expired(soon));
        expiring.count()
    }

    /// Returns the certificates of this member's CAs, as PEM.
    pub(crate) fn export_cas(&self) -> Result<String, HostError> {
        Ok(self.registrar()?.tls.export_cas()?)
    }

    /// Records a client's public key and the CAs that the client has received, based on the
    /// certificate that it presents. Does nothing for a worker.
    pub(crate) async fn record_certificate(
        &self,
        key: KeyId,
        certificate: &CertificateDer<'_>,
    ) -> Result<(), HostError> {
        let hosts = self.hosts();
        let (_, host) = hosts.find_record(key)?;
        let is_worker = host.enrolment.token.is_some();
        if is_worker {
            return Ok(());
        }
        let Some(public_key) = read_public_key(certificate) else {
            return Ok(());
        };

        // Record which CAs the client has received, in case a restore from backup lost that
        // information.
        let endorsers = self.registrar()?.tls.find_endorsers(certificate, key);
        if !endorsers.is_subset(&host.enrolment.cas) {
            self.admit_update(Some(key))?;
            self.change_hosts(&HostChange::Confirm(key, &endorsers | &host.enrolment.cas))
                .await?;
        }

        // Save the client's public key, which is needed to renew its certificate. Also record which
        // CAs the client has received: connecting with a renewed certificate shows that it has the
        // CAs that the renewal added.
        let is_recorded =
            host.details.public_key.is_some() && endorsers.is_disjoint(&host.details.undelivered);
        if !is_recorded {
            self.admit_update(Some(key))?;
            self.change_hosts(&HostChange::RecordCertificate(key, public_key, endorsers))
                .await?;
        }
        Ok(())
    }
}
