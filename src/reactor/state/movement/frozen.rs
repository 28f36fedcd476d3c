//! Asks destination groups about migrating slots that this group stopped serving (froze) but has not yet handed over.
//!
//! It asks even while the destination fetches a slot, because the pieces may be rejected and the move never finish.

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_wire::movement::Message;
use sunstar_wire::retries::Timeout;

use super::effects::MigrationEffects;
use super::slot_moves::SlotMove;
use super::state::to_slot_ranges;
use super::view::MigrationInputs;

/// The backoff between queries to a frozen slot's new owner. It stays short, because no group serves the slot.
const QUERY_BACKOFF: Backoff = Backoff::from_millis(200, 400);

/// The number of unanswered queries after which other nodes are asked for the destination group's leader.
const TRIES_BEFORE_LEADER_LOOKUP: u32 = 3;

/// Pending queries that ask whether a migration's destination now serves its slots, by destination and map epoch.
#[derive(Debug, Default)]
pub(super) struct HandoverQueries(VecMap<(GroupId, u64), HandoverQuery>);

#[derive(Clone, Copy, Debug)]
struct HandoverQuery {
    /// The log index at which the longest-frozen slot was frozen. As long as this keeps changing, slots are being
    /// handed over, so the destination group need not be asked about them.
    oldest_freeze: Index,
    attempts: u32,
    due_at: Time,
}

impl HandoverQueries {
    /// Sends the due queries that ask destination groups whether they have taken over the frozen slots.
    /// A slot that `is_exported` is on its way, and first gets the time that this takes between distant nodes.
    pub(super) fn send_due_handover_queries(
        &mut self,
        view: MigrationInputs<'_>,
        is_exported: impl Fn(&Slot) -> bool,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let mut frozen: VecMap<(GroupId, u64), Vec<(Slot, Index)>> = VecMap::new();
        for (slot, state) in view.machine.migrating_slots() {
            let SlotState::Frozen { frozen_at_index } = state else { continue };
            let SlotMove { group, epoch } =
                view.slots.outgoing_move_of(slot).expect("it is frozen for somebody");
            frozen.entry((group, epoch)).or_default().push((slot, frozen_at_index));
        }
        let before = std::mem::take(&mut self.0);
        for (key @ (to, epoch), slots) in frozen {
            let oldest_freeze = slots.iter().map(|it| it.1).min().expect("an entry has a slot");
            let mut wait = QUERY_BACKOFF.first;
            if slots.iter().all(|(slot, _)| is_exported(slot)) {
                wait = wait.max(view.resources.election_timeout);
            }
            let new = HandoverQuery { oldest_freeze, attempts: 0, due_at: now + wait };
            let mut query =
                *before.get(&key).filter(|it| it.oldest_freeze == oldest_freeze).unwrap_or(&new);
            if query.due_at <= now {
                Timeout::Move.count();
                let slots = to_slot_ranges(slots.into_iter().map(|(slot, _)| (slot, to)));
                let message = Message::TakenAsked { epoch, group: view.group, slots };
                effects.send_or_resend(to, &message, query.attempts > 0);
                query.due_at = now + QUERY_BACKOFF.after(query.attempts);
                query.attempts = query.attempts.saturating_add(1);
                if query.attempts.is_multiple_of(TRIES_BEFORE_LEADER_LOOKUP) {
                    effects.query_leader(to);
                }
            }
            effects.schedule_step(query.due_at);
            self.0.insert(key, query);
        }
    }
}
