//! The modules of rollouts with their tests, as a crate that is small enough to optimize.
//!
//! Their simulations take minutes in `cargo test --lib`, so `.ci/steps.sh` runs them from here.

#![allow(unused, unreachable_pub, reason = "the library uses these items")]

#[cfg(test)]
#[path = "../../src/access"]
mod access {
    use oxetcd::access::Permissions;

    pub(crate) mod site_layout;
}

#[cfg(test)]
#[path = "../../src/agent"]
mod agent {
    pub(crate) mod rollout;
}

#[cfg(test)]
#[path = "../../src/api.rs"]
mod api;

#[cfg(test)]
#[path = "../../src/fleet"]
mod fleet {
    pub(crate) mod hook_source;
    pub(crate) mod rollout;
}

#[cfg(test)]
#[path = "../../src/util"]
mod util {
    pub(crate) mod backoff;
}

/// Runs only if the test harness has not replaced it.
fn main() {
    panic!("build this with: cargo rustc --example rollouts -- --test -C opt-level=1");
}
