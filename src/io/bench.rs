//! Parts of a node's production code, isolated for benchmarks.

mod baseline_ring;

pub use baseline_ring::{BaselineRing, RingCounters, SocketBuffers};

use std::io;
use std::path::Path;
use std::sync::Arc;

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};
use sunstar_reactor::{Input, LogWrite};
use sunstar_wal::{EntryRecord, Log, LogConfig, LogOwner, SegmentId, SegmentWrite};

use super::disk::Disk;
use super::system::{Completion, EventFdNotifier, Features, Interest, Ring, WaitParams, die};

/// A core's on-disk log without a reactor. Appended entries are made durable and then trimmed.
pub struct LogAppender {
    ring: Ring,
    log: Log,
    disk: Disk,
    waker: Arc<EventFdNotifier>,
    /// The index of the last entry, which is the same in every group.
    last_index: Index,
    /// The number of segment files being created. `append` waits for them, so that they do not disturb the next
    /// measurement.
    pending_segment_count: usize,
    /// The following scratch buffers are reused, and are empty between batches.
    queued_writes: Vec<SegmentWrite>,
    completions: Vec<Completion>,
    segments_to_create: Vec<SegmentId>,
}

impl LogAppender {
    /// Creates a log in `directory`, which must be empty and support `O_DIRECT`.
    ///
    /// # Errors
    /// If the ring or a file cannot be created.
    pub fn open(directory: &Path, segment_bytes: u64) -> io::Result<Self> {
        let (mut ring, waker) = (Ring::io_uring(256, Features::ALL)?, EventFdNotifier::new()?);
        ring.watch_fd(0, &waker, Interest::Readable);
        let disk = Disk::open(directory, segment_bytes, true, &[], &waker)?;
        let log = Log::new(LogConfig { owner: LogOwner::default(), segment_bytes, salt_seed: 1 });
        Ok(Self {
            ring,
            log,
            disk,
            waker,
            last_index: Index::ZERO,
            pending_segment_count: 0,
            queued_writes: Vec::new(),
            completions: Vec::new(),
            segments_to_create: Vec::new(),
        })
    }

    /// Appends `batches` batches, `in_flight` at a time, and waits until they are durable. Each batch has one entry of
    /// `payload` per group.
    pub fn append(&mut self, groups: u32, payload: &Bytes, batches: u64, in_flight: usize) {
        let Self { ring, log, disk, waker, last_index, pending_segment_count, completions, .. } =
            self;
        let end = Index(last_index.0 + batches);
        while *last_index < end
            || log.has_staged()
            || log.in_flight() > 0
            || *pending_segment_count > 0
        {
            while log.in_flight() < in_flight {
                if !log.has_staged() && *last_index < end {
                    *last_index = last_index.next();
                    stage_entries(log, groups, *last_index, payload);
                }
                if log.seal_batch(&mut self.queued_writes).is_none() {
                    break;
                }
            }
            for SegmentWrite { id: write, segment, offset, bytes } in self.queued_writes.drain(..) {
                disk.queue_write(LogWrite { write_id: write, segment, offset, bytes });
            }
            log.segments_to_create(&mut self.segments_to_create);
            *pending_segment_count += self.segments_to_create.len();
            self.segments_to_create.drain(..).for_each(|segment| disk.prepare_segment(segment));
            disk.submit(ring);
            ring.wait_blocking(WaitParams { min_events: 1, timeout: Micros::from_secs(1) });
            ring.take_completions(completions);
            for event in completions.drain(..) {
                if let Completion::FileIoDone(transfer, result) = event {
                    disk.complete_io(transfer, result, |input| handle_disk_input(log, &input));
                } else {
                    waker.reset();
                    ring.watch_fd(0, &*waker, Interest::Readable);
                }
            }
            while let Some(input) = disk.poll() {
                *pending_segment_count -= 1;
                handle_disk_input(log, &input);
            }
        }
        for group in 0..groups {
            log.trim(GroupId(group), *last_index);
        }
    }
}

fn stage_entries(log: &mut Log, groups: u32, index: Index, payload: &Bytes) {
    for group in 0..groups {
        let (term, timestamp, payload) = (Term(1), WallTime(index.0), payload.clone());
        let record = EntryRecord { term, index, timestamp, kind: 0, payload };
        log.stage_entry(GroupId(group), record);
    }
}

fn handle_disk_input(log: &mut Log, input: &Input<'_>) {
    match *input {
        Input::LogWritten { write_id } => _ = log.write_completed(write_id),
        Input::SegmentReady { segment } => log.segment_ready(segment),
        Input::SegmentCreationFailed { segment } => {
            die("making a log segment", &format!("no room for {segment}"))
        }
        _ => unreachable!("nothing else was asked for"),
    }
}
