//! The disk's own figure: how long a bare durable write takes.
//!
//! Shared machines have spells, of seconds to minutes, in which it is ten times its usual, and moments in which
//! nothing is written at all; a result means little without it. A probe writes one 4 KiB block at a time,
//! `O_DIRECT|O_DSYNC`, over blocks that were written before: what a log at its best does.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::error::BenchError;
use crate::figures::median;

const BLOCK: usize = 4096;
const BLOCKS: usize = 64;
const SAMPLES: usize = 200;
/// On a slow disk, fewer samples.
const PATIENCE: Duration = Duration::from_secs(2);
/// Between two writes of a watch.
const SPACING: Duration = Duration::from_millis(5);

/// A file that is written over and over. Removed with its owner.
struct Probe {
    path: PathBuf,
    file: File,
    /// One block more than there is in the file: some of it begins where a block may.
    memory: Vec<u8>,
    writes: usize,
}

impl Probe {
    fn create(directory: &Path) -> Result<Self, BenchError> {
        let path = directory.join("probe");
        let file = open_direct(&path)?;
        let probe = Self { path, file, memory: vec![0xA5; BLOCK * (BLOCKS + 1)], writes: 0 };
        probe.write_at(BLOCKS, 0)?;
        Ok(probe)
    }

    /// Writes one block. Returns how long that took.
    fn write(&mut self) -> Result<Duration, BenchError> {
        let started = Instant::now();
        self.write_at(1, self.writes % BLOCKS)?;
        self.writes += 1;
        Ok(started.elapsed())
    }

    fn write_at(&self, blocks: usize, place: usize) -> Result<(), BenchError> {
        let start = self.memory.as_ptr().align_offset(BLOCK);
        let bytes = &self.memory[start..start + BLOCK * blocks];
        let written = self.file.write_all_at(bytes, (place * BLOCK) as u64);
        written.map_err(BenchError::io("a durable write"))
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        // What cannot be removed now goes with the directory.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Returns the median of the time a bare durable overwrite of 4 KiB takes in `directory`, in µs.
///
/// # Errors
/// If the file system refuses, such as one without `O_DIRECT`.
pub(crate) fn durable_write_us(directory: &Path) -> Result<f64, BenchError> {
    let mut probe = Probe::create(directory)?;
    let deadline = Instant::now() + PATIENCE;
    let mut samples = vec![probe.write()?];
    while samples.len() < SAMPLES && Instant::now() < deadline {
        samples.push(probe.write()?);
    }
    Ok(median(samples.iter().map(|time| time.as_secs_f64() * 1e6)))
}

/// Creates an empty file whose writes are direct and durable.
pub(crate) fn open_direct(path: &Path) -> Result<File, BenchError> {
    let mut options = File::options();
    options.create(true).truncate(true).read(true).write(true);
    // As the server's log; what `rustix` calls DSYNC is O_SYNC.
    options.custom_flags(libc::O_DIRECT | libc::O_DSYNC);
    let what = format!("{}: O_DIRECT refused? choose another --dir", path.display());
    options.open(path).map_err(BenchError::io(what))
}

/// Writes to the disk that `directory` is on now and then, beside what is measured, until `end` is set.
///
/// # Errors
/// If the file system refuses, such as one without `O_DIRECT`; from the thread, if a write failed.
pub(crate) fn watch(
    directory: &Path,
    end: Arc<AtomicBool>,
) -> Result<JoinHandle<Result<Waits, BenchError>>, BenchError> {
    let mut probe = Probe::create(directory)?;
    Ok(std::thread::spawn(move || {
        let mut waits = Waits::default();
        loop {
            let took = probe.write()?;
            waits.0.push((Instant::now(), took));
            if end.load(Ordering::Relaxed) {
                return Ok(waits);
            }
            std::thread::sleep(SPACING);
        }
    }))
}

/// When each write ended and how long it took, in order.
#[derive(Debug, Default)]
pub(crate) struct Waits(Vec<(Instant, Duration)>);

impl Waits {
    /// The longest of those that ended between `from` and `to`.
    pub(crate) fn longest(&self, from: Instant, to: Instant) -> Duration {
        let those = self.0.iter().filter(|&&(ended, _)| (from..to).contains(&ended));
        those.map(|&(_, took)| took).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_has_written_and_leaves_nothing_behind() {
        // Where temporary files go may be in memory, without O_DIRECT.
        let directory = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a directory");
        let from = Instant::now();
        let end = Arc::new(AtomicBool::new(false));
        let thread = watch(directory.path(), end.clone()).expect("a disk with O_DIRECT");
        end.store(true, Ordering::Relaxed);
        let waits = thread.join().expect("it does not panic").expect("it can be written to");
        let to = Instant::now();
        assert!(waits.longest(from, to) > Duration::ZERO);
        assert_eq!(waits.longest(to, to + SPACING), Duration::ZERO);
        assert_eq!(std::fs::read_dir(directory.path()).expect("readable").count(), 0);
    }
}
