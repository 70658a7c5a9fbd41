//! Defines two kinds of timestamp: the replicated cluster clock that deadlines use, and wall time.

use std::time::Duration;

/// A reading of the cluster's clock: nanoseconds since the cluster was founded. Additions saturate
/// at 584 years.
///
/// The clock never runs backwards, and is independent of wall clocks. Members agree on its readings
/// because they are stored in the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterTime(u64);

/// A reading of a wall clock: nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WallTime(u64);

impl WallTime {
    /// Creates a timestamp from nanoseconds since the Unix epoch.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the Unix epoch.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }
}

impl ClusterTime {
    /// The time at which the cluster was founded.
    pub const ZERO: Self = Self(0);

    /// Creates a timestamp from nanoseconds since the cluster was founded.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the cluster was founded.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Adds a duration, saturating on overflow.
    pub fn plus(self, later: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(later.as_nanos()).unwrap_or(u64::MAX)),
        )
    }

    /// Returns the duration since `earlier`, or zero if `self` precedes `earlier`.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}
