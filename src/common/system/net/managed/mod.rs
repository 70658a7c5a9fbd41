//! Managed TLS: certificates that come from the cluster's secret.
//!
//! - `ca`: the CA of a secret, and the certificates that it signs.
//! - `credentials`: a host's key and certificate, for its announcers.
//! - `member`: the certificates of a member, one for each of its secrets.
//! - `verify`: who is accepted in a handshake. A server must be a member. A client only proves that it has its key, and
//!   `http::auth::gate` then looks that key up.

mod ca;
mod credentials;
mod member;
mod verify;

pub use ca::{Ca, HostKey, identify_key, read_public_key};
pub use credentials::import_credentials;
pub use member::MemberTls;

/// The name in the certificate of every member, and in no other. It cannot be a name in the DNS.
const MEMBER_NAME: &str = "member.oxetcd.invalid";
