//! Authentication, users and roles with the semantics of etcd 3, and the access restrictions on administrative calls.

use std::collections::BTreeSet;
use std::net::IpAddr;

use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::access::{Change, GUEST, NO_PASSWORD, Permissions, Principal, ROOT, Refusal};
use oxetcd_store::Store;
use oxetcd_store::mvcc::{Error, Operation};

use super::{AdminError, Header, TokenUse};
use crate::service::{Service, ServiceError};

/// The access level that a v3 call requires.
#[derive(Clone, Copy)]
pub(crate) enum Restriction {
    /// Anyone, even without a user.
    Anyone,
    /// Any authenticated user, or anyone if access control is off.
    User,
    /// Users with the role `root`, or anyone if access control is off.
    Root,
    /// Users with the role `root`, or only trusted callers if access control is off.
    ///
    /// `is_trusted` is true for a direct request from this host or from the holder of a trusted
    /// certificate.
    Administrator { is_trusted: bool },
}

impl Restriction {
    /// Checks that `caller` meets this restriction. Also fails if the cluster does not serve the v3
    /// API.
    pub(crate) fn check(self, store: &Store, caller: &Principal) -> Result<(), Error> {
        let is_root = |caller| store.rights(caller).map(|rights| rights.is_all());
        let is_admitted = match self {
            Self::Anyone => store.rights(&Principal::Root).map(|_| true)?,
            Self::User => store.rights(caller).map(|_| true)?,
            Self::Root => is_root(caller)?,
            Self::Administrator { is_trusted } => {
                is_root(caller)? && (is_trusted || store.access().enabled)
            }
        };
        if is_admitted {
            Ok(())
        } else {
            Err(Error::PermissionDenied)
        }
    }
}

/// This block's methods for managing users and roles do not check permissions. Callers must check a
/// [`Restriction`] first.
impl Service {
    /// Verifies a user's password, and returns a token that identifies the user in later calls.
    /// Fails if access control is off.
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
        if !is_valid {
            return Err(AdminError::AuthFailed);
        }

        let token = user.and_then(|user| self.tokens.issue(name, user, now()));
        token.ok_or(AdminError::AuthFailed)
    }

    /// Returns the caller that a token identifies. While access control is off, an invalid token counts as anonymous.
    pub(crate) async fn verify_token(
        &self,
        token: &str,
        usage: TokenUse,
    ) -> Result<Principal, AdminError> {
        let verify = || {
            let rules = self.rules();
            let own = self.tokens.verify((token, usage), &rules, now());
            match (own, &self.jwt_key) {
                (Some(caller), _) => Ok(caller),
                (None, _) if !rules.enabled => Ok(Principal::Anonymous),
                (None, Some(key)) => super::jwt::verify_jwt(key, token, &rules, now()),
                (None, None) => Err(Error::InvalidToken.into()),
            }
        };
        if let Ok(caller) = verify() {
            return Ok(caller);
        }

        // Catch up with the leader and retry. Another member may have issued the token after a
        // password change that this member has not applied yet.
        self.barrier().await?;
        verify()
    }

    /// Enables or disables access control. Succeeds if it is already in the requested state.
    pub(crate) async fn switch_access_control(&self, is_on: bool) -> Result<Header, AdminError> {
        self.change(if is_on {
            Change::Enable
        } else {
            Change::Disable
        })
        .await
    }

    /// Creates a user. If `password` is empty, the user can authenticate only with a certificate.
    pub(crate) async fn add_user(
        &self,
        name: String,
        password: String,
    ) -> Result<Header, AdminError> {
        if name.is_empty() {
            return Err(Error::UserEmpty.into());
        }

        let password = self.hash_password(password).await?;
        self.change(Change::CreateUser {
            name,
            password,
            roles: BTreeSet::new(),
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
        self.change(Change::UpdateUser {
            name,
            password,
            grant: BTreeSet::new(),
            revoke: BTreeSet::new(),
        })
        .await
    }

    /// Removes a user, which also invalidates the user's tokens.
    pub(crate) async fn remove_user(&self, name: String) -> Result<Header, AdminError> {
        self.change(Change::RemoveUser(name)).await
    }

    pub(crate) async fn grant_role(
        &self,
        name: String,
        role: String,
    ) -> Result<Header, AdminError> {
        let rules = self.rules();
        if rules.users.contains_key(&name) && rules.role(&role).is_none() {
            return Err(Error::RoleNotFound.into());
        }

        self.change(Change::UpdateUser {
            name,
            password: None,
            grant: [role].into(),
            revoke: BTreeSet::new(),
        })
        .await
    }

    /// Revokes a role from a user. The user `root` cannot lose the role `root`.
    pub(crate) async fn revoke_role(
        &self,
        name: String,
        role: String,
    ) -> Result<Header, AdminError> {
        if name == ROOT && role == ROOT {
            return Err(AdminError::InvalidAuthManagement);
        }

        self.change(Change::UpdateUser {
            name,
            password: None,
            grant: BTreeSet::new(),
            revoke: [role].into(),
        })
        .await
    }

    /// Creates a role. Accepts the name `root` although that role is built in, because setup
    /// scripts written for etcd create it.
    pub(crate) async fn add_role(&self, name: String) -> Result<Header, AdminError> {
        match name.as_str() {
            "" => Err(AdminError::RoleEmpty),
            // Report success although oxetcd has already created `guest` for the v2 API. Clients
            // written for etcd 3 expect to be able to create a role of that name.
            GUEST if self.has_implicit_guest() => Ok(self.header()),
            _ => {
                let permissions = Permissions::default();
                self.change(Change::CreateRole { name, permissions }).await
            }
        }
    }

    /// Returns whether the role `guest` exists only for the v2 API, without any v3 permissions.
    /// oxetcd creates this role automatically.
    fn has_implicit_guest(&self) -> bool {
        let applied = self.applied();
        let store = &applied.store;
        store.access().roles.contains_key(GUEST) && !store.grants().0.contains_key(GUEST)
    }

    /// Returns the sorted names of the roles. Omits `guest` while it has no permission and no user, because oxetcd creates
    /// that role by itself, and a client of etcd 3 expects only its own.
    pub(crate) fn list_roles(&self) -> Vec<String> {
        let rules = self.rules();
        let is_guest_unused = self.has_implicit_guest()
            && rules.roles.get(GUEST) == Some(&Permissions::default())
            && !rules.users.values().any(|user| user.roles.contains(GUEST));

        let mut names: Vec<String> = rules.roles.keys().cloned().collect();
        names.retain(|name| name != GUEST || !is_guest_unused);
        names
    }

    /// Revokes a role from its users and then removes it. This order lets a call that failed halfway be retried.
    pub(crate) async fn remove_role(&self, role: String) -> Result<Header, AdminError> {
        let rules = self.rules();
        if role == ROOT && rules.enabled {
            return Err(AdminError::InvalidAuthManagement);
        }

        self.check_role_is_unused(&role)
            .map_err(|refusal| AdminError::Refused(refusal.to_string()))?;

        if rules.roles.contains_key(&role) {
            // Revoke the role from each user who has it. The exception is the user `root`, which
            // can never lose the role `root`.
            let holders = rules.users.iter().filter(|(name, user)| {
                user.roles.contains(&role) && (role != ROOT || *name != ROOT)
            });
            for (name, _) in holders {
                match self.revoke_role(name.clone(), role.clone()).await {
                    Ok(_) | Err(AdminError::RoleNotGranted | AdminError::UserNotFound) => {}
                    Err(error) => return Err(error),
                }
            }
        }

        self.change(Change::RemoveRole(role)).await
    }

    /// Sets a role's permission for a key range. `None` removes the permission.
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
            // Validate `${host}` placeholders only if the role does not have this key range yet. An
            // operator must always be able to reduce an existing permission, for example from
            // read-write to read.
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

    /// Commits an access control change. Repeating a change that is already in effect is not an
    /// error, as in etcd 3.
    async fn change(&self, change: Change) -> Result<Header, AdminError> {
        let mut result = self.change_access(change.clone()).await;
        if matches!(result, Err(ServiceError::Store(_))) {
            // A concurrent change of the access rules made the store reject this one, with a
            // plain-text error. Retry, so that validation against the new rules produces the typed
            // error that the client needs, such as "user exists".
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
            | Refusal::RoleInUse { .. }
            | Refusal::Unchanged(_) => AdminError::Refused(refusal.to_string()),
        })
    }
}

/// Returns the Unix time in seconds.
fn now() -> u64 {
    oxetcd_replication::consensus::wall_clock().as_nanos() / 1_000_000_000
}
