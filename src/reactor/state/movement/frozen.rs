//! Queries destination groups about slots that stay frozen (unserved, awaiting handover) at this source group.
//!
//! A fetch in progress does not prove that the move will finish, since its chunks may be rejected.

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_wire::movement::Message;

use super::effects::MoveEffects;
use super::slot_moves::SlotMove;
use super::state::runs_of;
use super::view::MoveInputs;

/// The backoff between queries to a frozen slot's new owner. It stays short, because no group serves the slot.
const QUERY_BACKOFF: Backoff = Backoff::from_millis(200, 400);

/// The number of unanswered queries after which other nodes are asked for the destination group's leader.
const QUERIES_BEFORE_LOOKUP: u32 = 3;

/// The queries that ask destination groups whether they took over frozen slots, by group and the move's map epoch.
#[derive(Debug, Default)]
pub(super) struct FrozenSlots(VecMap<(GroupId, u64), StatusQuery>);

#[derive(Clone, Copy, Debug)]
struct StatusQuery {
    /// The index of the entry that froze the oldest slot. While it keeps changing, the move progresses and needs no query.
    oldest_freeze: Index,
    attempts: u32,
    due_at: Time,
}

impl FrozenSlots {
    /// Sends the due queries that ask destination groups whether they have taken over the frozen slots.
    pub(super) fn step(&mut self, view: MoveInputs<'_>, now: Time, effects: &mut MoveEffects) {
        let mut frozen: VecMap<(GroupId, u64), Vec<(Slot, Index)>> = VecMap::new();
        for (slot, state) in view.machine.migrating_slots() {
            let SlotState::Frozen { log_index } = state else { continue };
            let SlotMove { group, epoch } =
                view.slots.outgoing_move_of(slot).expect("it is frozen for somebody");
            frozen.entry((group, epoch)).or_default().push((slot, log_index));
        }
        let before = std::mem::take(&mut self.0);
        for (key @ (to, epoch), slots) in frozen {
            let oldest_freeze = slots.iter().map(|it| it.1).min().expect("an entry has a slot");
            let new = StatusQuery { oldest_freeze, attempts: 0, due_at: now + QUERY_BACKOFF.first };
            let mut query =
                *before.get(&key).filter(|it| it.oldest_freeze == oldest_freeze).unwrap_or(&new);
            if query.due_at <= now {
                let slots = runs_of(slots.into_iter().map(|(slot, _)| (slot, to)));
                let message = Message::TakenAsked { epoch, group: view.group, slots };
                effects.send_or_resend(to, &message, query.attempts > 0);
                query.due_at = now + QUERY_BACKOFF.after(query.attempts);
                query.attempts = query.attempts.saturating_add(1);
                if query.attempts.is_multiple_of(QUERIES_BEFORE_LOOKUP) {
                    effects.query_leader(to);
                }
            }
            effects.schedule_step(query.due_at);
            self.0.insert(key, query);
        }
    }
}
