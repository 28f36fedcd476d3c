//! A group's slot migration: its replicated state (`state`, `orders`), and its leader's decisions.
//!
//! Decisions (`deciding`) read a `view` and return `effects`, which `movement::turn` carries out.

mod congestion;
mod copy_round;
pub(crate) mod deciding;
pub(crate) mod effects;
mod export_queue;
mod exporter;
mod fetch;
mod frozen;
mod gaining;
mod halt;
mod halt_reporter;
pub(crate) mod import_budget;
pub(crate) mod lone_group;
mod offers;
pub(crate) mod orders;
pub(crate) mod report;
mod slot_moves;
mod source;
pub(crate) mod state;
pub(crate) mod view;
mod write_throttle;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId, Term, Time};

use self::exporter::SlotExporter;
use self::gaining::SlotImporter;
use self::halt_reporter::InventoryReporter;
use self::offers::SlotOffers;
use self::report::ProgressReporter;

/// A leader's state of moving its group's slots. It ends with the leadership.
#[derive(Debug, Default)]
pub(crate) struct MigrationState {
    /// The last term in which this replica, as leader, began to report slot migration progress to the shard master.
    pub reported_term: Term,
    /// The Raft term in which this leader's migration state is valid; `None` while no slot has to move.
    pub term: Option<Term>,
    /// The value of `GroupSlots::change_count` when the leader last worked on migrations, to detect changes since.
    pub seen_slot_change_count: u64,
    /// When to run the next migration step: the replica's entry in `SlotMover::timers`.
    pub next_step_at: Option<Time>,
    pub importer: SlotImporter,
    pub exporter: SlotExporter,
    outgoing_slot_offers: SlotOffers,
    inventory_reporter: InventoryReporter,
    /// The members whose disks are full, with the times of their first and last reports.
    pub full_disks: VecMap<NodeId, (Time, Time)>,
    /// Retries of adopting a newer shard map: the epoch at the last try, the next try's time, and the try count.
    map_adoption_retry: Option<(u64, Time, u32)>,
    pub reporter: ProgressReporter,
}

impl MigrationState {
    /// Forgets the moves in flight, because nothing is left to move or the replica's state was
    /// replaced.
    pub(crate) fn reset(&mut self) {
        let Self { next_step_at, reported_term, full_disks, .. } = std::mem::take(self);
        *self = Self { reported_term, next_step_at, full_disks, ..Self::default() };
    }

    /// Resets the slot migration state, because the replica has become leader in a new term.
    pub(crate) fn begin_term(&mut self, term: Option<Term>) {
        let Self { reported_term, next_step_at, reporter, full_disks, .. } = std::mem::take(self);
        *self = Self { reported_term, term, next_step_at, full_disks, reporter, ..Self::default() };
    }

    /// Whether a slot's copy cannot keep up, so that the group's writes wait.
    pub(crate) fn holds_writes(&self, now: Time) -> bool {
        self.exporter.holds_writes(now)
    }

    pub(crate) fn record_written(&mut self, now: Time, bytes: u64) {
        self.exporter.record_written(now, bytes);
    }

    pub(crate) fn source_groups(&self) -> impl Iterator<Item = GroupId> {
        self.importer.source_groups()
    }
}
