//! Reports a group's progress to the shard master.

use sunstar_base::{Micros, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use super::doings::Doings;
use super::state::GroupState;
use super::view::View;

/// How often group 0's leader is told how far a group is, while that changes.
const REPORT_EVERY: Micros = Micros::from_millis(500);

/// How often it is told the last word, which might be lost.
pub(crate) const LAST_WORDS: u32 = 3;

/// How far a group is: its epoch, that of its members, slots arriving and leaving.
type Progress = (u64, u64, usize, usize);

/// What group 0's leader was told.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The last of it, and when that was said.
    pub said: Option<(Progress, Time)>,
    /// How often it is to be said again.
    pub left: u32,
}

impl Report {
    /// Says how far the group is: now and then while that changes, and some more times what it came to. That there
    /// is nothing left to do somebody may wait for: it is said at once.
    pub(super) fn tell(&mut self, view: View<'_>, now: Time, doings: &mut Doings) {
        let present = progress_of(view.slots);
        let news = self.said.is_none_or(|(said, _)| said != present);
        if news {
            self.left = LAST_WORDS;
        }
        let is_at_rest = news && !view.slots.is_pending();
        let due = self.said.filter(|_| !is_at_rest).map_or(now, |(_, at)| at + REPORT_EVERY);
        if self.left == 0 {
            return;
        }
        if now < due {
            return doings.wake(due);
        }
        let count = |slots: usize| u32::try_from(slots).expect("there are SLOT_COUNT slots");
        let (epoch, members_epoch, arriving, leaving) = present;
        let (arriving, leaving) = (count(arriving), count(leaving));
        let group = view.group;
        let message = Message::Progress { group, epoch, members_epoch, arriving, leaving };
        doings.say(META, &message);
        self.said = Some((present, now));
        self.left -= 1;
        if self.left > 0 {
            doings.wake(now + REPORT_EVERY);
        }
    }
}

pub(crate) fn progress_of(slots: &GroupState) -> Progress {
    let (arriving, leaving) = (slots.arriving().len(), slots.leaving().len());
    (slots.epoch(), slots.members_epoch(), arriving, leaving)
}
