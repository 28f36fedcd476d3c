//! How a log segment comes to be: a file of zeros, made beside the log without holding it up.
//!
//! A segment appears under its name only at its full length with every block written, because a durable
//! write into blocks written before is the cheapest there is. But zeros fill the disk's queue, and the log's
//! own writes wait behind them. So they are written a little at a time with long rests between, and faster only
//! while the log itself is fast:
//!
//! ```text
//!  log    ──▂──▂──▂──▂──▂──      zeros  █────────────────█──────    a seventeenth of the time
//!  log    ▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆▆      zeros  ██─███─██─██──███─███─    as much as the log writes
//! ```
//!
//! When the log stands still for want of the file, it is taken into use at once, with blocks that are allocated and
//! not written: slower writes are better than none.
//!
//! Before a core's first segment exists no client is served, and there is no log to hold up. So its
//! zeros are written without rests, and after [`FIRST_TIME_MAX`] it is taken into use as it is
//! ([`create_first_segment`]).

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
    Bell, BlockMemory, Clock, Flag, Mailbox, Worker, die, direct_io, is_disk_full,
};

/// Bytes zeroed at a time: a log write that comes meanwhile waits for them.
pub(super) const ZEROES: usize = 64 << 10;

/// The rest after each write of zeros, as a multiple of the time that the write took.
const RESTS: u64 = 16;

/// The longest rest between two writes of zeros: after a slow write the log may be faster again.
const REST_MAX: Micros = Micros::from_millis(50);

/// Bytes zeroed at a time while there is no log yet: as fast as the disk goes.
const FIRST_ZEROES: usize = 1 << 20;

/// How long the zeros of a first segment may keep a node from serving. A usual disk needs less; on a slow one the
/// rest of the segment is allocated only.
const FIRST_TIME_MAX: Micros = Micros::from_millis(300);

/// Creates a core's segments in the background, in the order they were asked for.
pub(super) struct Creator {
    /// Bytes that the log has written. Shared because the worker paces each write by it; only the core changes it.
    written: Arc<AtomicU64>,
    /// The unfinished segments, each with the flag that ends its zeroing.
    ordered: VecDeque<(SegmentId, Flag)>,
    worker: Worker<(SegmentId, Pace)>,
    /// The finished segments' files; `None` for one that found the disk full.
    done: Receiver<Option<File>>,
}

/// How fast a segment is zeroed beside a running log.
struct Pace {
    written: Arc<AtomicU64>,
    /// `written` when the segment was asked for.
    written_before: u64,
    hurry: Flag,
}

impl Creator {
    pub(super) fn start(directory: &Path, length: u64, bell: &Arc<Bell>) -> io::Result<Self> {
        let ((mailbox, done), directory) = (Mailbox::new(bell), directory.to_owned());
        let worker = Worker::start("segments", move |(segment, pace): (SegmentId, Pace), stop| {
            let go_on = |zeroed, took| {
                pace.hurry.rest(pace.rest_after(zeroed, took));
                // A segment that is not zeroed would slow the log down after the next start.
                if stop.is_raised() {
                    Err(io::ErrorKind::Interrupted.into())
                } else {
                    Ok(!pace.hurry.is_raised())
                }
            };
            match create_segment(&directory, segment, length, ZEROES, go_on) {
                Ok(file) => mailbox.post(Some(file)),
                Err(_) if stop.is_raised() => {}
                Err(error) if is_disk_full(&error) => {
                    // The segment is tried again every second, and the status reports the full
                    // disk.
                    tracing::debug!(%segment, %error, "no room for a log segment");
                    mailbox.post(None);
                }
                Err(error) => die("creating a log segment", &error),
            }
        })?;
        Ok(Self { written: Arc::default(), ordered: VecDeque::new(), worker, done })
    }

    pub(super) fn note_written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn order(&mut self, segment: SegmentId) {
        let (written, hurry) = (self.written.clone(), Flag::default());
        let written_before = written.load(Ordering::Relaxed);
        self.ordered.push_back((segment, hurry.clone()));
        self.worker.give((segment, Pace { written, written_before, hurry }));
    }

    /// Ends the zeroing of `segment`, and of the segments queued before it.
    pub(super) fn hurry(&self, segment: SegmentId) {
        let ahead = self.ordered.iter().rev().skip_while(|(other, _)| *other != segment);
        ahead.for_each(|(_, hurry)| hurry.raise());
    }

    pub(super) fn poll(&mut self) -> Option<(SegmentId, Option<File>)> {
        let file = self.done.try_recv().ok()?;
        let (segment, _) = self.ordered.pop_front().expect("it was ordered");
        Some((segment, file))
    }
}

impl Pace {
    /// The rest after a write of zeros: none while the log has written more than is zeroed. A file
    /// is asked for when the log has room for one and a half others, so at the log's own pace it is
    /// ready in time.
    fn rest_after(&self, zeroed: u64, took: Micros) -> Micros {
        let is_behind = zeroed < self.written.load(Ordering::Relaxed) - self.written_before;
        if is_behind { Micros(0) } else { Micros(took.0 * RESTS).min(REST_MAX) }
    }
}

/// Creates the segment that a core's log begins with, before anything runs that it could hold up.
pub(crate) fn create_first_segment(
    directory: &Path,
    segment: SegmentId,
    length: u64,
    is_zeroed: bool,
) -> io::Result<()> {
    let clock = Clock::start();
    let until = clock.now() + FIRST_TIME_MAX;
    create_segment(directory, segment, length, FIRST_ZEROES, |_, _| {
        Ok(is_zeroed && clock.now() < until)
    })
    .map(drop)
}

/// Creates a segment durably, or leaves nothing of it. After each slice of zeros `go_on` is told how many bytes are
/// zeroed and how long the slice took.
fn create_segment(
    directory: &Path,
    segment: SegmentId,
    length: u64,
    slice: usize,
    go_on: impl Fn(u64, Micros) -> io::Result<bool>,
) -> io::Result<File> {
    let path = directory.join(segment_name(segment));
    let temporary = path.with_extension("log.tmp");
    if let Err(error) = write_zeroes(&temporary, length, slice, go_on) {
        // This frees the room. A file that stays does no harm.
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
    go_on: impl Fn(u64, Micros) -> io::Result<bool>,
) -> io::Result<()> {
    let file = create_direct(path)?;
    let is_allocated = direct_io::allocate(&file, length)?;
    let (clock, mut zeroes) = (Clock::start(), BlockMemory::default());
    zeroes.make_room(slice);
    for offset in (0..length).step_by(slice) {
        let count = usize::try_from(length - offset).map_or(slice, |left| left.min(slice));
        let began = clock.now();
        write_blocks(&file, &zeroes[..count], offset)?;
        if !go_on(offset + count as u64, clock.now().since(began))? && is_allocated {
            break;
        }
    }
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_rest_unless_the_log_catches_up_with_them() {
        let pace =
            Pace { written: Arc::new(1_500.into()), written_before: 1_000, hurry: Flag::default() };
        assert_eq!(pace.rest_after(500, Micros(10)), Micros(10 * RESTS));
        assert_eq!(pace.rest_after(500, REST_MAX), REST_MAX);
        assert_eq!(pace.rest_after(499, Micros(10)), Micros(0));
    }

    #[test]
    fn a_hurried_segment_does_not_wait_for_the_zeros_of_those_before_it() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let mut creator =
            Creator::start(directory.path(), ZEROES as u64, &Bell::new().unwrap()).unwrap();
        (1..=3).for_each(|segment| creator.order(SegmentId(segment)));
        creator.hurry(SegmentId(2));
        assert!(creator.ordered.iter().map(|(_, hurry)| hurry.is_raised()).eq([true, true, false]));
    }
}
