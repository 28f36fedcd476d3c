//! Sends entries and snapshots to one peer no faster than its link carries them.
//!
//! A transport queues frames in order. Megabytes in that queue would hold up pings and heartbeats, which causes elections,
//! and answers, which causes repeats. So large notes wait here, and leave in pieces as the window allows.
//!
//! Each ping carries a *mark*, which its pong returns. That acknowledges all bytes before it. Each piece travels with a
//! ping of its own, and is sent again if a later mark returns first.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range, RangeInclusive};
use std::rc::{Rc, Weak};

use sunstar_base::{GroupId, Index, Micros, Term, Time};
use sunstar_raft::hosting::Window;

use super::frame::Piece;

const WINDOW_BYTES: RangeInclusive<u64> = 32 << 10..=16 << 20;
/// The pieces that fill a window, and the largest.
const PIECES_PER_WINDOW: usize = 4;
const PIECE_BYTES_MAX: usize = 1 << 20;
/// Bytes of waiting notes, past which further ones are dropped.
pub(super) const QUEUED_BYTES_MAX: usize = 64 << 20;
/// A note of this size takes its receiver a while to store, and is not repeated meanwhile.
const LARGE_BYTES: usize = 512 << 10;
/// The most marks that are remembered of a silent peer, besides those of pieces.
const MARKS_MAX: usize = 64;

/// The notes of one queue stay in order. Queues take turns, so that no group waits for another's large note.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Queue {
    Log(GroupId),
    Snapshot(GroupId),
}

/// Is the same for a note and its repeat.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Entries { log: GroupId, term: Term, after: Index },
    Chunk { transfer: u64, sequence: u64 },
}

/// An encoded note that had to wait.
pub(super) struct Parcel {
    pub number: u64,
    pub queue: Queue,
    pub subject: Option<Subject>,
    pub bytes: Vec<u8>,
}

/// Some bytes of a parcel.
pub(super) struct Part(Rc<Parcel>, Range<usize>);

struct Mark {
    number: u64,
    sent_at: Time,
    /// The link's `sent`, and its bytes in flight, when the mark left.
    end: u64,
    in_flight: u64,
    piece: Option<Part>,
}

pub(super) struct Link {
    window: Window,
    election_timeout: Micros,
    /// Bytes since the link began: `acknowledged <= marked <= sent`.
    acknowledged: u64,
    marked: u64,
    sent: u64,
    /// The marks that have not returned, oldest first.
    marks: VecDeque<Mark>,
    /// No queue is empty.
    queues: BTreeMap<Queue, VecDeque<Part>>,
    queued_bytes: usize,
    /// The queue that had the last turn.
    served: Queue,
    /// Pieces to send again. They keep their bounds, by which the receiver knows copies.
    lost: VecDeque<Part>,
    /// A subject is not repeated while its parcel exists, nor before the time.
    subjects: BTreeMap<Subject, (Weak<Parcel>, Time)>,
}

impl Link {
    pub(super) fn new(election_timeout: Micros) -> Self {
        Self {
            window: Window::new(WINDOW_BYTES, election_timeout),
            election_timeout,
            acknowledged: 0,
            marked: 0,
            sent: 0,
            marks: VecDeque::new(),
            queues: BTreeMap::new(),
            queued_bytes: 0,
            served: Queue::Log(GroupId(0)),
            lost: VecDeque::new(),
            subjects: BTreeMap::new(),
        }
    }

    /// Whether a note on this subject is still on its way.
    pub(super) fn carries(&self, now: Time, subject: Subject) -> bool {
        self.subjects
            .get(&subject)
            .is_some_and(|(parcel, until)| parcel.strong_count() > 0 || now < *until)
    }

    /// Counts a note of this size as sent, if it may leave at once.
    pub(super) fn maybe_pass(&mut self, bytes: usize) -> bool {
        let passes = self.queues.is_empty()
            && self.lost.is_empty()
            && bytes < LARGE_BYTES
            && self.sent - self.acknowledged + bytes as u64 <= self.window.bytes();
        self.sent += if passes { bytes as u64 } else { 0 };
        passes
    }

    pub(super) fn enqueue(&mut self, parcel: Parcel) {
        if self.queued_bytes >= QUEUED_BYTES_MAX {
            return;
        }
        let (length, parcel) = (parcel.bytes.len(), Rc::new(parcel));
        self.queued_bytes += length;
        self.subjects.extend(parcel.subject.map(|it| (it, (Rc::downgrade(&parcel), Time(0)))));
        self.queues.entry(parcel.queue).or_default().push_back(Part(parcel, 0..length));
    }

    /// Takes what may leave next, and counts it as sent.
    pub(super) fn take_part(&mut self) -> Option<Part> {
        if self.sent - self.acknowledged >= self.window.bytes() {
            return None;
        }
        let part = self.lost.pop_front().or_else(|| self.take_queued())?;
        self.sent += part.1.len() as u64;
        Some(part)
    }

    fn take_queued(&mut self) -> Option<Part> {
        let mut later = self.queues.range((Bound::Excluded(self.served), Bound::Unbounded));
        self.served = *later.next().or(self.queues.first_key_value())?.0;
        let window = usize::try_from(self.window.bytes()).expect("within `WINDOW_BYTES`");
        let queue = self.queues.get_mut(&self.served)?;
        let Part(parcel, Range { start, end }) = queue.pop_front()?;
        let cut = end.min(start + (window / PIECES_PER_WINDOW).min(PIECE_BYTES_MAX));
        if cut < end {
            queue.push_front(Part(parcel.clone(), cut..end));
        } else if queue.is_empty() {
            self.queues.remove(&self.served);
        }
        self.queued_bytes -= cut - start;
        Some(Part(parcel, start..cut))
    }

    /// Whether the window could close before the next regular ping returns.
    pub(super) fn wants_mark(&self) -> bool {
        self.sent - self.marked >= self.window.bytes() / 2
    }

    /// A ping with this mark leaves, after all that was counted as sent, and in one frame with `piece`.
    pub(super) fn mark(&mut self, now: Time, number: u64, piece: Option<Part>) {
        if self.marks.len() >= MARKS_MAX
            && let Some(oldest) = self.marks.iter().position(|mark| mark.piece.is_none())
        {
            self.marks.remove(oldest);
        }
        self.marked = self.sent;
        let in_flight = self.sent - self.acknowledged;
        self.marks.push_back(Mark { number, sent_at: now, end: self.sent, in_flight, piece });
    }

    /// A pong has returned this mark.
    pub(super) fn acknowledge(&mut self, now: Time, number: u64) {
        let Some(at) = self.marks.iter().position(|mark| mark.number == number) else { return };
        self.lost.extend(self.marks.drain(..at).filter_map(|mark| mark.piece));
        let mark = self.marks.pop_front().expect("found just now");
        self.acknowledged = mark.end;
        self.window.acknowledged(now, mark.sent_at, mark.in_flight);
        let large = mark.piece.filter(|part| part.0.bytes.len() >= LARGE_BYTES);
        if let Some((_, until)) = large.and_then(|part| self.subjects.get_mut(&part.0.subject?)) {
            *until = now + Micros(self.election_timeout.0 / 2);
        }
    }

    pub(super) fn forget_delivered(&mut self, now: Time) {
        self.subjects.retain(|_, (parcel, until)| parcel.strong_count() > 0 || now < *until);
    }
}

impl Part {
    /// The note, if it is small and whole. It then leaves as it is, and its loss is left to Raft.
    pub(super) fn as_note(&self) -> Option<&[u8]> {
        Some(&self.0.bytes[..])
            .filter(|note| note.len() == self.1.len() && note.len() < LARGE_BYTES)
    }

    pub(super) fn as_piece(&self) -> Piece<'_> {
        let Self(parcel, range) = self;
        Piece {
            note: parcel.number,
            length: parcel.bytes.len(),
            offset: range.start,
            bytes: &parcel.bytes[range.clone()],
        }
    }
}
