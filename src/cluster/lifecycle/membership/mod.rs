//! Membership of a cluster over the network: joining it, leaving it and listing its members.
//!
//! - [`api`]: the endpoints of the peer port, their JSON and the status of each refusal; [`requests`]: what is asked on links.
//! - [`access`]: how a host reaches the members, and the [`secrets`] that it shows them.
//! - [`client`]: what a host asks members: to join, to change the membership, and for the member list.
//! - [`answer`]: handles such requests. [`admission_policy`] says which proofs count.
//! - [`join`]: the server side of joining.
//! - [`admin`]: removing members and changing the settings. `reconfiguration`: the changes of the v3 API.
//! - [`members_file`]: the members in the data directory, for a member whose log is damaged.
//! - `probe`: asks an address for its cluster. `static_list`: the dial-back proof. `permit`: joining by a permit.
//! - `enrolment`: the JSON with which hosts are enrolled and listed. `presence`: their check-ins, on the way to the leader.
//! - `keyring`: the secrets of a member with managed TLS. `replacement`: how members compare them, and pass on a new one.
//! - `coordination`: requests about rollouts, drains and reboots, on the way to the leader.
//! - `coordinator_access`: the leader's handler of those requests, and its reply.
//! - `contact`: new connections to the members' ports, by which a turn finds a lockout.
//! - `queue`: why each host waits for its turn.
//! - `reports`: the reports of hosts, and their exchange between members.
//! - [`status`]: the status of one member, and how another member requests it.
//! - [`worker_trust`]: which members a worker with managed TLS would trust.

pub mod access;
pub mod admin;
pub mod admission_policy;
pub mod answer;
pub mod api;
pub mod client;
pub mod contact;
mod coordination;
pub mod coordinator_access;
pub mod enrolment;
pub mod join;
pub mod keyring;
mod links;
pub mod members_file;
mod permit;
pub mod presence;
pub mod probe;
pub mod queue;
mod reconfiguration;
pub mod replacement;
pub mod reports;
pub mod requests;
pub mod secrets;
mod static_list;
pub mod status;
pub(crate) mod version;
pub mod worker_trust;

pub use access::PeerAccess;
pub use admin::Administration;
pub use admission_policy::AdmissionPolicy;
pub use answer::Answers;
pub use join::Membership;
pub use members_file::{keep_members, known_members};
pub use secrets::Secrets;
