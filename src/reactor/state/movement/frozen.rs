//! Asks the new owners what became of the slots that stay frozen here.
//!
//! That a slot is being fetched proves nothing, since its pieces may be refused.

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Slot, Time};
use sunstar_kv::SlotState;
use sunstar_wire::movement::Message;

use super::effects::MoveEffects;
use super::legs::Leg;
use super::state::runs_of;
use super::view::View;

/// The pauses between the questions to one owner. They stay short, because nobody serves a frozen slot.
const PAUSES: Backoff = Backoff::from_millis(200, 400);

/// How many questions may go unanswered before other nodes are asked who leads the new owner.
const ASKS_TO_INQUIRE: u32 = 3;

/// The questions about frozen slots, by their new owner and the number of their freeze.
#[derive(Debug, Default)]
pub(super) struct FrozenSlots(VecMap<(GroupId, u64), Question>);

#[derive(Clone, Copy, Debug)]
struct Question {
    /// The entry that froze the oldest of the slots. While that changes, the move goes on and nothing is asked.
    oldest: Index,
    asked: u32,
    due: Time,
}

impl FrozenSlots {
    /// Asks the questions that are due.
    pub(super) fn go_on(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        let mut frozen: VecMap<(GroupId, u64), Vec<(Slot, Index)>> = VecMap::new();
        for (slot, state) in view.machine.moving_slots() {
            let SlotState::Frozen { since } = state else { continue };
            let Leg { group, epoch } =
                view.slots.handover_of(slot).expect("it is frozen for somebody");
            frozen.entry((group, epoch)).or_default().push((slot, since));
        }
        let before = std::mem::take(&mut self.0);
        for (key @ (to, epoch), slots) in frozen {
            let oldest = slots.iter().map(|it| it.1).min().expect("an entry has a slot");
            let new = Question { oldest, asked: 0, due: now + PAUSES.first };
            let mut question = *before.get(&key).filter(|it| it.oldest == oldest).unwrap_or(&new);
            if question.due <= now {
                let slots = runs_of(slots.into_iter().map(|(slot, _)| (slot, to)));
                let message = Message::TakenAsked { epoch, group: view.group, slots };
                effects.send_or_resend(to, &message, question.asked > 0);
                question.due = now + PAUSES.after(question.asked);
                question.asked = question.asked.saturating_add(1);
                if question.asked.is_multiple_of(ASKS_TO_INQUIRE) {
                    effects.inquire(to);
                }
            }
            effects.wake(question.due);
            self.0.insert(key, question);
        }
    }
}
