//! The released items of `oxetcd::cluster`.

pub use oxetcd_base::cluster::{
    Address, Admission, AdmissionChain, ClusterId, ClusterState, InvalidAddress, InvalidSettings,
    JoinAnswer, JoinRequest, Liveness, Member, MemberId, MemberKey, MemberList, MemberSpec,
    PublicKey, QuorumLoss, Refusal, RefusalKind, Settings, SignedAdmission, Succession, admit,
    peer_address,
};

pub mod address {
    pub use oxetcd_base::cluster::address::{Address, InvalidAddress, peer_address};
}

pub mod admission {
    pub use oxetcd_base::cluster::admission::{Admission, ClusterState, admit};
}

pub mod admission_chain {
    pub use oxetcd_base::cluster::admission_chain::{
        ADMISSIONS_MAX, AdmissionChain, SignedAdmission,
    };
}

pub mod id {
    pub use oxetcd_base::cluster::id::{ClusterId, MemberId};
}

pub mod key {
    pub use oxetcd_base::cluster::key::{MemberKey, PublicKey, SIGNATURE_BYTES, Signature};
}

pub mod member {
    pub use oxetcd_base::cluster::member::Member;
}

pub mod member_list {
    pub use oxetcd_base::cluster::member_list::MemberList;
}

pub mod member_spec {
    pub use oxetcd_base::cluster::member_spec::MemberSpec;
}

pub mod quorum {
    pub use oxetcd_base::cluster::quorum::{Liveness, QuorumLoss, is_removal_confirmed};
}

pub mod refusal {
    pub use oxetcd_base::cluster::refusal::{JoinAnswer, JoinRequest, Refusal, RefusalKind};
}

pub mod secret {
    pub use oxetcd_base::cluster::secret::{
        InvalidSecrets, Proof, Prover, SECRETS_MAX, Secret, Transcript,
    };
}

pub mod settings {
    pub use oxetcd_base::cluster::settings::{
        ACTIVE_SIZE_MIN, InvalidSettings, REMOVE_DELAY_MIN, SYNC_INTERVAL_MIN, Settings,
    };
}

pub mod succession {
    pub use oxetcd_base::cluster::succession::Succession;
}
