//! The rules by which a JWT that another program has signed stands for a user.

use oxetcd_base::access::{Principal, Rules};
use oxetcd_store::mvcc::Error;

use super::AdminError;
use crate::jwt::JwtKey;

/// Returns the user that a token names. `now` is in seconds since 1970.
///
/// # Errors
///
/// As in etcd: the token is not valid now, is for another revision of the users, or names no user.
pub(super) fn verify_jwt(
    key: &JwtKey,
    token: &str,
    rules: &Rules,
    now: u64,
) -> Result<Principal, AdminError> {
    let now = now as f64;
    let claims = key.read_claims(token).ok_or(Error::InvalidToken)?;
    if claims.exp.is_some_and(|end| now >= end) || claims.nbf.is_some_and(|start| now < start) {
        return Err(Error::InvalidToken.into());
    }

    // Refuse a later revision too. Such a token would survive a change of its user's password.
    if claims.revision != to_auth_revision(rules) as f64 {
        return Err(AdminError::OldRevision);
    }
    let user = rules.users.get(&claims.username);
    Ok(Principal::User {
        password: user.ok_or(Error::PermissionDenied)?.password_number,
        name: claims.username,
    })
}

/// Returns the revision that `AuthStatus` reports and a JWT must have. It counts the passwords that were ever set, because
/// no other change ends a token.
pub(crate) fn to_auth_revision(rules: &Rules) -> u64 {
    rules.passwords + 1
}
