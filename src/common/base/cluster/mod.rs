//! Members, and the rules for joining and leaving. Pure: no IO, no clock.

pub mod address;
pub mod admission;
pub mod admission_chain;
mod hex;
pub mod id;
pub mod join_token;
pub mod key;
pub mod member;
pub mod member_list;
pub mod member_spec;
mod permit;
pub mod quorum;
pub mod reconfiguration;
pub mod refusal;
pub mod secret;
pub mod settings;
pub mod succession;
mod version;

pub use address::{Address, InvalidAddress, peer_address};
pub use admission::{Admission, ClusterState, admit, check_permit};
pub use admission_chain::{AdmissionChain, SignedAdmission};
pub use id::{ClusterId, MemberId};
pub use key::{MemberKey, PublicKey};
pub use member::Member;
pub use member_list::MemberList;
pub use member_spec::MemberSpec;
pub use permit::{Permit, PermitChange};
pub use quorum::{Liveness, QuorumLoss};
pub use refusal::{JoinAnswer, JoinRequest, Refusal, RefusalKind};
pub use settings::{InvalidSettings, Settings};
pub use succession::Succession;
pub use version::ClusterVersion;
