//! The hosts and clients of a cluster with managed TLS, and their certificates.
//!
//! - `hosts`: enrolment and revocation.
//! - `clients`: the certificates of enrolled clients.
//! - `names`: detection of hosts that share a name.
//! - `last_use`: the time at which each enrolled host last used its TLS key.
//! - `replacement`: replacing the cluster's secret, and keeping a dropped one out of use.
//! - `vouchers`: enrolment in a rebuilt cluster, for a worker whose join token is superseded.

mod clients;
pub(crate) mod hosts;
mod last_use;
pub(crate) mod names;
mod replacement;
mod vouchers;
