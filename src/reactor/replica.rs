//! One group's replica on this core: Raft, the state machine, and each topic's state for the group.

use sunstar_base::{GroupId, Index, Mistake, Time, makes};
use sunstar_kv::Machine;
use sunstar_merge::Cut;
use sunstar_raft::{self as raft, EntryKind, Raft, RoleKind};
use sunstar_wire::client::Outcome;

use crate::agreement::Agreement;
use crate::clients::Requests;
use crate::clients::queue::Queue;
use crate::core::Core;
use crate::host::holdings::Holdings;
use crate::leadership::Leadership;
use crate::master::RaisedAt;
use crate::master::state::MasterState;
use crate::members::Membership;
use crate::memory::Room;
use crate::merging::Lanes;
use crate::movement::Moves;
use crate::movement::state::GroupState;
use crate::pubsub::events::Publisher;
use crate::snapshots::Reception;
use crate::storage::Durable;
use crate::time::GroupTime;

/// Committed entries that a replica keeps room for between turns.
const COMMITTED_KEPT_MAX: usize = 16;

/// Fewer bytes of entries are applied faster than another turn is taken.
const DEFERRED_BYTES_MIN: usize = 2 << 10;

/// One group's replica.
pub(crate) struct Replica {
    pub group: GroupId,
    pub raft: Raft,
    /// What Raft asked for and the turn's end has not performed yet.
    pub output: raft::Output,
    /// State at `machine.applied()`: advanced only by committed entries, in order. A lane that is not its group's
    /// first has none: this one stays empty.
    pub machine: Machine,
    /// What it holds, as the core last counted it: part of `Core::held`.
    pub counted: Holdings,
    /// How far the group is in moving its slots: what the machine's annex says.
    pub slots: GroupState,
    /// Orders not yet in the log. In the order of their being given, and dropped if they cannot go there.
    pub orders: Queue,
    /// The last entry of orders that this leader proposed. 0 if it proposed none.
    pub ordered: Index,
    /// Whether this replica is on the turn's list.
    pub touched: bool,
    /// The last turn left committed entries to this one, which must not do the same.
    apply_deferred: bool,
    /// The deadline as it stands in the core's timer table.
    pub timer: Time,

    // The topics' own state.
    pub requests: Requests,
    pub room: Room,
    pub durable: Durable,
    pub reception: Reception,
    pub leadership: Leadership,
    pub membership: Membership,
    pub time: GroupTime,
    pub agreement: Agreement,
    pub lanes: Lanes,
    pub moves: Moves,
    pub publisher: Publisher,
    pub shard_master: MasterState,
    pub raised_at: RaisedAt,
}

impl Replica {
    pub(crate) fn new(group: GroupId, raft: Raft, machine: Machine) -> Self {
        let timer = raft.deadline();
        let durable = Durable::new(&raft);
        let slots = GroupState::of(&machine).expect("an annex is read where it is taken in");
        let shard_master = MasterState::of(&machine);
        Self {
            group,
            raft,
            output: raft::Output::default(),
            machine,
            lanes: Lanes::new(group),
            counted: Holdings::default(),
            slots,
            moves: Moves::default(),
            publisher: Publisher::default(),
            orders: Queue::default(),
            ordered: Index::ZERO,
            raised_at: RaisedAt::default(),
            requests: Requests::default(),
            room: Room::default(),
            touched: false,
            apply_deferred: false,
            timer,
            reception: Reception::default(),
            time: GroupTime::default(),
            leadership: Leadership::default(),
            durable,
            agreement: Agreement::default(),
            membership: Membership::default(),
            shard_master,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The last entry that the state has; of a lane that has no state, the last one applied.
    pub(crate) fn applied_index(&self) -> Index {
        if self.lanes.is_stateless() { self.raft.applied_index() } else { self.machine.applied().0 }
    }

    pub(crate) fn step(&mut self, now: Time, input: raft::Input) {
        self.raft.step(now, input, &mut self.output);
        self.leadership.observe(now, self.is_leader(), &self.raft);
    }

    /// The group is new, and this replica has said nothing in it.
    pub(crate) fn tell_certain(&mut self) {
        self.raft.tell_certain(&mut self.output);
    }

    /// Whether there is something to be made an entry of.
    pub(crate) fn has_to_propose(&self) -> bool {
        self.requests.has_commands() || !self.orders.is_empty()
    }

    /// Proposes what other nodes' replicas forwarded here.
    fn accept_forwarded(&mut self, core: &Core, now: Time) {
        for forwarded in std::mem::take(&mut self.output.forwarded) {
            let time = self.log_time(core, now);
            self.raft.accept(now, time, forwarded, &mut self.output);
        }
    }

    /// Performs what Raft asked for, short of the log write that `Persistence` makes of all groups.
    pub(crate) fn perform(&mut self, core: &mut Core, now: Time) {
        self.note_log_time(now);
        self.accept_forwarded(core, now);
        if makes(Mistake::StepDownSettles) && !self.is_leader() {
            self.refuse_proposed(core, Outcome::NotLeader);
        }
        self.tell_certainty();
        self.tell_state(core, now);
        self.apply_deferred = !self.apply_deferred && self.writes_before_applying();
        core.persistence.stage(self.group, &mut self.output);
        let mut messages = std::mem::take(&mut self.output.messages);
        for message in messages.drain(..) {
            self.send(core, now, &message);
        }
        // Kept for its storage.
        self.output.messages = messages;
        self.begin_slice(core, now);
        if !self.apply_deferred
            && (self.is_merged() || self.may_begin(core))
            && self.may_apply(core, now)
        {
            self.apply_committed(core, now);
        }
        self.publish_events(core, now);
        self.tell_noted(core, now);
        self.heal(core, now);
        self.confirm_reads(core);
        self.answer_reads(core, now);
        self.end_transfers_of_other_terms(core);
        core.retention.read_back(self.group, &mut self.output);
        for request in std::mem::take(&mut self.output.snapshots) {
            self.begin_sending(core, request.to, now);
        }
    }

    /// An append also commits the entries before it. A follower applies those in the next turn, while its disk works:
    /// the leader waits for the write, and nobody for the result.
    fn writes_before_applying(&self) -> bool {
        let cost = || self.output.committed.iter().map(raft::Entry::cost).sum::<usize>();
        !self.output.entries.is_empty()
            && !self.is_leader()
            && !self.is_merged()
            && cost() >= DEFERRED_BYTES_MIN
    }

    /// Puts a newer state in the place of ours. Whether commands proposed here are part of it cannot
    /// be told: their clients learn just that, and a retry within the session settles it.
    pub(crate) fn install(
        &mut self,
        (machine, cut): (Machine, Option<Cut>),
        snapshot_index: Index,
        core: &mut Core,
    ) {
        self.take_state((machine, cut), core);
        self.durable.installed(snapshot_index);
        // Committed in this very turn, and part of the new state already.
        self.output.committed.clear();
        self.end_quarantine();
        self.give_up_awaited(core, snapshot_index);
    }

    /// Puts a state in the place of this one, which is freed little by little.
    pub(crate) fn take_state(&mut self, (machine, cut): (Machine, Option<Cut>), core: &mut Core) {
        self.abandon_suspended(core);
        self.take_place(cut);
        self.slots = GroupState::of(&machine).expect("an annex is read where it is taken in");
        self.shard_master.reload(&machine);
        self.moves.forget();
        self.end_stall(core);
        self.publisher.state_replaced();
        core.remains.add_machine(std::mem::replace(&mut self.machine, machine));
    }

    /// What must hold between the parts after every turn.
    pub(crate) fn check_invariants(&self) {
        self.raft.check_invariants();
        let (applied, commit) = (self.log_applied().0, self.raft.commit_index());
        assert!(applied <= commit, "{}: applied {applied} > commit {commit}", self.group);
        let snapshot = self.durable.snapshot_index();
        assert!(snapshot <= applied, "{}: snapshot {snapshot} > applied {applied}", self.group);
    }

    /// Whether there is more to apply: Raft hands out what one turn may spend on it.
    pub(crate) fn has_more_to_apply(&self) -> bool {
        !self.output.committed.is_empty() && (self.apply_deferred || !self.waits_to_apply())
            || self.machine.is_suspended()
    }

    /// Applies committed entries until one is suspended; those behind it stay in the output.
    fn apply_committed(&mut self, core: &mut Core, now: Time) {
        let mut committed = std::mem::take(&mut self.output.committed);
        let mut done = 0;
        for entry in &committed {
            // From there on the merge takes them, out of the log.
            if self.is_merged() || self.begins_to_merge(entry) {
                done = committed.len();
                break;
            }
            if !self.apply_entry(core, now, entry) {
                committed.remove(done);
                break;
            }
            done += 1;
        }
        let cost = committed[..done].iter().map(raft::Entry::cost).sum();
        let last = committed.drain(..done).next_back().map(|entry| entry.index);
        // Kept for its storage, unless it was much.
        committed.shrink_to(COMMITTED_KEPT_MAX);
        self.output.committed = committed;
        if let Some(last) = last {
            self.count_expired(core);
            self.tell_applied(core, now, last, cost);
        }
    }

    /// Returns whether the entry is applied, and not suspended.
    fn apply_entry(&mut self, core: &mut Core, now: Time, entry: &raft::Entry) -> bool {
        let applied = self.applied_index();
        assert_eq!(entry.index, applied.next(), "{}: entries apply in order", self.group);
        let waiting = self.settle(core, (entry.term, entry.index));
        self.prepare_events(core, Some(entry.term));
        match entry.kind {
            EntryKind::Command => {
                if !self.apply_commands(core, entry, waiting) {
                    return false;
                }
            }
            EntryKind::Noop | EntryKind::Configuration => {
                let own = makes(Mistake::OwnTime);
                let timestamp = if own { core.config.wall(now) } else { entry.timestamp };
                self.machine.begin_entry(entry.index, entry.term, timestamp);
            }
        }
        self.note_applied(entry.index);
        true
    }

    /// An entry that was suspended is applied. Raft has been told of a merged one when the merge took it.
    pub(crate) fn end_suspended_entry(&mut self, core: &mut Core, now: Time, entry: &raft::Entry) {
        self.note_applied(entry.index);
        self.count_expired(core);
        if !self.is_merged() {
            self.tell_applied(core, now, entry.index, entry.cost());
        }
    }

    /// Entries of this `cost` are applied, up to `last`.
    fn tell_applied(&mut self, core: &mut Core, now: Time, last: Index, cost: usize) {
        core.retention.applied(self.group, last, cost as u64);
        self.step(now, raft::Input::Applied { index: last });
    }

    /// What it holds in memory now.
    pub(crate) fn holdings(&self) -> Holdings {
        let state = self.machine.bytes();
        Holdings {
            state,
            reserved: self.room.reserved().saturating_sub(state),
            entries: self.raft.entries_bytes() as u64,
            commands: (self.requests.command_bytes() + self.orders.bytes()) as u64,
            reads: self.requests.read_bytes() as u64,
            received: self.reception.bytes(),
        }
    }
}
