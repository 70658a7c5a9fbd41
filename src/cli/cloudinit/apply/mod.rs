//! Applies a plan to the host. No other part of this crate modifies the host.

mod disk;
mod error;
mod host;
mod inspect;
mod keys;
mod leftovers;
mod lock;
mod lockout;
mod root;
mod run;
mod steps;
mod systemd;
mod units;

pub(crate) use error::Error;
pub(crate) use host::Host;
pub(crate) use host::SYSTEM_FILE_BYTES_MAX;
