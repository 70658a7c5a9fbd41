//! The values of all metrics at one moment, and their encoding.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit as PrometheusUnit};

use super::Distribution;
use super::table::{ETCD_TABLE, Kind, Metric, TABLE, Unit};

/// A text format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The text format of Prometheus, version 0.0.4.
    Prometheus,
    /// OpenMetrics, version 1.0.
    OpenMetrics,
}

/// Values of metrics.
#[derive(Debug)]
pub struct Sample {
    table: Vec<&'static Metric>,
    values: Vec<Labelled>,
}

#[derive(Debug)]
struct Labelled {
    /// The index of the metric in the table.
    metric: usize,
    labels: Vec<(&'static str, String)>,
    value: Value,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Value {
    Whole(u64),
    Fraction(f64),
    Durations(Distribution),
}

impl Format {
    /// The format for a client with this `Accept` header: OpenMetrics if it is named.
    pub fn for_accept(accept: &str) -> Self {
        match accept.contains("application/openmetrics-text") {
            true => Self::OpenMetrics,
            false => Self::Prometheus,
        }
    }

    /// Its content type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

impl Default for Sample {
    /// No values yet, of the metrics of a member.
    fn default() -> Self {
        let mut sample = Self::of(TABLE);
        sample.table.extend(ETCD_TABLE);
        sample
    }
}

impl Sample {
    /// No values yet, of the metrics in `table`.
    pub fn of(table: &'static [Metric]) -> Self {
        let (table, values) = (table.iter().collect(), Vec::new());
        Self { table, values }
    }

    /// Add the value of a metric without labels.
    pub fn set(&mut self, name: &str, value: u64) {
        self.push(name, &[], Value::Whole(value));
    }

    /// The same for a value that is not a whole number.
    pub fn set_fraction(&mut self, name: &str, value: f64) {
        self.push(name, &[], Value::Fraction(value));
    }

    /// The same for a histogram.
    pub fn set_durations(&mut self, name: &str, value: Distribution) {
        self.push(name, &[], Value::Durations(value));
    }

    /// Add a value with the values of its labels, in the order of the table.
    pub fn set_for<const N: usize>(&mut self, name: &str, labels: [&str; N], value: u64) {
        self.push(name, &labels, Value::Whole(value));
    }

    /// The same for a histogram.
    pub fn set_durations_for<const N: usize>(
        &mut self,
        name: &str,
        labels: [&str; N],
        value: Distribution,
    ) {
        self.push(name, &labels, Value::Durations(value));
    }

    /// Adds a zero for each of etcd's other metrics that has no labels and no value yet. Those of the system are unknown then.
    pub(super) fn fill_etcd_table(&mut self) {
        for metric in ETCD_TABLE
            .iter()
            .filter(|metric| metric.labels.is_empty() && metric.name.starts_with("etcd_"))
        {
            if self
                .values
                .iter()
                .any(|value| self.table[value.metric].name == metric.name)
            {
                continue;
            }
            match metric.kind {
                Kind::Histogram => self.set_durations(metric.name, Distribution::default()),
                Kind::Counter | Kind::Gauge => self.set(metric.name, 0),
            }
        }
    }

    pub(super) fn push(&mut self, name: &str, labels: &[&str], value: Value) {
        let metric = self.table.iter().position(|metric| metric.name == name);
        debug_assert!(metric.is_some(), "{name} is not in the table of metrics");
        if let Some(metric) = metric {
            let names = self.table[metric].labels;
            debug_assert_eq!(names.len(), labels.len(), "the labels of {name}");
            let labels = names
                .iter()
                .copied()
                .zip(labels.iter().copied().map(str::to_owned));
            self.values.push(Labelled {
                metric,
                labels: labels.collect(),
                value,
            });
        }
    }

    /// Encode all values.
    pub fn encode(mut self, format: Format) -> String {
        self.values.sort_by_key(|value| value.metric);
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut out = String::new();
        let encoded = match format {
            Format::Prometheus => prometheus_text::encode(&mut out, &registry),
            Format::OpenMetrics => text::encode(&mut out, &registry),
        };
        // Writing to a string cannot fail.
        debug_assert!(encoded.is_ok());
        out
    }
}

impl Collector for Sample {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        for values in self
            .values
            .chunk_by(|one, other| one.metric == other.metric)
        {
            let Some(metric) = values
                .first()
                .and_then(|value| self.table.get(value.metric))
            else {
                continue;
            };
            let unit = to_unit(metric.unit);
            // Some of etcd's names break the rule that counters, and only they, end with `_total`.
            let (kind, encoding) =
                if metric.name.ends_with("_total") == (metric.kind == Kind::Counter) {
                    (to_type(metric.kind), metric.kind)
                } else {
                    (MetricType::Unknown, Kind::Gauge)
                };
            let name = base_name(metric);
            let mut family = encoder.encode_descriptor(name, metric.help, unit.as_ref(), kind)?;
            for value in values {
                let labelled = family.encode_family(&value.labels)?;
                encode_value(labelled, encoding, value.value)?;
            }
        }
        Ok(())
    }
}

fn encode_value(mut encoder: MetricEncoder<'_>, kind: Kind, value: Value) -> fmt::Result {
    match (kind, value) {
        (Kind::Counter, Value::Whole(count)) => {
            encoder.encode_counter::<NoLabelSet, u64, u64>(&count, None)
        }
        (Kind::Counter, Value::Fraction(count)) => {
            encoder.encode_counter::<NoLabelSet, f64, u64>(&count, None)
        }
        (_, Value::Whole(number)) => {
            encoder.encode_gauge(&i64::try_from(number).unwrap_or(i64::MAX))
        }
        (_, Value::Fraction(number)) => encoder.encode_gauge(&number),
        (_, Value::Durations(durations)) => {
            let sum = durations.sum().as_secs_f64();
            let buckets = durations.buckets();
            encoder.encode_histogram::<NoLabelSet>(sum, durations.count(), &buckets, None)
        }
    }
}

/// The name without the endings that the encoder adds.
fn base_name(metric: &Metric) -> &'static str {
    let name = match metric.kind {
        Kind::Counter => metric.name.trim_suffix("_total"),
        Kind::Gauge | Kind::Histogram => metric.name,
    };
    let unit = metric.unit.suffix();
    name.trim_suffix(unit)
}

fn to_unit(unit: Unit) -> Option<PrometheusUnit> {
    match unit {
        Unit::Count => None,
        Unit::Seconds => Some(PrometheusUnit::Seconds),
        Unit::Bytes => Some(PrometheusUnit::Bytes),
    }
}

fn to_type(kind: Kind) -> MetricType {
    match kind {
        Kind::Counter => MetricType::Counter,
        Kind::Gauge => MetricType::Gauge,
        Kind::Histogram => MetricType::Histogram,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sample() -> Sample {
        let mut sample = Sample::default();
        sample.set_for("etcd_network_peer_sent_bytes_total", ["n\"2"], 7);
        sample.set("etcd_server_has_leader", 1);
        sample.set("etcd_server_proposals_failed_total", 3);
        let mut durations = Distribution::default();
        durations.add(Duration::from_secs(10));
        sample.set_durations("etcd_disk_wal_fsync_duration_seconds", durations);
        sample
    }

    #[test]
    fn the_text_format_of_prometheus_has_whole_names() {
        let text = sample().encode(Format::Prometheus);
        for line in [
            "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n",
            "# TYPE etcd_server_proposals_failed_total counter\netcd_server_proposals_failed_total 3\n",
            "# TYPE etcd_disk_wal_fsync_duration_seconds histogram\n",
            "\netcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 1\n",
            "\netcd_disk_wal_fsync_duration_seconds_sum 10.0\n",
            "\netcd_network_peer_sent_bytes_total{To=\"n\\\"2\"} 7\n",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }

    #[test]
    fn openmetrics_has_units_and_an_end() {
        let text = sample().encode(Format::for_accept(
            "application/openmetrics-text;version=1.0.0",
        ));
        assert!(
            text.contains("# TYPE etcd_network_peer_sent_bytes counter\n"),
            "{text}"
        );
        assert!(
            text.contains("# UNIT etcd_network_peer_sent_bytes bytes\n"),
            "{text}"
        );
        assert!(text.ends_with("# EOF\n"));
        assert_eq!(Format::for_accept("text/plain"), Format::Prometheus);
    }
}
