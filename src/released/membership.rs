//! The released items of `oxetcd::membership`.

pub use oxetcd_lifecycle::membership::{
    Administration, AdmissionPolicy, Answers, Membership, PeerAccess, Secrets, keep_members,
    known_members,
};

pub mod access {
    pub use oxetcd_lifecycle::membership::access::PeerAccess;
}

pub mod admin {
    pub use oxetcd_lifecycle::membership::admin::Administration;
}

pub mod admission_policy {
    pub use oxetcd_lifecycle::membership::admission_policy::AdmissionPolicy;
}

pub mod answer {
    pub use oxetcd_lifecycle::membership::answer::Answers;
}

pub mod api {
    pub use oxetcd_lifecycle::membership::api::{
        Malformed, PeerPage, decode_join_answer, decode_member_list, decode_refusal,
        encode_join_answer, encode_member_list, encode_refusal, from_status, member_list_path,
        to_status,
    };
}

pub mod client {
    pub use oxetcd_lifecycle::membership::client::{
        Applicant, JoinFailure, MemberListError, NoMemberList, RetryPolicy, find_member_list, join,
        list_reasons, request_member_list,
    };
}

pub mod join {
    pub use oxetcd_lifecycle::membership::join::Membership;
}

pub mod members_file {
    pub use oxetcd_lifecycle::membership::members_file::{keep_members, known_members};
}

pub mod requests {
    pub use oxetcd_lifecycle::membership::requests::{
        AdminRequest, JoinProofs, decode_join, encode_join,
    };
}

pub mod secrets {
    pub use oxetcd_lifecycle::membership::secrets::{Secrets, SecretsError};
}

pub mod status {
    pub use oxetcd_lifecycle::membership::status::{MemberStatus, StatusError, request_status};
}
