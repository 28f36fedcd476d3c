//! Reports a group's progress to the shard master.

use sunstar_base::{Micros, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use super::effects::MoveEffects;
use super::state::GroupState;
use super::view::View;

/// How often group 0's leader is told how far a group is, while that changes.
const REPORT_EVERY: Micros = Micros::from_millis(500);

/// How often an unchanged report is sent, because it might be lost.
pub(crate) const REPORT_REPEATS: u32 = 3;

/// A group's progress: its epoch, the epoch of its members, and how many slots arrive and leave.
type Progress = (u64, u64, usize, usize);

/// What a group's leader has reported to the leader of group 0.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The last progress reported, and when.
    pub said: Option<(Progress, Time)>,
    /// How many more times that report is to be sent.
    pub left: u32,
}

impl Report {
    /// Reports the group's progress: at intervals while it changes, and a few more times
    /// afterwards. The end of all moves is reported at once, because an operator may be waiting for
    /// it.
    pub(super) fn tell(&mut self, view: View<'_>, now: Time, effects: &mut MoveEffects) {
        let present = progress_of(view.slots);
        let news = self.said.is_none_or(|(said, _)| said != present);
        if news {
            self.left = REPORT_REPEATS;
        }
        let is_at_rest = news && !view.slots.is_pending();
        let due = self.said.filter(|_| !is_at_rest).map_or(now, |(_, at)| at + REPORT_EVERY);
        if self.left == 0 {
            return;
        }
        if now < due {
            return effects.wake(due);
        }
        let count = |slots: usize| u32::try_from(slots).expect("there are SLOT_COUNT slots");
        let (epoch, members_epoch, arriving, leaving) = present;
        let (arriving, leaving) = (count(arriving), count(leaving));
        let group = view.group;
        let message = Message::Progress { group, epoch, members_epoch, arriving, leaving };
        effects.send(META, &message);
        self.said = Some((present, now));
        self.left -= 1;
        if self.left > 0 {
            effects.wake(now + REPORT_EVERY);
        }
    }
}

pub(crate) fn progress_of(slots: &GroupState) -> Progress {
    let (arriving, leaving) = (slots.arriving().len(), slots.leaving().len());
    (slots.epoch(), slots.members_epoch(), arriving, leaving)
}
