//! Writes each second's latencies in the interval log format of `HdrHistogram`.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, SystemTime};

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use sunstar_base::Micros;

use super::tally::Tally;
use super::workload::Mix;

/// The format's tools expect nanoseconds, and the maximum of a line in milliseconds.
const NANOS_PER_MILLI: f64 = 1e6;

pub(super) struct IntervalLog {
    file: File,
    created_at: SystemTime,
}

impl IntervalLog {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let (mut file, created_at) = (File::create(path)?, date());
        IntervalLogWriterBuilder::new()
            .with_start_time(created_at)
            .with_base_time(created_at)
            .begin_log_with(&mut file, &mut V2DeflateSerializer::new())?;
        Ok(Self { file, created_at })
    }

    /// Writes the `span` that has just ended: a line for all commands, and one with a tag for each kind.
    pub(super) fn write(&mut self, mix: &Mix, tally: &Tally, span: Micros) -> io::Result<()> {
        let (span, total) = (Duration::from(span), tally.total());
        let start = date().duration_since(self.created_at).unwrap_or_default().saturating_sub(span);
        let (mut lines, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        let mut writer = IntervalLogWriterBuilder::new()
            .with_max_value_divisor(NANOS_PER_MILLI)
            .begin_log_with(&mut lines, &mut serializer)?;
        let kinds = tally.kinds.iter().enumerate().map(|(at, kind)| (Some(mix.label(at)), kind));
        for (label, kind) in [(None, &total)].into_iter().chain(kinds) {
            let tag = label.as_deref().and_then(Tag::new);
            if !kind.latencies.is_empty() && tag.is_some() == label.is_some() {
                let written = writer.write_histogram(&in_nanos(&kind.latencies), start, span, tag);
                written.map_err(io::Error::other)?;
            }
        }
        drop(writer);
        self.file.write_all(&lines)
    }
}

fn in_nanos(micros: &Histogram<u64>) -> Histogram<u64> {
    let mut nanos = Histogram::new_with_bounds(1, micros.high() * 1_000, micros.sigfig())
        .expect("sound bounds");
    for step in micros.iter_recorded() {
        nanos.saturating_record_n(step.value_iterated_to() * 1_000, step.count_at_value());
    }
    nanos
}

#[expect(clippy::disallowed_methods, reason = "the format has dates")]
fn date() -> SystemTime {
    SystemTime::now()
}
