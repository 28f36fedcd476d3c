//! Writes the metrics in the text format of Prometheus.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::digest::HealthDigest;
use crate::families::{METRIC_SECTIONS, MetricFamily, MetricSource, MetricValue, Series};
use crate::rules::{self, Rule};
use crate::sample::Sample;

/// The content of one answer to `/metrics`.
#[derive(Debug)]
pub struct Scrape {
    /// The node's sample. `None` if a core did not respond, in which case only health metrics are exported.
    pub sample: Option<Sample>,
    /// The result of the health rules.
    pub health_digest: Arc<HealthDigest>,
    /// Whether to include series per group, of which there may be thousands.
    pub has_per_group_series: bool,
}

impl Scrape {
    /// The media type of [`encode`](Self::encode)'s result.
    pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

    /// Encodes the metrics as the body of a `/metrics` response.
    pub fn encode(self) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
        text
    }

    fn series(&self, source: &MetricSource) -> Vec<Series> {
        let sample = match (source, &self.sample) {
            (MetricSource::PerHealthRule, _) => return self.health_rule_series(),
            (_, None) => return Vec::new(),
            (_, Some(sample)) => sample,
        };
        let (report, single) = (&sample.report, |value| vec![(Vec::new(), value)]);
        match source {
            MetricSource::Node(value) => single(value(sample)),
            MetricSource::CoreSum(value) => single(report.sum(value).into()),
            MetricSource::LeaderSum(value) => {
                single(report.led_groups().map(|(_, it)| value(it)).sum::<u64>().into())
            }
            MetricSource::PerCore(value) => {
                let cores = report.cores.iter();
                cores.map(|it| (vec![it.status.core.0.to_string()], value(it))).collect()
            }
            MetricSource::PerPeer(value) => {
                // Export only monitored peers: all node pairs would be too many series, and most are not measured.
                let watched = report.peers.iter().filter(|peer| peer.watched);
                watched.map(|it| (vec![it.node.to_string()], value(it))).collect()
            }
            MetricSource::PerReplica(value) if self.has_per_group_series => {
                report.replicas().map(|it| (vec![it.group.to_string()], value(it))).collect()
            }
            MetricSource::PerMember(value) if self.has_per_group_series => {
                let members = report
                    .led_groups()
                    .flat_map(|(led, _)| led.replicas.iter().map(|it| (led.group, it)));
                members
                    .map(|(group, it)| (vec![group.to_string(), it.node.to_string()], value(it)))
                    .collect()
            }
            MetricSource::Labelled(_, series) => series(sample),
            MetricSource::PerReplica(_)
            | MetricSource::PerMember(_)
            | MetricSource::PerHealthRule => Vec::new(),
        }
    }

    fn health_rule_series(&self) -> Vec<Series> {
        let series = |rule: &Rule| {
            let count = self.health_digest.problem_counts.get(rule.name).copied().unwrap_or(0);
            (vec![rule.name.to_owned(), rule.severity.name().to_owned()], count.into())
        };
        rules::all_rules().filter(|rule| rule.alert_after.is_some()).map(series).collect()
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for MetricFamily { name, help, kind, source } in
            METRIC_SECTIONS.iter().flat_map(|(_, it)| *it)
        {
            let series = self.series(source);
            if series.iter().all(|(_, value)| matches!(value, MetricValue::Absent)) {
                continue;
            }
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, value) in series {
                let labels: Vec<_> = source.labels().iter().copied().zip(labels).collect();
                if labels.is_empty() {
                    encode_value(&mut family, *kind, &value)?;
                } else {
                    encode_value(&mut family.encode_family(&labels)?, *kind, &value)?;
                }
            }
        }
        Ok(())
    }
}

fn encode_value(
    encoder: &mut MetricEncoder<'_>,
    kind: MetricType,
    value: &MetricValue,
) -> fmt::Result {
    match (value, kind) {
        (MetricValue::Absent, _) => Ok(()),
        (MetricValue::Integer(count), MetricType::Counter) => {
            encoder.encode_counter::<NoLabelSet, _, u64>(count, None)
        }
        (MetricValue::Micros(micros), MetricType::Counter) => {
            encoder.encode_counter::<NoLabelSet, _, u64>(&micros_to_seconds(*micros), None)
        }
        // Clamp the gauge: an unlimited setting may exceed `i64::MAX`, which the Prometheus library rejects.
        (MetricValue::Integer(count), _) => {
            encoder.encode_gauge(&i64::try_from(*count).unwrap_or(i64::MAX))
        }
        (MetricValue::Micros(micros), _) => encoder.encode_gauge(&micros_to_seconds(*micros)),
        (MetricValue::LatencyHistogram(durations), _) => {
            let buckets = durations.buckets().map(|(end, count)| {
                (end.map_or(f64::INFINITY, |end| micros_to_seconds(end.0.cast_signed())), count)
            });
            let (sum, buckets) =
                (micros_to_seconds(durations.sum.0.cast_signed()), buckets.collect::<Vec<_>>());
            encoder.encode_histogram::<NoLabelSet>(sum, durations.count(), &buckets, None)
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus stores doubles")]
fn micros_to_seconds(micros: i64) -> f64 {
    micros as f64 / 1e6
}
