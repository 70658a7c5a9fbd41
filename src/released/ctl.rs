//! The released items of `oxetcd::ctl`.

pub use oxetcd_ctl::{Exit, Global, Output, PORT, run};

pub mod bench {
    pub use oxetcd_ctl::bench::{Limit, Plan, Workload, command, run};
}
