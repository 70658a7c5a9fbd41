//! The released items of `oxetcd::metrics`.

pub use oxetcd_base::metrics::{
    Distribution, Format, HOOK_TABLE, Histogram, Kind, Longest, Metric, Number, Sample, TABLE, Unit,
};
