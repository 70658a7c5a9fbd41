//! What is measured: the table of all metrics, the types that count, and the text formats of Prometheus.
//!
//! [`TABLE`] has each metric once: its name, type, unit, labels and help. `docs/reference/metrics.md` is generated from it.
//! [`HOOK_TABLE`] has those of hooks, which `etcdctl` makes.
//! [`Number`], [`Histogram`] and [`Longest`] count where something happens, without a lock; a [`Sample`] holds all
//! values at one moment.

use std::sync::LazyLock;

mod counted;
mod histogram;
pub mod rare;
mod sample;
mod table;

pub use counted::{Longest, Number};
pub use histogram::{Distribution, Histogram};
pub use sample::{Format, Sample};
pub use table::{ETCD_TABLE, HOOK_TABLE, Kind, Metric, TABLE, Unit};

/// The durations of the writes to the log in this process, without their syncs. They are too frequent for [`rare`].
pub static WAL_WRITES: LazyLock<Histogram> = LazyLock::new(Histogram::default);
