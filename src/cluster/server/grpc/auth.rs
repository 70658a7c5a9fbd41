//! The service Auth, and the authorization of administrative calls.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use tonic::{Code, Status};
use tracing::warn;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_base::proto::*;
use oxetcd_store::mvcc;
use oxetcd_system::host::log_limit::{LogLimit, network};

use super::Call;
use crate::service::v3::{AdminError, Header, Restriction, to_auth_revision};

impl From<AdminError> for Status {
    fn from(error: AdminError) -> Self {
        let code = match error {
            AdminError::V3(error) => return error.into(),
            AdminError::AuthFailed
            | AdminError::OldRevision
            | AdminError::InvalidAuthManagement
            | AdminError::RoleEmpty
            | AdminError::Refused(_) => Code::InvalidArgument,
            AdminError::AuthNotEnabled
            | AdminError::NoRootUser
            | AdminError::UserExists
            | AdminError::UserNotFound
            | AdminError::RoleExists
            | AdminError::RoleNotGranted
            | AdminError::BadTransferee => Code::FailedPrecondition,
        };
        Self::new(code, error.to_string())
    }
}

impl Call {
    /// Authorizes the call by the rules that this member has applied, which needs no quorum.
    pub(super) async fn admit(&self, restriction: Restriction) -> Result<Header, Status> {
        let checked = self
            .service
            .check(|store| restriction.check(store, &self.caller));
        Ok(checked.await?.1)
    }

    /// Authorizes the call after a barrier, so that the rules and what the call reads are current.
    pub(super) async fn admit_current(&self, restriction: Restriction) -> Result<Header, Status> {
        self.service.barrier().await?;
        restriction.check(&self.service.applied().store, &self.caller)?;
        Ok(self.service.header())
    }

    /// Authorizes a call that changes the cluster or reads its users.
    pub(super) async fn admit_administrator(&self) -> Result<Header, Status> {
        self.service.barrier().await?;
        self.check_administrator()?;
        Ok(self.service.header())
    }

    /// Authorizes an administrator by the applied rules. The remedy is only logged, since clients compare the error's text.
    pub(super) fn check_administrator(&self) -> Result<(), mvcc::Error> {
        static LOG_LIMIT: LogLimit<Option<IpAddr>> = LogLimit::new();
        let restriction = Restriction::Administrator {
            is_trusted: self.may_administer,
        };
        let checked = restriction.check(&self.service.applied().store, &self.caller);
        let client = self.address.map(|address| address.ip().to_canonical());
        if matches!(checked, Err(mvcc::Error::PermissionDenied))
            && let Some(suppressed) = LOG_LIMIT.allow(client.map(network), Instant::now())
        {
            let remedy = if self.service.has_access_control() {
                "use a user with the role root"
            } else {
                "call a member without a worker or proxy between, from its host or, with etcd 3's options, with a certificate of \
                 trusted-ca-file; or enable access control and use the credentials of root"
            };
            let client = client.map_or_else(|| "this host".to_owned(), |client| client.to_string());
            warn!(client, remedy, suppressed, "v3 administration refused");
        }
        checked
    }

    /// Authorizes an administrator, or a user whose name and roles pass a test.
    async fn admit_user_if(
        &self,
        is_own: impl Fn(&str, &BTreeSet<String>) -> bool,
    ) -> Result<Header, Status> {
        let header = self.admit_current(Restriction::User).await?;
        let rules = self.service.rules();
        match &self.caller {
            Principal::User { name, .. }
                if rules
                    .users
                    .get(name)
                    .is_some_and(|user| is_own(name, &user.roles)) =>
            {
                Ok(header)
            }
            Principal::User { .. }
            | Principal::Anonymous
            | Principal::Root
            | Principal::Host(_) => self.admit_administrator().await,
        }
    }

    /// Authorizes an administrator, and then makes a change.
    async fn administer(
        &self,
        change: impl Future<Output = Result<Header, AdminError>>,
    ) -> Result<Option<ResponseHeader>, Status> {
        self.admit_administrator().await?;
        Ok(self.respond(change.await?))
    }
}

pub(super) async fn enable(
    call: &Call,
    _: AuthEnableRequest,
) -> Result<AuthEnableResponse, Status> {
    let header = call
        .administer(call.service.switch_access_control(true))
        .await?;
    Ok(AuthEnableResponse { header })
}

pub(super) async fn disable(
    call: &Call,
    _: AuthDisableRequest,
) -> Result<AuthDisableResponse, Status> {
    let header = call
        .administer(call.service.switch_access_control(false))
        .await?;
    Ok(AuthDisableResponse { header })
}

/// Needs no user, because a program that signs JWTs must learn the revision before it has one.
pub(super) async fn status(
    call: &Call,
    _: AuthStatusRequest,
) -> Result<AuthStatusResponse, Status> {
    let header = call.respond(call.admit_current(Restriction::Anyone).await?);
    let rules = call.service.rules();
    Ok(AuthStatusResponse {
        header,
        enabled: rules.enabled,
        auth_revision: to_auth_revision(&rules),
    })
}

pub(super) async fn authenticate(
    call: &Call,
    request: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    static LOG_LIMIT: LogLimit<Option<IpAddr>> = LogLimit::new();
    let client = call.address.map(|address| network(address.ip()));
    let token = call
        .service
        .authenticate(&request.name, request.password, client)
        .await;
    if token == Err(AdminError::AuthFailed)
        && let Some(suppressed) = LOG_LIMIT.allow(client, Instant::now())
    {
        let client = client.map_or_else(|| "this host".to_owned(), |client| client.to_string());
        warn!(client, suppressed, "v3 authentication failed");
    }
    let header = call.respond(call.service.header());
    Ok(AuthenticateResponse {
        header,
        token: token?,
    })
}

pub(super) async fn add_user(
    call: &Call,
    request: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    refuse_hash(&request.hashed_password)?;
    let has_password = request.options.is_none_or(|options| !options.no_password);
    let password = if has_password {
        request.password
    } else {
        String::new()
    };
    let header = call
        .administer(call.service.add_user(request.name, password))
        .await?;
    Ok(AuthUserAddResponse { header })
}

pub(super) async fn get_user(
    call: &Call,
    request: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    let header = call.respond(call.admit_user_if(|name, _| name == request.name).await?);
    let rules = call.service.rules();
    let user = rules
        .users
        .get(&request.name)
        .ok_or(AdminError::UserNotFound)?;
    let roles = user.roles.iter().cloned().collect();
    Ok(AuthUserGetResponse { header, roles })
}

pub(super) async fn list_users(
    call: &Call,
    _: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    let header = call.respond(call.admit_administrator().await?);
    let users = call.service.rules().users.keys().cloned().collect();
    Ok(AuthUserListResponse { header, users })
}

pub(super) async fn delete_user(
    call: &Call,
    request: AuthUserDeleteRequest,
) -> Result<AuthUserDeleteResponse, Status> {
    let header = call
        .administer(call.service.remove_user(request.name))
        .await?;
    Ok(AuthUserDeleteResponse { header })
}

pub(super) async fn change_password(
    call: &Call,
    request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    refuse_hash(&request.hashed_password)?;
    let header = call
        .administer(call.service.change_password(request.name, request.password))
        .await?;
    Ok(AuthUserChangePasswordResponse { header })
}

pub(super) async fn grant_role(
    call: &Call,
    request: AuthUserGrantRoleRequest,
) -> Result<AuthUserGrantRoleResponse, Status> {
    let header = call
        .administer(call.service.grant_role(request.user, request.role))
        .await?;
    Ok(AuthUserGrantRoleResponse { header })
}

pub(super) async fn revoke_role(
    call: &Call,
    request: AuthUserRevokeRoleRequest,
) -> Result<AuthUserRevokeRoleResponse, Status> {
    let header = call
        .administer(call.service.revoke_role(request.name, request.role))
        .await?;
    Ok(AuthUserRevokeRoleResponse { header })
}

pub(super) async fn add_role(
    call: &Call,
    request: AuthRoleAddRequest,
) -> Result<AuthRoleAddResponse, Status> {
    let header = call.administer(call.service.add_role(request.name)).await?;
    Ok(AuthRoleAddResponse { header })
}

pub(super) async fn get_role(
    call: &Call,
    request: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    let header = call.respond(
        call.admit_user_if(|_, roles| roles.contains(&request.role))
            .await?,
    );
    let store = &call.service.applied().store;
    store
        .access()
        .role(&request.role)
        .ok_or(mvcc::Error::RoleNotFound)?;
    let perm = store
        .grants()
        .of_role(&request.role)
        .map(|(range, permission)| Permission {
            perm_type: permission as i32,
            key: range.key.clone(),
            range_end: range.end.clone(),
        });
    Ok(AuthRoleGetResponse {
        header,
        perm: perm.collect(),
    })
}

pub(super) async fn list_roles(
    call: &Call,
    _: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    let header = call.respond(call.admit_administrator().await?);
    let roles = call.service.list_roles();
    Ok(AuthRoleListResponse { header, roles })
}

pub(super) async fn delete_role(
    call: &Call,
    request: AuthRoleDeleteRequest,
) -> Result<AuthRoleDeleteResponse, Status> {
    let header = call
        .administer(call.service.remove_role(request.role))
        .await?;
    Ok(AuthRoleDeleteResponse { header })
}

pub(super) async fn grant_permission(
    call: &Call,
    request: AuthRoleGrantPermissionRequest,
) -> Result<AuthRoleGrantPermissionResponse, Status> {
    let given = request
        .perm
        .ok_or_else(|| Status::invalid_argument("etcdserver: permission not given"))?;
    let permission = oxetcd_base::access::ranges::Permission::from_number(given.perm_type)
        .ok_or(AdminError::InvalidAuthManagement)?;
    let range = KeyRange {
        key: given.key,
        end: given.range_end,
    };
    let header = call
        .administer(
            call.service
                .set_permission(request.name, range, Some(permission)),
        )
        .await?;
    Ok(AuthRoleGrantPermissionResponse { header })
}

pub(super) async fn revoke_permission(
    call: &Call,
    request: AuthRoleRevokePermissionRequest,
) -> Result<AuthRoleRevokePermissionResponse, Status> {
    let range = KeyRange {
        key: request.key,
        end: request.range_end,
    };
    let header = call
        .administer(call.service.set_permission(request.role, range, None))
        .await?;
    Ok(AuthRoleRevokePermissionResponse { header })
}

fn refuse_hash(hashed_password: &str) -> Result<(), Status> {
    if hashed_password.is_empty() {
        return Ok(());
    }
    Err(Status::invalid_argument(
        "hashedPassword is not supported: send the password",
    ))
}
