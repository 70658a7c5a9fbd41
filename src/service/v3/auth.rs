//! Users, roles and the switch of access control, with the semantics of etcd 3, and who may make the other calls.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{AdminError, Header, TokenUse};
use crate::access::{Change, GUEST, NO_PASSWORD, Permissions, Principal, ROOT, Refusal};
use crate::cluster::ClusterVersion;
use crate::service::{Service, ServiceError};
use crate::store::Store;
use crate::store::mvcc::{Error, KeyRange, Operation, Permission};

/// The callers that a call is restricted to.
#[derive(Clone, Copy)]
pub(crate) enum Restriction {
    /// All callers, also without a login.
    Anyone,
    /// With access control, any user.
    User,
    /// With access control, the role `root`.
    Root,
    /// With access control, the role `root`; without it, callers that are trusted for their host or certificate.
    Administrator { is_trusted: bool },
}

impl Restriction {
    /// Fails unless `caller` is admitted and the cluster serves the v3 API.
    pub(crate) fn check(self, store: &Store, caller: &Principal) -> Result<(), Error> {
        let caller = if matches!(self, Self::Anyone) {
            &Principal::Root
        } else {
            caller
        };
        let is_root = store.rights(caller)?.is_all();
        let is_admitted = match self {
            Self::Anyone | Self::User => true,
            Self::Root => is_root,
            Self::Administrator { is_trusted } => is_root && (is_trusted || store.access().enabled),
        };
        is_admitted.then_some(()).ok_or(Error::PermissionDenied)
    }
}

/// Except for the first two, the operations do not authorize their caller: see [`Restriction`].
impl Service {
    /// Verifies a password, and returns a token.
    pub(crate) async fn authenticate(
        &self,
        name: &str,
        password: String,
        address: Option<IpAddr>,
    ) -> Result<String, AdminError> {
        self.barrier().await?;
        self.applied().store.rights(&Principal::Root)?;
        let rules = self.rules();
        if !rules.enabled {
            return Err(AdminError::AuthNotEnabled);
        }
        let user = rules
            .users
            .get(name)
            .filter(|user| user.password != NO_PASSWORD);
        let is_valid = self.passwords.verify(name, user, password, address).await?;
        let token = user
            .filter(|_| is_valid)
            .and_then(|user| self.tokens.issue(name, user, now()));
        token.ok_or(AdminError::AuthFailed)
    }

    /// Returns the caller of a token. An invalid one is ignored while access control is off.
    pub(crate) async fn verify_token(
        &self,
        token: &str,
        usage: TokenUse,
    ) -> Result<Principal, AdminError> {
        let verify = || {
            let rules = self.rules();
            let caller = self.tokens.verify((token, usage), &rules, now());
            caller.or((!rules.enabled).then_some(Principal::Anonymous))
        };
        if let Some(caller) = verify() {
            return Ok(caller);
        }
        // Another member may have issued it for a password that is not applied here yet.
        self.barrier().await?;
        Ok(verify().ok_or(Error::InvalidToken)?)
    }

    /// Returns whether all members accept a caller from [`Principal::of_certificate`].
    pub(crate) fn admits_certified_names(&self) -> bool {
        self.applied().store.version() >= ClusterVersion::V4
    }

    /// Enables or disables access control, unless it already is.
    pub(crate) async fn switch_access_control(&self, is_on: bool) -> Result<Header, AdminError> {
        self.change(if is_on {
            Change::Enable
        } else {
            Change::Disable
        })
        .await
    }

    /// Creates a user. With an empty password it can only be authenticated by a certificate.
    pub(crate) async fn add_user(
        &self,
        name: String,
        password: String,
    ) -> Result<Header, AdminError> {
        if name.is_empty() {
            return Err(Error::UserEmpty.into());
        }
        let (password, roles) = (self.hash_password(password).await?, BTreeSet::new());
        self.change(Change::CreateUser {
            name,
            password,
            roles,
        })
        .await
    }

    /// Replaces a password, or removes it if the new one is empty.
    pub(crate) async fn change_password(
        &self,
        name: String,
        password: String,
    ) -> Result<Header, AdminError> {
        let password = Some(self.hash_password(password).await?);
        let (grant, revoke) = Default::default();
        self.change(Change::UpdateUser {
            name,
            password,
            grant,
            revoke,
        })
        .await
    }

    /// Removes a user.
    pub(crate) async fn remove_user(&self, name: String) -> Result<Header, AdminError> {
        self.change(Change::RemoveUser(name)).await
    }

    /// Gives a user a role, which has to exist.
    pub(crate) async fn grant_role(
        &self,
        name: String,
        role: String,
    ) -> Result<Header, AdminError> {
        let rules = self.rules();
        if rules.users.contains_key(&name) && rules.role(&role).is_none() {
            return Err(Error::RoleNotFound.into());
        }
        let (grant, revoke) = ([role].into(), BTreeSet::new());
        self.change(Change::UpdateUser {
            name,
            password: None,
            grant,
            revoke,
        })
        .await
    }

    /// Takes a role from a user.
    pub(crate) async fn revoke_role(
        &self,
        name: String,
        role: String,
    ) -> Result<Header, AdminError> {
        if name == ROOT && role == ROOT {
            return Err(AdminError::InvalidAuthManagement);
        }
        let (grant, revoke) = (BTreeSet::new(), [role].into());
        self.change(Change::UpdateUser {
            name,
            password: None,
            grant,
            revoke,
        })
        .await
    }

    /// Creates a role. Setup scripts for etcd create `root`, which has all rights either way.
    pub(crate) async fn add_role(&self, name: String) -> Result<Header, AdminError> {
        match name.as_str() {
            "" => Err(AdminError::RoleEmpty),
            ROOT if !self.records_root_role() => Ok(self.header()),
            GUEST if self.has_implicit_guest() => Ok(self.header()),
            _ => {
                let permissions = Permissions::default();
                self.change(Change::CreateRole { name, permissions }).await
            }
        }
    }

    /// Returns whether `guest` exists only for the v2 API. Enabling access control creates it, which etcd 3 does not.
    fn has_implicit_guest(&self) -> bool {
        let applied = self.applied();
        let (rules, ranges) = (applied.store.access(), applied.store.grants());
        !ranges.0.contains_key(GUEST)
            && (rules.roles.get(GUEST))
                .is_some_and(|paths| rules.enabled || *paths == Permissions::all())
    }

    /// Returns the names of the roles, in order.
    pub(crate) fn list_roles(&self) -> Vec<String> {
        let mut roles: BTreeSet<String> = self.rules().roles.keys().cloned().collect();
        if !self.records_root_role() {
            roles.insert(ROOT.to_owned());
        }
        roles.into_iter().collect()
    }

    /// Returns whether the role `root` is added and removed like others, and not always listed.
    fn records_root_role(&self) -> bool {
        self.applied().store.version() >= ClusterVersion::V4
    }

    /// Takes a role from its users and then removes it, so that a call that failed halfway can be repeated.
    pub(crate) async fn remove_role(&self, role: String) -> Result<Header, AdminError> {
        let rules = self.rules();
        if role == ROOT && rules.enabled {
            return Err(AdminError::InvalidAuthManagement);
        }
        // The user `root` never loses that role.
        let holders = rules
            .users
            .iter()
            .filter(|(name, user)| user.roles.contains(&role) && (role != ROOT || *name != ROOT));
        for (name, _) in holders.filter(|_| rules.roles.contains_key(&role)) {
            match self.revoke_role(name.clone(), role.clone()).await {
                Ok(_) | Err(AdminError::RoleNotGranted | AdminError::UserNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        self.change(Change::RemoveRole(role)).await
    }

    /// Sets the permission of a role for a range, or removes it.
    pub(crate) async fn set_permission(
        &self,
        role: String,
        range: KeyRange,
        permission: Option<Permission>,
    ) -> Result<Header, AdminError> {
        if permission.is_some() && (range.key.is_empty() || range.is_empty()) {
            return Err(AdminError::InvalidAuthManagement);
        }
        if permission.is_some() {
            let store = &self.applied().store;
            // A grant is also the way to take one right from a range.
            let is_new = store.grants().of_role(&role).all(|(old, _)| *old != range);
            if is_new && store.hosts().is_managed {
                (store.check_range(&range)).map_err(|why| AdminError::Refused(why.to_string()))?;
            }
        }
        let operation = Operation::SetPermission {
            role,
            range,
            permission,
        };
        Ok(self.submit(&Principal::Root, &operation).await?.1)
    }

    async fn hash_password(&self, password: String) -> Result<String, AdminError> {
        if password.is_empty() {
            return Ok(NO_PASSWORD.to_owned());
        }
        Ok(self.passwords.hash(password).await?)
    }

    /// Commits a change. One that is in effect already succeeds, as in etcd 3.
    async fn change(&self, change: Change) -> Result<Header, AdminError> {
        let mut result = self.change_access(change.clone()).await;
        if matches!(result, Err(ServiceError::Store(_))) {
            // Another change came first. It is applied here now, so the trial finds the typed refusal.
            result = self.change_access(change).await;
        }
        let refusal = match result {
            Ok(_) => return Ok(self.header()),
            Err(ServiceError::Access(refusal)) => refusal,
            Err(ServiceError::Unavailable(refused)) => return Err(refused.into()),
            Err(ServiceError::Denied) => return Err(Error::PermissionDenied.into()),
            Err(ServiceError::Store(error) | ServiceError::Duplicate(error)) => {
                return Err(AdminError::Refused(error.cause));
            }
        };
        Err(match refusal {
            Refusal::AlreadyEnabled | Refusal::AlreadyDisabled | Refusal::Granted(_) => {
                return Ok(self.header());
            }
            Refusal::UnknownUser(_) => AdminError::UserNotFound,
            Refusal::UnknownRole(_) => Error::RoleNotFound.into(),
            Refusal::UserExists(_) => AdminError::UserExists,
            Refusal::RoleExists(_) => AdminError::RoleExists,
            Refusal::NotGranted(_) => AdminError::RoleNotGranted,
            Refusal::RootRole | Refusal::RootUser => AdminError::InvalidAuthManagement,
            Refusal::NoRootUser => AdminError::NoRootUser,
            Refusal::Invalid(_)
            | Refusal::NoPassword(_)
            | Refusal::InvalidName(_)
            | Refusal::EmptyPattern
            | Refusal::TooMany
            | Refusal::Unchanged(_) => AdminError::Refused(refusal.to_string()),
        })
    }
}

/// Returns the seconds since 1970.
fn now() -> u64 {
    crate::consensus::wall_clock().as_nanos() / 1_000_000_000
}
