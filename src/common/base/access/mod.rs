//! Who may do what: the caller of a request, users and roles, and the rights that a page or a key needs.
//!
//! Pure: the server finds out who sent a request and checks passwords, the store keeps [`Rules`], which every member
//! changes in the same way, and they decide.

mod author;
mod caller;
pub(crate) mod cas;
mod change;
mod exposure;
pub mod host_variable;
pub mod hosts;
mod need;
mod permissions;
pub mod ranges;
mod rules;
pub mod site_grants;
pub mod site_layout;
#[cfg(test)]
mod tests;

pub use author::{Author, WriteNote};
pub use caller::{Principal, Subject, hash_key};
pub use change::{Change, Refusal};
pub use need::Need;
pub use permissions::Permissions;
pub use rules::{Rules, User, check_plain_name};

/// The name of the user that must exist before access control is enabled, and of the role that may do everything.
pub const ROOT: &str = "root";

/// The name of the role of callers without a user.
pub const GUEST: &str = "guest";

/// The password hash of a user who has no password. It is no secret, so it signs no token.
pub const NO_PASSWORD: &str = "!";
