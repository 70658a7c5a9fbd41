//! Requests to `/v2/auth` that change a user or a role, in the form of etcd 2.3.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use oxetcd_base::access::{Change, Permissions, Refusal};

const NOT_JSON: Refusal = Refusal::Invalid("the body is not the JSON of a user or a role");

/// A request to create or change a user.
#[derive(Deserialize)]
pub struct UserRequest {
    user: String,
    password: Option<String>,
    roles: Option<BTreeSet<String>>,
    grant: Option<BTreeSet<String>>,
    revoke: Option<BTreeSet<String>>,
}

/// A request to create or change a role.
#[derive(Deserialize)]
struct RoleRequest {
    role: String,
    permissions: Option<PermissionsJson>,
    grant: Option<PermissionsJson>,
    revoke: Option<PermissionsJson>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct PermissionsJson {
    kv: PatternsJson,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct PatternsJson {
    read: Option<BTreeSet<String>>,
    write: Option<BTreeSet<String>>,
}

impl From<PermissionsJson> for Permissions {
    fn from(json: PermissionsJson) -> Self {
        Self {
            read: json.kv.read.unwrap_or_default(),
            write: json.kv.write.unwrap_or_default(),
        }
    }
}

impl From<Permissions> for PermissionsJson {
    fn from(permissions: Permissions) -> Self {
        let kv = PatternsJson {
            read: Some(permissions.read),
            write: Some(permissions.write),
        };
        Self { kv }
    }
}

impl UserRequest {
    /// Decodes a request for the user `name`.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`]: it is not one, or it is for another user.
    pub fn decode(name: &str, json: &[u8]) -> Result<Self, Refusal> {
        let request: Self = serde_json::from_slice(json).map_err(|_| NOT_JSON)?;
        if request.user == name {
            Ok(request)
        } else {
            Err(Refusal::Invalid(
                "the user in the JSON is not that of the path",
            ))
        }
    }

    /// Takes the password out of it, to hash it; none if there is none, or an empty one.
    pub fn take_password(&mut self) -> Option<String> {
        self.password.take().filter(|password| !password.is_empty())
    }

    /// Returns whether it changes a user, and creates none. The user `exists` or not.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Invalid`]: it has both roles and changes of roles.
    /// - [`Refusal::UserExists`]: it creates a user that exists.
    pub(crate) fn is_update(&self, exists: bool) -> Result<bool, Refusal> {
        let is_empty =
            |names: &Option<BTreeSet<String>>| names.as_ref().is_none_or(BTreeSet::is_empty);
        let changes_roles = !is_empty(&self.grant) || !is_empty(&self.revoke);
        let has_roles = !is_empty(&self.roles);
        if changes_roles && has_roles {
            let why = "the JSON contains both roles and grant or revoke";
            return Err(Refusal::Invalid(why));
        }
        if changes_roles || exists && !has_roles {
            return Ok(true);
        }
        if exists {
            Err(Refusal::UserExists(self.user.clone()))
        } else {
            Ok(false)
        }
    }

    /// Returns the change that it asks for. `password` is the hash of its password.
    ///
    /// # Errors
    ///
    /// - Those of [`UserRequest::is_update`].
    /// - [`Refusal::NoPassword`]: it creates a user without a password.
    pub fn into_change(self, exists: bool, password: Option<String>) -> Result<Change, Refusal> {
        let updates = self.is_update(exists)?;
        let name = self.user;
        if updates {
            return Ok(Change::UpdateUser {
                name,
                password,
                grant: self.grant.unwrap_or_default(),
                revoke: self.revoke.unwrap_or_default(),
            });
        }
        Ok(Change::CreateUser {
            password: password.ok_or_else(|| Refusal::NoPassword(name.clone()))?,
            name,
            roles: self.roles.unwrap_or_default(),
        })
    }
}

/// Decodes the change that a request for the role `name` asks for.
///
/// # Errors
///
/// [`Refusal::Invalid`]: it is not a request, it is for another role, or it has both permissions and changes of them.
pub fn role_change(name: &str, json: &[u8]) -> Result<Change, Refusal> {
    let request: RoleRequest = serde_json::from_slice(json).map_err(|_| NOT_JSON)?;
    if request.role != name {
        return Err(Refusal::Invalid(
            "the role in the JSON is not that of the path",
        ));
    }
    let name = request.role;
    let [permissions, grant, revoke] = [request.permissions, request.grant, request.revoke]
        .map(|json| Permissions::from(json.unwrap_or_default()));
    if grant.is_empty() && revoke.is_empty() {
        return Ok(Change::CreateRole { name, permissions });
    }
    if !permissions.is_empty() {
        let why = "the JSON contains both permissions and grant or revoke";
        return Err(Refusal::Invalid(why));
    }
    Ok(Change::UpdateRole {
        name,
        grant,
        revoke,
    })
}
