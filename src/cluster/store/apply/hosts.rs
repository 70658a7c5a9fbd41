//! Applies the commands that change enrolled hosts. Also sets up the initial access rules of a
//! cluster with managed TLS.

use std::collections::BTreeMap;
use std::sync::Arc;

use oxetcd_base::access::hosts::{HostChange, HostRefusal};
use oxetcd_base::access::{Change, GUEST, NO_PASSWORD, Permissions, ROOT};

use crate::migrate::{Feature, Rule};
use crate::{Action, Code, Error, Event, Store};

impl Store {
    /// Applies a change of the enrolled hosts, without advancing the store index. The returned
    /// event serves only as the caller's response, and watches do not see it.
    pub(super) fn apply_host_change(&mut self, change: &HostChange) -> Result<Event, Error> {
        self.change_hosts(change).map_err(|refusal| Error {
            code: Code::TestFailed,
            cause: refusal.to_string(),
            index: self.index,
        })?;
        Ok(self.no_change_response(Action::Update))
    }

    /// Applies a change to the enrolled hosts, such as an enrolment or a revocation. On an error,
    /// nothing is changed.
    pub fn change_hosts(&mut self, change: &HostChange) -> Result<(), HostRefusal> {
        let withdrawals = self.hosts.withdrawals;
        match change {
            _ if !self.accepts(Feature::HostChanges) => return Err(HostRefusal::NotManaged),
            _ if !self.accepts(Feature::EnrolmentTerms) && change.has_terms() => {
                return Err(HostRefusal::OldVersion);
            }
            HostChange::RecordCas(_) | HostChange::ReplaceCas { .. }
                if !self.accepts(Feature::CaRecords) =>
            {
                return Err(HostRefusal::OldVersion);
            }
            HostChange::Secure(_) if self.is_secured() => {}
            HostChange::Secure(roles) => self.secure(roles),
            _ if !self.hosts.is_managed => return Err(HostRefusal::NotManaged),
            HostChange::Enrol { name, .. }
            | HostChange::Revoke(name)
            | HostChange::Forget(name)
                if self.hosts.get(name).is_none()
                    && self.members().any(|member| member.name == *name) =>
            {
                return Err(HostRefusal::Member(name.clone()));
            }
            HostChange::Enrol {
                name,
                enrolment,
                replaces,
                terms,
            } => {
                let role = &enrolment.identity.role;
                if role != ROOT && !self.access.roles.contains_key(role) {
                    return Err(HostRefusal::UnknownRole(role.clone()));
                }

                self.hosts
                    .enrol(name, enrolment, *replaces, terms.as_ref())?;
                if self.follows(Rule::TokensAreRecorded) {
                    let validity = terms.as_ref().and_then(|terms| terms.token);
                    self.hosts.record_token(enrolment, validity);
                }
            }
            HostChange::Confirm(key, cas) => self.hosts.confirm(*key, cas)?,
            HostChange::Revoke(name) => self.hosts.revoke(name)?,
            HostChange::Forget(name) => {
                let is_final = self.follows(Rule::RevocationIsFinal);
                self.hosts.forget(name, is_final)?;
            }
            HostChange::RevokeToken(id) => self.hosts.revoke_token(*id)?,
            HostChange::RecordToken(key, id, token) => {
                self.hosts.record_later_token(*key, *id, token)?;
            }
            HostChange::RecordCas(cas) => self.hosts.cas.record(cas),
            HostChange::ReplaceCas { current, dropped } => {
                self.hosts.replace_cas(*current, dropped)?;
            }
            HostChange::RecordUse(uses) => self.hosts.record_use(uses),
            HostChange::RecordCertificate(key, public_key, cas) => {
                self.hosts.record_certificate(*key, *public_key, cas)?;
            }
        }

        if self.hosts.withdrawals != withdrawals {
            self.update_access_hash();
        }
        Ok(())
    }

    /// Returns whether access control is enabled and the cluster has been set up for managed TLS by
    /// [`HostChange::Secure`].
    pub fn is_secured(&self) -> bool {
        self.hosts.is_managed && self.access.enabled
    }

    /// Enables access control for managed TLS ([`HostChange::Secure`]). Creates the root user and
    /// each of `roles`, unless they already exist.
    fn secure(&mut self, roles: &BTreeMap<String, Permissions>) {
        let root = Change::CreateUser {
            name: ROOT.to_owned(),
            password: NO_PASSWORD.to_owned(),
            roles: [].into(),
        };
        let rules = Arc::make_mut(&mut self.access);
        let _ = rules.apply(&root);

        // Overwrite the guest role even if it exists, so that anonymous callers keep only the v2
        // permissions that `roles` gives them.
        let guest = roles.get(GUEST).cloned().unwrap_or_default();
        rules.roles.insert(GUEST.to_owned(), guest);
        rules.enabled = true;

        for (name, permissions) in roles {
            let role = Change::CreateRole {
                name: name.clone(),
                permissions: permissions.clone(),
            };
            if self.check_access_change(&role).is_ok()
                && Arc::make_mut(&mut self.access).apply(&role).is_ok()
            {
                self.grant_as_ranges(name, permissions);
            }
        }

        self.hosts.is_managed = true;
        self.update_access_hash();
    }

    /// Grants a role the v3 key ranges that correspond to the v2 patterns in `paths`.
    fn grant_as_ranges(&mut self, role: &str, paths: &Permissions) {
        let ranges = (self.v3.grants).follow_paths(role, paths, &Permissions::default());
        // Ignore the error for too many ranges. It cannot occur, because the roles file has stricter limits.
        let _ = self.set_permissions(role, ranges);
    }
}
