//! The released items of `oxetcd::discovery`.

pub use oxetcd_server::discovery::{Service, TOKEN_TTL, main, run};
