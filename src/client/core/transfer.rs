//! The state of piecewise transfers of long commands and replies. `machine/transfers.rs` drives them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use sunstar_base::limits::CALL_MAX;
use sunstar_base::stage::{Handle, Token};
use sunstar_base::{GroupId, Micros, Time};

use super::completions::{FIRST_INTERNAL_TICKET, InternalOutcome};
use super::long_call::{CommandKind, LongCall};
use super::piece_windows::{PIECE_BYTES_MAX, PieceWindows};
use super::unrouted::UnroutedCommand;
use crate::api::Evidence;

#[derive(Debug)]
pub(super) struct PiecewiseTransfers {
    /// The active transfers, keyed by internal ticket and therefore oldest first.
    pub(super) active: BTreeMap<u64, PiecewiseTransfer>,
    pub(super) last_ticket: u64,
    /// Calls longer than this many bytes are uploaded in pieces.
    pub(super) piece_threshold: usize,
    pub(super) piece_bytes_min: usize,
    pub(super) windows: PieceWindows,
    /// The transfers that may have pieces to send, in the order of their turns.
    pub(super) send_queue: VecDeque<u64>,
    /// Whether `send_queue` or a window has changed since the last poll.
    pub(super) may_send_pieces: bool,
    /// The commands that wait for free memory to download their large replies, as (submission order, request ID).
    pub(super) fetch_queue: BTreeSet<(u64, u64)>,
    /// The total size of the large replies being fetched. The next two fields are the memory that such fetches may use
    /// now, and the most that they may ever use.
    pub(super) fetching_bytes: usize,
    pub(super) fetch_budget: usize,
    pub(super) fetch_budget_max: usize,
    /// The deadline for reads that wait for memory to fetch a large reply. Each fully fetched reply extends it.
    pub(super) fetch_queue_deadline: Time,
    /// The reads whose group had no room for their replies. Only a group's oldest is repeated, because the group
    /// builds much of the reply at each attempt.
    pub(super) crowded_reads: BTreeSet<(GroupId, u64)>,
    /// The limit on string length, encoded to be sent along with each call. Set only if it is below the default.
    pub(super) string_bytes_max: Option<[u8; 4]>,
    /// With `Options::in_order`, the latest piecewise write submitted since the last poll.
    pub(super) last_piecewise_write: Option<u64>,
}

#[derive(Debug)]
pub(super) struct PiecewiseTransfer {
    /// The caller's ticket for the transfer's first command.
    pub(super) ticket: u64,
    pub(super) submit_order: u64,
    pub(super) kind: CommandKind,
    /// The call to execute. A write frees its body once the upload is complete.
    pub(super) call: LongCall,
    /// Whether the command goes through the Raft log, in which case a large reply is stored in replicated state.
    pub(super) is_logged: bool,
    pub(super) phase: TransferPhase,
    pub(super) progress: PieceProgress,
    /// Whether the last piece waits until all others have arrived. A replica frees a read's reply when its end is fetched,
    /// so an earlier piece that is retried finds it gone. Waiting costs a round trip, so it begins after the first loss.
    pub(super) holds_back_last_piece: bool,
    /// The only reply that a repeated read may have. Later reads of its pipeline are answered, so a newer one is out of order.
    pub(super) required_reply: Option<Handle>,
    /// The group under which the read is in `crowded_reads`.
    pub(super) crowded_group: Option<GroupId>,
    /// When the step in flight began.
    pub(super) step_began_at: Time,
    /// How long the previous step took. The step before the pieces is short, so it tells a far link from a slow one.
    pub(super) round_trip: Micros,
    /// The deadline for retrying a read or waiting for memory. Each received piece extends it.
    pub(super) deadline: Time,
    /// The later writes that are held back until this piecewise command has executed, to preserve their order.
    pub(super) held_back_writes: Vec<UnroutedCommand>,
}

#[derive(Debug)]
pub(super) enum TransferPhase {
    Opening,
    Uploading(Token),
    Running(Option<Token>),
    /// The reply cannot be fetched yet, because other replies use up the memory budget.
    AwaitingMemory(Handle, ReplyMetadata),
    Fetching(Handle, ReplyMetadata, Vec<u8>),
    BackingOff(Time),
    /// The read waits behind an older one in `crowded_reads`.
    AwaitingTurn,
}

/// How far a transfer's latest upload or fetch has come, in bytes: `delivered <= sent <= length`.
#[derive(Debug, Default)]
pub(super) struct PieceProgress {
    pub(super) length: usize,
    pub(super) sent: usize,
    pub(super) delivered: usize,
    /// The number of pieces without an outcome. The transfer's phase changes only while it is zero.
    pub(super) in_flight: usize,
    /// Whether no piece is sent until those in flight have ended. It stays set after a failure.
    pub(super) is_paused: bool,
    /// The outcome of the first piece that has failed for good.
    pub(super) failure: Option<InternalOutcome>,
}

impl PieceProgress {
    pub(super) fn new(length: usize) -> Self {
        Self { length, ..Self::default() }
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.delivered == self.length
    }

    pub(super) const fn has_piece_to_send(&self) -> bool {
        self.sent < self.length && !self.is_paused
    }

    /// Counts the next piece of up to `size` bytes as sent, and returns its place.
    pub(super) fn begin_piece(&mut self, size: usize) -> Range<usize> {
        let start = self.sent;
        self.sent += size.min(self.length - start);
        self.in_flight += 1;
        start..self.sent
    }
}

/// The numeric result and execution details of a call whose reply is fetched in pieces.
pub(super) type ReplyMetadata = (i64, Evidence);

impl Default for PiecewiseTransfers {
    fn default() -> Self {
        Self {
            active: BTreeMap::new(),
            last_ticket: FIRST_INTERNAL_TICKET,
            piece_threshold: CALL_MAX,
            piece_bytes_min: PIECE_BYTES_MAX,
            windows: PieceWindows::default(),
            send_queue: VecDeque::new(),
            may_send_pieces: false,
            fetch_queue: BTreeSet::new(),
            fetching_bytes: 0,
            fetch_budget: usize::MAX,
            fetch_queue_deadline: Time(0),
            fetch_budget_max: usize::MAX,
            crowded_reads: BTreeSet::new(),
            string_bytes_max: None,
            last_piecewise_write: None,
        }
    }
}

impl PiecewiseTransfers {
    pub(super) fn piece_size(&self, bytes: usize) -> usize {
        (bytes / 4).clamp(self.piece_bytes_min, PIECE_BYTES_MAX)
    }

    /// Lets a transfer send pieces from the next poll on.
    pub(super) fn schedule_pieces(&mut self, id: u64) {
        if !self.send_queue.contains(&id) {
            self.send_queue.push_back(id);
        }
        self.may_send_pieces = true;
    }

    /// Returns the transfer ID and length of the next long reply to fetch. Writes past their deadline go first, because
    /// the server keeps their replies only for a while.
    pub(super) fn next_reply_to_fetch(&self, now: Time) -> Option<(u64, usize)> {
        let mut queued = self.fetch_queue.iter().map(|&(_, id)| (id, &self.active[&id]));
        let overdue = queued.clone().find(|(_, it)| !it.call.reads && now >= it.deadline);
        let (id, transfer) = overdue.or_else(|| queued.next())?;
        let TransferPhase::AwaitingMemory(handle, _) = transfer.phase else {
            unreachable!("it is queued")
        };
        Some((id, reply_length(handle)))
    }

    pub(super) fn dequeue_fetch(&mut self, id: u64) -> PiecewiseTransfer {
        let transfer = self.active.remove(&id).expect("it is queued");
        self.fetch_queue.remove(&(transfer.submit_order, id));
        transfer
    }
}

pub(super) fn reply_length(handle: Handle) -> usize {
    usize::try_from(handle.length).unwrap_or(usize::MAX)
}
