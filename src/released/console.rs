//! The released items of `oxetcd::console`.

pub use oxetcd_server::console::{CONTENT_SECURITY_POLICY, File, prefers_html};
