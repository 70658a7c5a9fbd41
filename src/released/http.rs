//! The released items of `oxetcd::http`.

pub use oxetcd_server::http::{
    AllowedHosts, ApiState, Body, ConnectionPolicy, Cors, Endpoint, GRACE, HEAD_TIME_MAX,
    HEADER_BYTES_MAX, Lanes, Limits, MemberDescription, Pages, PeerNames, PeerPages, Port,
    Protocols, REQUEST_LINE_BYTES_MAX, STREAM_STALL_MAX, ServerMetrics, ServicePages, Source,
    StandbyPages, clean, has_long_query, serve, serve_connection, serve_unix, starting,
};

pub mod auth_requests {
    pub use oxetcd_server::http::v2::auth_requests::{UserRequest, role_change};
}

pub mod json {
    pub use oxetcd_server::http::v2::json::{integer, string};
}

pub mod multipart {
    pub use oxetcd_server::http::v2::multipart::{BOUNDARY_MAX, PART_HEADERS_MAX};
}

pub mod params {
    pub use oxetcd_server::http::v2::params::{FIELDS_MAX, Operation, Params, Rejection, TTL_MAX};
}

pub mod peer {
    pub use oxetcd_server::http::admin::peer::{PeerPages, member_list_page};
}

pub mod port {
    pub use oxetcd_server::http::port::Port;
}
