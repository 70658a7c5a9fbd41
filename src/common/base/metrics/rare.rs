//! Metrics of rare events, for the whole process. Each update takes a lock, so requests on keys must not use them.
//!
//! A series lasts as long as the process: no label may have a value that a client chooses.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::sample::Value;
use super::{Distribution, Sample};

/// The name of a metric, and the values of its labels.
type Series = (&'static str, Vec<String>);

static VALUES: Mutex<BTreeMap<Series, Value>> = Mutex::new(BTreeMap::new());

/// A guard that adds 1 to a gauge until it is dropped.
pub struct RaisedGauge(Series);

impl Drop for RaisedGauge {
    fn drop(&mut self) {
        update_number(std::mem::take(&mut self.0), |number| {
            number.saturating_sub(1)
        });
    }
}

/// Adds 1 to a counter.
pub fn count(name: &'static str, labels: &[&str]) {
    update_number(to_series(name, labels), |number| number + 1);
}

/// Sets a gauge.
pub fn set(name: &'static str, labels: &[&str], number: u64) {
    update_number(to_series(name, labels), |_| number);
}

/// Raises a gauge while something is in progress.
pub fn raise(name: &'static str, labels: &[&str]) -> RaisedGauge {
    count(name, labels);
    RaisedGauge(to_series(name, labels))
}

/// Adds the time since `started` to a histogram.
pub fn observe(name: &'static str, labels: &[&str], started: Instant) {
    let mut values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
    let empty = Value::Durations(Distribution::default());
    if let Value::Durations(durations) = values.entry(to_series(name, labels)).or_insert(empty) {
        durations.add(started.elapsed());
    }
}

/// Completes the sample of a member, which has all other values.
pub fn complete(sample: &mut Sample) {
    let values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
    for ((name, labels), value) in values.iter() {
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        sample.push(name, &labels, *value);
    }
    sample.fill_etcd_table();
}

fn update_number(series: Series, update: impl FnOnce(u64) -> u64) {
    let mut values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Value::Whole(number) = values.entry(series).or_insert(Value::Whole(0)) {
        *number = update(*number);
    }
}

fn to_series(name: &'static str, labels: &[&str]) -> Series {
    (name, labels.iter().copied().map(String::from).collect())
}
