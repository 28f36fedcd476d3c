//! Reports a group's progress to the shard master.

use sunstar_base::{Micros, Time};
use sunstar_placement::META;
use sunstar_wire::movement::Message;

use super::effects::MigrationEffects;
use super::state::GroupSlots;
use super::view::MigrationInputs;

/// The interval between a group's progress reports to group 0's leader.
const REPORT_INTERVAL: Micros = Micros::from_millis(500);

/// How many times the same progress report is sent, in case a message is lost.
pub(crate) const REPORT_REPEATS: u32 = 3;

/// A group's migration progress: its map epoch, its membership epoch, and how many slots arrive and leave.
type MigrationProgress = (u64, u64, usize, usize);

/// What a group's leader has reported to the leader of group 0.
#[derive(Debug, Default)]
pub(crate) struct ProgressReporter {
    /// The slot migration progress last reported to the shard master, and when.
    pub last_sent: Option<(MigrationProgress, Time)>,
    /// How many more times the last report is to be repeated.
    pub repeats_left: u32,
}

impl ProgressReporter {
    /// Reports the group's progress: at intervals while it changes, and a few more times
    /// afterwards. The end of all moves is reported at once, because an operator may be waiting for
    /// it.
    pub(super) fn send(
        &mut self,
        view: MigrationInputs<'_>,
        now: Time,
        effects: &mut MigrationEffects,
    ) {
        let current = migration_progress(view.slots);
        let changed = self.last_sent.is_none_or(|(reported, _)| reported != current);
        if changed {
            self.repeats_left = REPORT_REPEATS;
        }
        let is_at_rest = changed && !view.slots.has_moving_slots();
        let due =
            self.last_sent.filter(|_| !is_at_rest).map_or(now, |(_, at)| at + REPORT_INTERVAL);
        if self.repeats_left == 0 {
            return;
        }
        if now < due {
            return effects.schedule_step(due);
        }
        let count = |slots: usize| u32::try_from(slots).expect("there are SLOT_COUNT slots");
        let (epoch, members_epoch, incoming, outgoing) = current;
        let (incoming, outgoing) = (count(incoming), count(outgoing));
        let group = view.group;
        let message = Message::Progress { group, epoch, members_epoch, incoming, outgoing };
        effects.send(META, &message);
        self.last_sent = Some((current, now));
        self.repeats_left -= 1;
        if self.repeats_left > 0 {
            effects.schedule_step(now + REPORT_INTERVAL);
        }
    }
}

pub(crate) fn migration_progress(slots: &GroupSlots) -> MigrationProgress {
    let (arriving, leaving) = (slots.arriving_slots().len(), slots.leaving_slots().len());
    (slots.epoch(), slots.members_epoch(), arriving, leaving)
}
