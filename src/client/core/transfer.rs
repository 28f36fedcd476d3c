//! The state of piecewise transfers of long commands and replies. `machine/transfers.rs` drives them.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Time;
use sunstar_base::limits::CALL_MAX;
use sunstar_base::stage::{Handle, Token};

use super::completions::FIRST_INTERNAL_TICKET;
use super::long_call::{CommandKind, LongCall};
use super::unrouted::UnroutedCommand;
use crate::api::Evidence;

/// The maximum piece size. It limits the delay for the group's other commands to a few milliseconds.
pub(super) const PIECE_BYTES_MAX: usize = 512 << 10;

#[derive(Debug)]
pub(super) struct PiecewiseTransfers {
    /// The active transfers, keyed by internal ticket and therefore oldest first.
    pub(super) active: BTreeMap<u64, PiecewiseTransfer>,
    pub(super) last_ticket: u64,
    /// Calls longer than this many bytes are uploaded in pieces.
    pub(super) piece_threshold: usize,
    pub(super) piece_bytes_min: usize,
    /// The commands that wait for free memory to download their large replies, as (submission order, request ID).
    pub(super) fetch_queue: BTreeSet<(u64, u64)>,
    /// The total size of the large replies being fetched. The next two fields are the memory that such fetches may use
    /// now, and the most that they may ever use.
    pub(super) fetching_bytes: usize,
    pub(super) fetch_budget: usize,
    pub(super) fetch_budget_max: usize,
    /// The deadline for reads that wait for memory to fetch a large reply. Each fully fetched reply extends it.
    pub(super) fetch_queue_deadline: Time,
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
    /// The deadline for retrying a read or waiting for memory. Each received piece extends it.
    pub(super) deadline: Time,
    /// The later writes that are held back until this piecewise command has executed, to preserve their order.
    pub(super) held_back_writes: Vec<UnroutedCommand>,
}

#[derive(Debug)]
pub(super) enum TransferPhase {
    Opening,
    /// A piece is being uploaded. Holds the number of bytes uploaded once it is acknowledged.
    Uploading(Token, usize),
    Running(Option<Token>),
    /// The reply cannot be fetched yet, because other replies use up the memory budget.
    AwaitingMemory(Handle, ReplyMetadata),
    Fetching(Handle, ReplyMetadata, Vec<u8>),
    BackingOff(Time),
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
            fetch_queue: BTreeSet::new(),
            fetching_bytes: 0,
            fetch_budget: usize::MAX,
            fetch_queue_deadline: Time(0),
            fetch_budget_max: usize::MAX,
            string_bytes_max: None,
            last_piecewise_write: None,
        }
    }
}

impl PiecewiseTransfers {
    pub(super) fn piece_size(&self, bytes: usize) -> usize {
        (bytes / 4).clamp(self.piece_bytes_min, PIECE_BYTES_MAX)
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
