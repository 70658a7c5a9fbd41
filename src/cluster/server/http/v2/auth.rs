//! `/v2/auth`: users, roles, and whether access control is enabled, in the form of etcd 2.3.

use std::collections::BTreeSet;

use hyper::Method;
use serde::Serialize;

use oxetcd_base::access::{Change, Permissions, ROOT, Refusal, Rules};

use super::auth_requests::{PermissionsJson, UserRequest, role_change};
use super::json;
use crate::http::ApiState;
use crate::http::reply::{self, Reply};
use crate::service::users::passwords::Busy;

/// An endpoint below `/v2/auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthRoute<'a> {
    /// Whether access control is enabled.
    Enable,
    /// All users.
    Users,
    /// The user with this name.
    User(&'a str),
    /// All roles.
    Roles,
    /// The role with this name.
    Role(&'a str),
}

#[derive(Serialize)]
struct EnabledJson {
    enabled: bool,
}

/// A user with the names of the roles: the response to a change.
#[derive(Serialize)]
struct UserJson<'a> {
    user: &'a str,
    roles: &'a BTreeSet<String>,
}

/// A user with the roles: the response to a read.
#[derive(Serialize)]
struct UserDetailsJson<'a> {
    user: &'a str,
    roles: Vec<RoleJson<'a>>,
}

#[derive(Serialize)]
struct RoleJson<'a> {
    role: &'a str,
    permissions: PermissionsJson,
}

#[derive(Serialize)]
struct UsersJson<'a> {
    users: Vec<UserDetailsJson<'a>>,
}

#[derive(Serialize)]
struct RolesJson<'a> {
    roles: Vec<RoleJson<'a>>,
}

/// The failure of a change.
enum Failure {
    /// The response that says so.
    Reply(Box<Reply>),
    /// It is not possible.
    Refused(Refusal),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Self {
        Self::Reply(Box::new(reply))
    }
}

impl From<Busy> for Failure {
    fn from(Busy: Busy) -> Self {
        Self::from(reply::busy_passwords_message())
    }
}

/// Handles a request for an endpoint, with the body of a `PUT`. The caller may do this.
pub(crate) async fn handle(
    api: &ApiState,
    route: AuthRoute<'_>,
    method: &Method,
    body: &[u8],
) -> Reply {
    let handled = match *method {
        Method::PUT => put(api, route, body).await,
        Method::DELETE => delete(api, route).await,
        _ => read(&api.service.rules(), route).map_err(Failure::Refused),
    };
    handled.unwrap_or_else(|failure| match failure {
        Failure::Reply(reply) => *reply,
        Failure::Refused(refusal) => reply::refused_access(&refusal),
    })
}

fn read(rules: &Rules, route: AuthRoute<'_>) -> Result<Reply, Refusal> {
    let role = |name| {
        let permissions = rules.role(name)?.into();
        Some(RoleJson {
            role: name,
            permissions,
        })
    };
    let user = |name| {
        let user = rules.users.get(name)?;
        // A user keeps the name of a removed role, which counts again if a role of that name is created.
        let role = |name| {
            role(name).unwrap_or_else(|| RoleJson {
                role: name,
                permissions: Permissions::default().into(),
            })
        };
        let roles = user.roles.iter().map(|name| role(name)).collect();
        Some(UserDetailsJson { user: name, roles })
    };
    let json = match route {
        AuthRoute::Enable => {
            let enabled = rules.enabled;
            json::encode(&EnabledJson { enabled })
        }
        AuthRoute::Users => {
            let users = rules.users.keys().filter_map(|name| user(name)).collect();
            json::encode(&UsersJson { users })
        }
        AuthRoute::User(name) => {
            let user = user(name);
            json::encode(&user.ok_or_else(|| Refusal::UnknownUser(name.to_owned()))?)
        }
        AuthRoute::Roles => {
            let mut names: BTreeSet<&str> = rules.roles.keys().map(String::as_str).collect();
            names.insert(ROOT);
            let roles = names.into_iter().filter_map(role).collect();
            json::encode(&RolesJson { roles })
        }
        AuthRoute::Role(name) => {
            let role = role(name);
            json::encode(&role.ok_or_else(|| Refusal::UnknownRole(name.to_owned()))?)
        }
    };
    Ok(reply::json(json.freeze()))
}

async fn put(api: &ApiState, route: AuthRoute<'_>, body: &[u8]) -> Result<Reply, Failure> {
    match route {
        AuthRoute::User(name) => {
            let (change, created) = user_change(api, name, body).await?;
            commit(api, change).await?;
            let rules = api.service.rules();
            let user = rules.users.get(name);
            let user = user.ok_or_else(|| Refusal::UnknownUser(name.to_owned()))?;
            let roles = &user.roles;
            let json = json::encode(&UserJson { user: name, roles });
            let response = reply::json(json.freeze());
            Ok(reply::mark_created(response, created))
        }
        AuthRoute::Role(name) => {
            let created = commit(api, role_change(name, body)?).await?;
            let response = read(&api.service.rules(), route)?;
            Ok(reply::mark_created(response, created))
        }
        AuthRoute::Enable | AuthRoute::Users | AuthRoute::Roles => {
            commit(api, Change::Enable).await?;
            Ok(reply::empty())
        }
    }
}

async fn delete(api: &ApiState, route: AuthRoute<'_>) -> Result<Reply, Failure> {
    let change = match route {
        AuthRoute::User(name) => Change::RemoveUser(name.to_owned()),
        AuthRoute::Role(name) => Change::RemoveRole(name.to_owned()),
        AuthRoute::Enable | AuthRoute::Users | AuthRoute::Roles => Change::Disable,
    };
    commit(api, change).await?;
    Ok(reply::empty())
}

/// Returns the change that a request for a user asks for, and whether the response is that it was created: 2.3 does not say so
/// if the user has roles from the start.
async fn user_change(api: &ApiState, name: &str, json: &[u8]) -> Result<(Change, bool), Failure> {
    let mut request = UserRequest::decode(name, json)?;
    let exists = api.service.rules().users.contains_key(name);
    // Nothing is hashed for a change that is refused anyway.
    request.is_update(exists)?;
    let password = match request.take_password() {
        Some(password) => Some(api.service.passwords.hash(password).await?),
        None => None,
    };
    let change = request.into_change(exists, password)?;
    let created = matches!(&change, Change::CreateUser { roles, .. } if roles.is_empty());
    Ok((change, created))
}

/// Commits a change. Returns whether it created something.
async fn commit(api: &ApiState, change: Change) -> Result<bool, Failure> {
    // In this API the role always exists.
    if matches!(&change, Change::CreateRole { name, .. } | Change::RemoveRole(name) if name == ROOT)
    {
        return Err(Refusal::RootRole.into());
    }
    let changed = api.service.change_access(change).await;
    changed.map_err(|error| reply::service_error(&error, api.index()).into())
}
