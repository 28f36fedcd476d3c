//! Tracks the import of one slot from another group: the pieces requested, their arrival, and the space reserved.

use std::collections::VecDeque;

use sunstar_base::backoff::Backoff;
use sunstar_base::{GroupId, Index, Micros, Time};
use sunstar_kv::ImportProgress;
use sunstar_wire::retries::Repeat;

use super::effects::MigrationEffects;
use super::import_budget::{INITIAL_RESERVATION_MAX, ImportBudget};
use super::source::SourceGroup;
use super::view::MigrationInputs;

/// How long a leader waits for a control entry to be applied, or for capacity, before it checks again.
pub(super) const IMPORT_RECHECK_DELAY: Micros = Micros::from_millis(100);

/// The backoff for asking again for a slot that the source group has queued for sending. Asking again matters only if
/// the source forgets its queue, and its own messages offering the slot are lost too.
const QUEUED_SLOT_RETRY_BACKOFF: Backoff = Backoff::from_millis(4_000, 16_000);

/// The number of unanswered retries after which the source and destination groups' leaders are looked up again.
const RETRIES_BEFORE_LEADER_LOOKUP: u32 = 3;

/// How long a piece may be overdue before its fetch is dropped in favour of other slots.
const OVERDUE_FETCH_TIMEOUT: Micros = Micros::from_secs(1);

/// How often a logged piece may be rejected by the state machine before the import restarts.
const REJECTED_PIECES_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct IncomingSlotFetch {
    /// The group that has the slot.
    pub source_group: GroupId,
    /// Whether the source group has frozen the slot, so that no group serves it.
    pub is_frozen: bool,
    /// The shard map epoch of the slot's migration, as carried by the last piece.
    pub epoch: Option<u64>,
    /// The first of the pieces last requested, if any, as (import ID, piece number). An import's ID is a log index.
    requested_piece: Option<(Index, u64)>,
    /// When the piece was last requested.
    pub asked_at: Time,
    /// Since when the piece has been overdue.
    overdue_at: Option<Time>,
    /// Whether the source group has reported that the slot waits there.
    is_queued_at_source: bool,
    /// How often the piece was requested.
    tries: u32,
    /// The number of the next piece to accept. Those from `requested_piece` up to it have been proposed.
    next_piece: u64,
    /// Whether a message seems to have been lost since the last piece was accepted.
    suspects_loss: bool,
    /// How often the requested piece was logged but rejected by the state machine.
    rejections: u32,
    /// The bytes still to be received, according to the source group.
    remaining_bytes: u64,
    reserved_bytes: u64,
    /// The bytes by which the last reservation for the slot fell short.
    reservation_shortfall_bytes: u64,
    /// For each proposal that is not applied yet, oldest first: how much of the space reserved for the slot it takes.
    unapplied: VecDeque<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchStep {
    Wait,
    RequestPiece {
        /// Whether to send the request both directly and through relay nodes, because the source group is unresponsive.
        also_via_relay_nodes: bool,
        /// The bytes reserved for the slot.
        reserved_bytes: u64,
        /// Whether the pieces in flight are still awaited.
        continues: bool,
    },
    /// Restart the import, because the state machine keeps rejecting the pieces.
    Restart,
    /// Serve the slot, which has arrived whole.
    ServeSlot,
}

impl IncomingSlotFetch {
    pub(super) fn new(source_group: GroupId) -> Self {
        Self { source_group, ..Self::default() }
    }

    /// Returns the bytes reserved for the slot, including those of the pieces being applied.
    pub(super) fn total_reserved_bytes(&self) -> u64 {
        self.reserved_bytes + self.unapplied.iter().sum::<u64>()
    }

    pub(super) const fn reservation_shortfall_bytes(&self) -> u64 {
        self.reservation_shortfall_bytes
    }

    /// Whether the slot waits neither for capacity here nor for its turn at the source.
    pub(super) const fn is_flowing(&self) -> bool {
        self.reservation_shortfall_bytes == 0 && !self.is_queued_at_source
    }

    /// Whether the slot's piece has not come in time.
    pub(super) const fn is_overdue(&self) -> bool {
        self.overdue_at.is_some()
    }

    /// Whether the fetch has been overdue long enough to be dropped in favour of other slots.
    pub(super) fn has_timed_out(&self, now: Time) -> bool {
        self.overdue_at.is_some_and(|at| now >= at + OVERDUE_FETCH_TIMEOUT)
    }

    /// Records that the source group has the last request, which waits for its turn or for a lock.
    pub(super) fn mark_queued(&mut self) {
        if self.unapplied.is_empty() && self.requested_piece.is_some() {
            (self.is_queued_at_source, self.overdue_at) = (true, None);
        }
    }

    /// Resets the retry backoff, because the group that has the slot has said that it is ready to be asked for it.
    /// `suspects_loss`: it would hardly have said so if it had the last request.
    pub(super) fn reset_backoff(&mut self, suspects_loss: bool) {
        if std::mem::take(&mut self.is_queued_at_source) {
            self.requested_piece = None;
        } else {
            self.suspects_loss |= suspects_loss && self.requested_piece.is_some();
        }
        self.tries = self.tries.min(1);
    }

    /// Reserves from `budget` the capacity that the rest of the slot needs. Returns whether all of it is reserved.
    fn try_reserve(&mut self, budget: &mut ImportBudget) -> bool {
        let wanted = self.remaining_bytes.max(budget.initial_bytes_per_slot());
        if self.reserved_bytes < wanted && budget.reserve(wanted - self.reserved_bytes) {
            self.reserved_bytes = wanted;
        }
        self.reservation_shortfall_bytes = wanted.saturating_sub(self.reserved_bytes);
        self.reservation_shortfall_bytes == 0
    }

    /// Tries to reserve the `bytes` that the source needs before it sends more. Returns whether they are newly
    /// reserved, in which case the piece must be requested again at once.
    pub(super) fn try_reserve_bytes(&mut self, bytes: u64, budget: &mut ImportBudget) -> bool {
        let known = self.reserved_bytes >= bytes;
        (self.remaining_bytes, self.is_queued_at_source) = (bytes, false);
        let newly_reserved = !known && self.try_reserve(budget);
        if newly_reserved {
            self.requested_piece = None;
        }
        newly_reserved
    }

    /// Records a received piece. Returns whether it is the next one, which the caller then proposes.
    pub(super) fn accept_piece(&mut self, import_id: Index, number: u64, bytes: u64) -> bool {
        if self.requested_piece.is_none_or(|(id, _)| id != import_id) || number < self.next_piece {
            return false;
        }
        self.suspects_loss = number > self.next_piece;
        if self.suspects_loss {
            return false;
        }
        (self.next_piece, self.is_queued_at_source) = (number + 1, false);
        // The source may send more than it announced. The copy continues as long as more capacity can be reserved.
        let unforeseen = bytes.saturating_sub(self.remaining_bytes);
        self.remaining_bytes = self.remaining_bytes.saturating_sub(bytes);
        let needed = self.remaining_bytes.max(INITIAL_RESERVATION_MAX);
        let kept = self.reserved_bytes.min(needed).saturating_sub(unforeseen);
        self.unapplied.push_back(self.reserved_bytes - kept);
        self.reserved_bytes = kept;
        true
    }

    /// Decides the next step in fetching a slot whose import progress is `arrival`.
    pub(super) fn step(
        &mut self,
        view: MigrationInputs<'_>,
        arrival: ImportProgress,
        budget: &mut ImportBudget,
        source: &mut SourceGroup,
        now: Time,
        effects: &mut MigrationEffects,
    ) -> FetchStep {
        self.release_applied(arrival);
        let was_denied = self.reserved_bytes < self.remaining_bytes && self.unapplied.is_empty();
        if self.try_reserve(budget) && was_denied {
            // Memory for the slot is now reserved. Ask again at once, as the source sends nothing until it learns that.
            self.requested_piece = None;
        }
        if self.reservation_shortfall_bytes > 0 {
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
        }
        let has_room = self.reserved_bytes > 0;
        if !self.is_frozen && (!has_room || view.resources.disk_full) {
            // There is no memory or disk space for the slot, so check again later. Any arriving piece also triggers a
            // retry.
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
            return FetchStep::Wait;
        }
        let piece_id = (arrival.id, arrival.next);
        let (due, mut probe) = (self.deadline(view, source), 0);
        let continues = self
            .requested_piece
            .is_some_and(|(id, number)| id == arrival.id && number < arrival.next);
        if self.requested_piece != Some(piece_id) {
            (self.requested_piece, self.tries, self.rejections, self.overdue_at) =
                (Some(piece_id), 0, 0, None);
        } else if now < due {
            effects.schedule_step(due);
            return FetchStep::Wait;
        } else if !self.unapplied.is_empty() && view.has_pending_control_entry {
            effects.schedule_step(now + IMPORT_RECHECK_DELAY);
            return FetchStep::Wait;
        } else if !self.unapplied.is_empty() {
            self.rejections += 1;
        } else if !self.is_queued_at_source {
            self.overdue_at.get_or_insert(now);
            match source.allow_retry(self.asked_at, now) {
                Ok(number) => probe = number,
                Err(probe_at) => {
                    effects.schedule_step(probe_at);
                    return FetchStep::Wait;
                }
            }
        }
        if !continues {
            self.unapplied.clear();
            self.next_piece = arrival.next;
        }
        // A slot that waits for capacity or for its turn was answered, and only renews its request.
        if self.tries > 0 && self.is_flowing() {
            Repeat::Move.count();
        }
        (self.asked_at, self.is_queued_at_source) = (now, false);
        self.tries = self.tries.saturating_add(1);
        effects.schedule_step(self.deadline(view, source));
        if probe > 0 && probe.is_multiple_of(RETRIES_BEFORE_LEADER_LOOKUP) {
            effects.query_leader(self.source_group);
            // Responses may be going to our group's previous leader. Looking up our own group announces the current one.
            effects.query_leader(view.group);
        }
        if self.rejections >= REJECTED_PIECES_MAX {
            FetchStep::Restart
        } else if arrival.is_round_done && arrival.is_final {
            self.unapplied.push_back(0);
            self.next_piece += 1;
            FetchStep::ServeSlot
        } else {
            // Retries are also relayed through other nodes, in case a link is broken. The first is not if the source
            // group still serves the slot, because that group is usually just busy.
            let also_via_relay_nodes = probe > u32::from(!self.is_frozen);
            let reserved_bytes = self.reserved_bytes.max(1);
            FetchStep::RequestPiece { also_via_relay_nodes, reserved_bytes, continues }
        }
    }

    /// Releases the space of the pieces that have been applied, which the state now counts.
    fn release_applied(&mut self, arrival: ImportProgress) {
        self.next_piece = self.next_piece.max(arrival.next);
        while self.unapplied.len() as u64 > self.next_piece - arrival.next {
            self.unapplied.pop_front();
        }
    }

    /// Returns when the last request is overdue.
    fn deadline(&self, view: MigrationInputs<'_>, source: &SourceGroup) -> Time {
        let repeats = self.tries.saturating_sub(1);
        if self.is_queued_at_source {
            self.asked_at + QUEUED_SLOT_RETRY_BACKOFF.after(repeats)
        } else if repeats > 0 || self.suspects_loss || !self.unapplied.is_empty() {
            self.asked_at + source.timeout(repeats)
        } else {
            source.patient_deadline(self.asked_at, view.resources.election_timeout)
        }
    }
}
