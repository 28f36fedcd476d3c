//! Parts of a node by themselves, for benchmarks: the code that serves, without what is around it.

mod floor_ring;

pub use floor_ring::{FloorCounts, FloorRing, Mailbox};

use std::io;
use std::path::Path;
use std::sync::Arc;

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};
use sunstar_reactor::{Input, LogWrite};
use sunstar_wal::{EntryRecord, Identity, Log, LogConfig, SegmentId, Write};

use super::disk::Disk;
use super::system::{Bell, Completion, Features, Interest, Ring, Wait, die};

/// A core's log on its disk, without a reactor: what is appended is durable, and forgotten.
pub struct LogAppender {
    ring: Ring,
    log: Log,
    disk: Disk,
    bell: Arc<Bell>,
    /// The index of the last entry, which is the same in every group.
    last: Index,
    /// How many segment files are being made. `append` waits for them, so that they do not disturb
    /// the next measurement.
    preparing: usize,
    /// Buffers that are reused, and empty between batches.
    writes: Vec<Write>,
    events: Vec<Completion>,
    wanted: Vec<SegmentId>,
}

impl LogAppender {
    /// A new log in `directory`, which is empty and on a file system with `O_DIRECT`.
    ///
    /// # Errors
    /// If the system refuses a ring or a file.
    pub fn open(directory: &Path, segment_bytes: u64) -> io::Result<Self> {
        let (mut ring, bell) = (Ring::io_uring(256, Features::ALL)?, Bell::new()?);
        ring.watch(0, &bell, Interest::Readable);
        let disk = Disk::open(directory, segment_bytes, true, &[], &bell)?;
        let log = Log::new(LogConfig { identity: Identity::default(), segment_bytes, seed: 1 });
        Ok(Self {
            ring,
            log,
            disk,
            bell,
            last: Index::ZERO,
            preparing: 0,
            writes: Vec::new(),
            events: Vec::new(),
            wanted: Vec::new(),
        })
    }

    /// Appends `batches` batches, each of one entry of `payload` for every one of `groups` groups,
    /// `in_flight` of them at a time, and waits until they are durable.
    pub fn append(&mut self, groups: u32, payload: &Bytes, batches: u64, in_flight: usize) {
        let Self { ring, log, disk, bell, last, preparing, writes, events, wanted } = self;
        let end = Index(last.0 + batches);
        while *last < end || log.has_staged() || log.in_flight() > 0 || *preparing > 0 {
            while log.in_flight() < in_flight {
                if !log.has_staged() && *last < end {
                    *last = last.next();
                    stage(log, groups, *last, payload);
                }
                if log.seal(writes).is_none() {
                    break;
                }
            }
            for Write { write, segment, offset, bytes } in writes.drain(..) {
                disk.write(LogWrite { write, segment, offset, bytes });
            }
            log.segments_wanted(wanted);
            *preparing += wanted.len();
            wanted.drain(..).for_each(|segment| disk.prepare(segment));
            disk.submit(ring);
            ring.wait(Wait { events: 1, at_most: Micros::from_secs(1) });
            ring.take_completions(events);
            for event in events.drain(..) {
                if let Completion::Transferred(transfer, result) = event {
                    disk.complete(transfer, result, |input| take(log, &input));
                } else {
                    bell.silence();
                    ring.watch(0, &*bell, Interest::Readable);
                }
            }
            while let Some(input) = disk.poll() {
                *preparing -= 1;
                take(log, &input);
            }
        }
        for group in 0..groups {
            log.trim(GroupId(group), *last);
        }
    }
}

fn stage(log: &mut Log, groups: u32, index: Index, payload: &Bytes) {
    for group in 0..groups {
        let (term, timestamp, payload) = (Term(1), WallTime(index.0), payload.clone());
        let record = EntryRecord { term, index, timestamp, kind: 0, payload };
        log.stage_entry(GroupId(group), record);
    }
}

fn take(log: &mut Log, input: &Input<'_>) {
    match *input {
        Input::LogWritten { write } => _ = log.written(write),
        Input::SegmentReady { segment } => log.segment_ready(segment),
        Input::SegmentFailed { segment } => {
            die("making a log segment", &format!("no room for {segment}"))
        }
        _ => unreachable!("nothing else was asked for"),
    }
}
