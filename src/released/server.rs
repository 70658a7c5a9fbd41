//! The released items of `oxetcd::server`.

pub use oxetcd_server::server::{Condition, Server, Tls, main};

pub mod daemon {
    pub use oxetcd_server::server::daemon::run;
}

pub mod standby {
    pub use oxetcd_server::server::standby::Standby;
}
