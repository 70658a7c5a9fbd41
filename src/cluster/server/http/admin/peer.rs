//! The endpoint of the peer port that standbys ask for.

use hyper::Response;

use oxetcd_base::cluster::MemberList;
use oxetcd_lifecycle::membership::{Membership, api};

use crate::http::http1::body::Body;
use crate::http::reply::{self, Reply};

/// The endpoints of a peer port besides those for operators.
#[derive(Clone)]
pub enum PeerPages {
    /// A member's.
    Member(Membership),
    /// A standby's: none.
    Standby,
}

impl PeerPages {
    /// Returns the response with the member list.
    pub(crate) fn member_list(&self) -> Reply {
        match self {
            Self::Member(membership) => member_list_page(&membership.member_list()),
            Self::Standby => reply::not_found(),
        }
    }
}

/// Returns the response with the member list.
pub(crate) fn member_list_page(list: &MemberList) -> Response<Body> {
    reply::json(api::encode_member_list(list))
}
