//! The shared renewals of a host's announcers, at its daemon. Members and workers use the same `batcher` and `schedule`.

mod batcher;
mod schedule;

pub(super) use batcher::{RENEWAL_BYTES_MAX, RenewalBatcher};
