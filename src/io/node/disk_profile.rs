//! The measured speed of a node's disk, which `sunstar check --save` keeps in the data directory.
//!
//! A disk that serves durable writes one at a time, or at a fixed rate, gains nothing from several
//! in flight: each waits behind the others. On such a disk a core issues fewer and larger writes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{io, thread};

use serde::{Deserialize, Serialize};
use sunstar_base::Micros;
use sunstar_base::collections::ColdSort;
use sunstar_wal::BLOCK;

use super::file_system::create_durable_file;
use crate::data_dir::{DataDirError, create_directory, replace_file};
use crate::system::{AlignedBuffer, Clock};

/// The maximum number of log writes in flight per core. The disk profile may lower it.
pub(super) const LOG_WRITES_IN_FLIGHT_MAX: usize = 4;

const FILE_NAME: &str = "disk.json";
/// Bytes of the scratch file that each writer overwrites.
const TEST_FILE_BYTES_PER_WRITER: usize = 1 << 20;
/// The disk counts as saturated at this percentage of its best write rate; more writes in flight gain little.
const SATURATION_PERCENT: u64 = 80;
/// The writes per second at which a disk counts as fast. At this rate, queueing delays a write by at most 1 ms, and the
/// measurement may have been CPU-bound.
const FAST_WRITE_RATE: u64 = 4_000;

/// How fast a disk makes single blocks durable.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DiskProfile {
    /// The write rate and latency for several numbers of concurrent writes, ascending from 1.
    pub(super) durable_writes: [WriteBenchmarkResult; 3],
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct WriteBenchmarkResult {
    pub(super) in_flight: usize,
    pub(super) per_second: u64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
}

impl DiskProfile {
    /// Measures durable block overwrites of a temporary file in `directory` for `duration`.
    pub(super) fn measure(directory: &Path, duration: Micros) -> io::Result<Self> {
        let file = tempfile::Builder::new().make_in(directory, create_durable_file)?.into_file();
        let (mut memory, length) =
            (AlignedBuffer::default(), TEST_FILE_BYTES_PER_WRITER * LOG_WRITES_IN_FLIGHT_MAX);
        memory.ensure_len(length);
        // Use random data, because some virtual disks skip writes of zeros.
        fastrand::fill(&mut memory[..length]);
        file.write_all_at(&memory[..length], 0)?;
        let with =
            |writers| measure_writes(&file, &memory[..BLOCK], writers, Micros(duration.0 / 3));
        Ok(Self { durable_writes: [with(1)?, with(2)?, with(LOG_WRITES_IN_FLIGHT_MAX)?] })
    }

    /// Writes the profile where the node reads it, and returns that path.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, data_dir: &Path) -> Result<PathBuf, DataDirError> {
        let text = serde_json::to_string_pretty(self).expect("numbers only") + "\n";
        create_directory(data_dir)?;
        replace_file(data_dir, FILE_NAME, text.as_bytes())?;
        Ok(data_dir.join(FILE_NAME))
    }

    /// The fewest writes in flight that saturate a slow disk.
    pub(super) fn saturating_depth(&self) -> usize {
        let samples = self.durable_writes.iter();
        let best = samples.clone().map(|sample| sample.per_second).max().unwrap_or(0);
        if best >= FAST_WRITE_RATE {
            return LOG_WRITES_IN_FLIGHT_MAX;
        }
        let enough = best * SATURATION_PERCENT / 100;
        let saturating = samples.filter(|sample| sample.per_second >= enough);
        saturating.map(|sample| sample.in_flight.max(1)).fold(LOG_WRITES_IN_FLIGHT_MAX, usize::min)
    }
}

/// Returns how many log writes each core may have in flight. An invalid disk profile is ignored, since it only affects
/// performance.
pub(super) fn log_write_depth(data_dir: &Path) -> usize {
    let path = data_dir.join(FILE_NAME);
    match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<DiskProfile>(&bytes)?)) {
        Ok(profile) => return profile.saturating_depth(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(
            path = %path.display(),
            %error,
            "ignoring the disk profile: delete it, or run `sunstar check --save` again"
        ),
    }
    LOG_WRITES_IN_FLIGHT_MAX
}

fn measure_writes(
    file: &File,
    block: &[u8],
    in_flight: usize,
    duration: Micros,
) -> io::Result<WriteBenchmarkResult> {
    let clock = Clock::start();
    let started_at = clock.now();
    let per_writer = thread::scope(|scope| {
        let start = |region| scope.spawn(move || time_writes(file, block, region, duration));
        let writers: Vec<_> = (0..in_flight).map(start).collect();
        let results = writers.into_iter().map(|writer| writer.join().expect("it does not panic"));
        results.collect::<io::Result<Vec<_>>>()
    })?;
    let elapsed = clock.now().since(started_at);
    let mut latencies = per_writer.concat();
    latencies.cold_sort();
    Ok(WriteBenchmarkResult {
        in_flight,
        per_second: latencies.len() as u64 * 1_000_000 / elapsed.0.max(1),
        p50_us: latencies[latencies.len() / 2],
        p99_us: latencies[latencies.len() * 99 / 100],
    })
}

/// Writes at least one block, and returns the latency of each in µs.
fn time_writes(file: &File, block: &[u8], region: usize, duration: Micros) -> io::Result<Vec<u64>> {
    let (clock, mut latencies) = (Clock::start(), Vec::new());
    let end = clock.now() + duration;
    while latencies.is_empty() || clock.now() < end {
        let offset = region * TEST_FILE_BYTES_PER_WRITER
            + latencies.len() * BLOCK % TEST_FILE_BYTES_PER_WRITER;
        let started_at = clock.now();
        file.write_all_at(block, offset as u64)?;
        latencies.push(clock.now().since(started_at).0);
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_uses_the_fewest_writes_that_saturate_the_disk() {
        let sample = |(in_flight, per_second)| WriteBenchmarkResult {
            in_flight,
            per_second,
            p50_us: 1,
            p99_us: 1,
        };
        for (samples, expected) in [
            ([(1, 9_000), (2, 9_000), (4, 9_000)], 4),
            ([(1, 900), (2, 1_700), (4, 3_000)], 4),
            ([(1, 1_600), (2, 2_900), (4, 3_000)], 2),
            ([(1, 118), (2, 120), (4, 121)], 1),
            // The following values occur only in hand-edited profiles.
            ([(0, 0); 3], 1),
            ([(99, 100); 3], 4),
        ] {
            let profile = DiskProfile { durable_writes: samples.map(sample) };
            assert_eq!(profile.saturating_depth(), expected, "{samples:?}");
        }
    }
}
