//! Creates zero-filled log segments in the background, without delaying log writes.
//!
//! A segment appears under its name only at its full length with every block written, because a durable write into
//! blocks written before is the cheapest there is. But zeros fill the disk's queue, and the log's own writes wait
//! behind them. So they are written a little at a time with long pauses, and faster only while the log itself is fast:
//!
//! ```text
//!  log    ──▂──▂──▂──▂──▂──      zeros  █────────────────█──────    a seventeenth of the time
//!  log    ▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆      zeros  ██─███─██─██──███─███─    as much as the log writes
//! ```
//!
//! If the log is blocked on the new file, the file is used at once, with blocks that are allocated and not written:
//! slower writes are better than none.
//!
//! Before a core's first segment exists no client is served, and there is no log to hold up. So its zeros are written
//! without pauses, and after [`STARTUP_ZEROING_TIME`] it is used as it is ([`create_first_segment`]).

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;

use sunstar_base::Micros;
use sunstar_wal::SegmentId;

use super::files::{create_direct, open_segment, segment_name, sync_directory, write_blocks};
use crate::system::{
    AlignedBuffer, CancelFlag, Clock, EventFdNotifier, WakingSender, Worker, die, direct_io,
    is_disk_full,
};

/// The bytes per write when zero-filling a new segment. A concurrent log write waits for it, but each write also costs CPU
/// time whatever its size. Cloud disks count up to this size as one operation.
pub(super) const ZERO_CHUNK_BYTES: usize = 256 << 10;

/// The pause after each write that zero-fills a new log segment, as a multiple of that write's duration.
const ZEROING_PAUSE_FACTOR: u64 = 16;

/// The longest pause while zero-filling a new segment. It is capped because log writes may speed up meanwhile.
const ZEROING_PAUSE_MAX: Micros = Micros::from_millis(50);

/// The size of one write of zeros for a core's first segment, which is not throttled.
const STARTUP_CHUNK_BYTES: usize = 1 << 20;

/// How long zeroing the first segment may delay startup. A typical disk needs less; on a slow one the rest of the
/// segment is only allocated.
const STARTUP_ZEROING_TIME: Micros = Micros::from_millis(300);

/// Creates a core's segments in the background, in the order they were asked for.
pub(super) struct SegmentCreator {
    /// The total bytes written to the log. The core updates it, and the worker reads it to throttle zeroing.
    log_bytes_written: Arc<AtomicU64>,
    /// The log segments still being created, each with a flag that cancels its zero-filling.
    pending: VecDeque<(SegmentId, CancelFlag)>,
    worker: Worker<(SegmentId, ZeroingThrottle)>,
    /// The files of finished segments; `None` if the disk was full.
    created_files: Receiver<Option<File>>,
}

/// Throttles the zeroing of a segment according to the log's write rate.
struct ZeroingThrottle {
    log_bytes_written: Arc<AtomicU64>,
    /// The total bytes that had been written to the log when the new segment was requested.
    log_bytes_at_start: u64,
    cancel: CancelFlag,
}

impl SegmentCreator {
    pub(super) fn start(
        directory: &Path,
        length: u64,
        bell: &Arc<EventFdNotifier>,
    ) -> io::Result<Self> {
        let ((mailbox, created_files), directory) = (WakingSender::new(bell), directory.to_owned());
        let worker = Worker::start(
            "segments",
            move |(segment, throttle): (SegmentId, ZeroingThrottle), stop| {
                let keep_going = |zeroed, elapsed| {
                    throttle.cancel.sleep(throttle.pause_after_write(zeroed, elapsed));
                    // On shutdown, discard the partly zeroed segment: it would slow the log after a restart.
                    if stop.is_raised() {
                        Err(io::ErrorKind::Interrupted.into())
                    } else {
                        Ok(!throttle.cancel.is_raised())
                    }
                };
                match create_segment(&directory, segment, length, ZERO_CHUNK_BYTES, keep_going) {
                    Ok(file) => mailbox.post(Some(file)),
                    Err(_) if stop.is_raised() => {}
                    Err(error) if is_disk_full(&error) => {
                        // Log only at debug level: creation is retried every second, and the status shows the full disk.
                        tracing::debug!(%segment, %error, "no room for a log segment");
                        mailbox.post(None);
                    }
                    Err(error) => die("creating a log segment", &error),
                }
            },
        )?;
        let log_bytes_written = Arc::default();
        Ok(Self { log_bytes_written, pending: VecDeque::new(), worker, created_files })
    }

    pub(super) fn record_log_write(&self, bytes: usize) {
        self.log_bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn request(&mut self, segment: SegmentId) {
        let (log_bytes_written, cancel) = (self.log_bytes_written.clone(), CancelFlag::default());
        let log_bytes_at_start = log_bytes_written.load(Ordering::Relaxed);
        self.pending.push_back((segment, cancel.clone()));
        self.worker
            .submit((segment, ZeroingThrottle { log_bytes_written, log_bytes_at_start, cancel }));
    }

    /// Stops zero-filling `segment` and the segments queued before it, so that the log can use them sooner.
    pub(super) fn skip_zeroing(&self, segment: SegmentId) {
        let ahead = self.pending.iter().rev().skip_while(|(other, _)| *other != segment);
        ahead.for_each(|(_, cancel)| cancel.raise());
    }

    pub(super) fn poll(&mut self) -> Option<(SegmentId, Option<File>)> {
        let file = self.created_files.try_recv().ok()?;
        let (segment, _) = self.pending.pop_front().expect("it was ordered");
        Some((segment, file))
    }
}

impl ZeroingThrottle {
    /// Returns how long to pause after a write of zeros. There is no pause if the log has grown faster than the
    /// zeroing. Keeping pace is enough, because a segment is requested while the log still has space for 1.5 segments.
    fn pause_after_write(&self, zeroed: u64, elapsed: Micros) -> Micros {
        let is_behind =
            zeroed < self.log_bytes_written.load(Ordering::Relaxed) - self.log_bytes_at_start;
        let pause = Micros(elapsed.0 * ZEROING_PAUSE_FACTOR).min(ZEROING_PAUSE_MAX);
        if is_behind { Micros(0) } else { pause }
    }
}

/// Creates a core's first log segment. Zeroing is not throttled, because no log is running yet.
pub(crate) fn create_first_segment(
    directory: &Path,
    segment: SegmentId,
    length: u64,
    is_zeroed: bool,
) -> io::Result<()> {
    let clock = Clock::start();
    let until = clock.now() + STARTUP_ZEROING_TIME;
    let keep_going = |_, _| Ok(is_zeroed && clock.now() < until);
    create_segment(directory, segment, length, STARTUP_CHUNK_BYTES, keep_going).map(drop)
}

/// Creates a segment durably, or leaves no file behind. After each write of zeros, `keep_going` gets the bytes zeroed
/// so far and the write's duration, and returns whether to continue.
fn create_segment(
    directory: &Path,
    segment: SegmentId,
    length: u64,
    slice: usize,
    keep_going: impl Fn(u64, Micros) -> io::Result<bool>,
) -> io::Result<File> {
    let path = directory.join(segment_name(segment));
    let temporary = path.with_extension("log.tmp");
    if let Err(error) = write_zeroes(&temporary, length, slice, keep_going) {
        // Free the disk space. A leftover temporary file is harmless.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    fs::rename(&temporary, &path)?;
    if let Err(error) = sync_directory(directory) {
        die("syncing the log's directory", &error);
    }
    open_segment(directory, segment)
}

fn write_zeroes(
    path: &Path,
    length: u64,
    slice: usize,
    keep_going: impl Fn(u64, Micros) -> io::Result<bool>,
) -> io::Result<()> {
    let file = create_direct(path)?;
    let is_allocated = direct_io::try_fallocate(&file, length)?;
    let (clock, mut zeroes) = (Clock::start(), AlignedBuffer::default());
    zeroes.ensure_len(slice);
    for offset in (0..length).step_by(slice) {
        let count =
            usize::try_from(length - offset).map_or(slice, |remaining| remaining.min(slice));
        let started_at = clock.now();
        write_blocks(&file, &zeroes[..count], offset)?;
        if !keep_going(offset + count as u64, clock.now().since(started_at))? && is_allocated {
            break;
        }
    }
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeroing_pauses_unless_it_lags_behind_the_log() {
        let (log_bytes_written, cancel) = (Arc::new(1_500.into()), CancelFlag::default());
        let throttle = ZeroingThrottle { log_bytes_written, log_bytes_at_start: 1_000, cancel };
        let pause = throttle.pause_after_write(500, Micros(10));
        assert_eq!(pause, Micros(10 * ZEROING_PAUSE_FACTOR));
        assert_eq!(throttle.pause_after_write(500, ZEROING_PAUSE_MAX), ZEROING_PAUSE_MAX);
        assert_eq!(throttle.pause_after_write(499, Micros(10)), Micros(0));
    }

    #[test]
    fn skipping_zeroing_also_applies_to_earlier_segments() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let (length, notifier) = (ZERO_CHUNK_BYTES as u64, EventFdNotifier::new().unwrap());
        let mut creator = SegmentCreator::start(directory.path(), length, &notifier).unwrap();
        (1..=3).for_each(|segment| creator.request(SegmentId(segment)));
        creator.skip_zeroing(SegmentId(2));
        assert!(creator.pending.iter().map(|(_, hurry)| hurry.is_raised()).eq([true, true, false]));
    }
}
