//! One group's replica on this core: Raft, the state machine, and each topic's state for the group.
//!
//! The files here are what every topic may ask of a replica or have it do: its `standing`, the `places` of its state in
//! the logs, its `clock`, `applying` entries, and `serving` requests, in slices if they are `long_calls`.

mod applying;
pub(crate) mod clock;
mod learners;
mod long_calls;
mod places;
mod serving;
mod standing;

use sunstar_base::{GroupId, Index, Term, Time};
use sunstar_kv::{Data, Machine};
use sunstar_raft::{self as raft, Raft, RoleKind};
use sunstar_wire::movement::Message;
use sunstar_wire::peer::PeerBody;

use crate::core::Core;
use crate::pubsub::events::Publisher;
use crate::state::agreement::Agreement;
use crate::state::catching_up::CatchingUp;
use crate::state::clients::Requests;
use crate::state::clients::queue::Queue;
use crate::state::leadership::Leadership;
use crate::state::master::{MasterState, RaisedAt};
use crate::state::membership::Membership;
use crate::state::memory::{Holdings, Room};
use crate::state::merging::Lanes;
use crate::state::movement::Moves;
use crate::state::movement::state::GroupState;
use crate::state::snapshots::Reception;
use crate::state::storage::Durable;
use crate::state::time::GroupTime;

/// One group's replica.
pub(crate) struct Replica {
    pub group: GroupId,
    pub raft: Raft,
    /// The effects that Raft has asked for, until the end of the turn performs them.
    pub output: raft::Output,
    /// State at `machine.applied()`: advanced only by committed entries, in order. A lane that is not its group's
    /// first has none: this one stays empty.
    pub machine: Machine,
    /// The bytes that the replica holds, as the core last counted them: part of `Core::held`.
    pub counted: Holdings,
    /// The group's epoch and moving slots, decoded from the machine's annex.
    pub slots: GroupState,
    /// Orders that are not yet in the log, oldest first. They are dropped if they cannot be
    /// proposed.
    pub orders: Queue,
    /// The last entry of orders that this leader proposed. 0 if it proposed none.
    pub ordered: Index,
    /// Whether this replica is on the turn's list.
    pub touched: bool,
    /// The last turn deferred applying its committed entries, so this turn must apply them.
    pub apply_deferred: bool,
    /// Raft's deadline as it stands in `Host::timers`.
    pub timer: Time,
    /// When the replica's reads are late, as it stands in `Host::reads_timers`.
    pub reads_timer: Option<Time>,

    // The topics' own state.
    pub requests: Requests,
    pub room: Room,
    pub durable: Durable,
    pub catching_up: CatchingUp,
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
            reads_timer: None,
            reception: Reception::default(),
            time: GroupTime::default(),
            leadership: Leadership::default(),
            durable,
            catching_up: CatchingUp::default(),
            agreement: Agreement::default(),
            membership: Membership::default(),
            shard_master,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The last entry that the state includes; for a further lane, the last one that Raft has
    /// handed out.
    pub(crate) fn applied_index(&self) -> Index {
        if self.lanes.is_stateless() { self.raft.applied_index() } else { self.machine.applied().0 }
    }

    pub(crate) fn step(&mut self, now: Time, input: raft::Input) {
        self.raft.step(now, input, &mut self.output);
        self.leadership.observe(now, self.is_leader(), &self.raft);
        self.catching_up.follow(&self.raft);
    }

    /// Tells Raft that the group is new, and that this replica has never voted or acknowledged in
    /// it.
    pub(crate) fn tell_certain(&mut self) {
        self.raft.tell_certain(&mut self.output);
    }

    /// Whether commands or orders wait to be proposed.
    pub(crate) fn has_to_propose(&self) -> bool {
        self.requests.has_commands() || !self.orders.is_empty()
    }

    /// Asserts what must hold between the replica's parts after every turn.
    pub(crate) fn check_invariants(&self) {
        self.raft.check_invariants();
        self.machine.check_invariants();
        let (applied, commit) = (self.log_applied().0, self.raft.commit_index());
        assert!(applied <= commit, "{}: applied {applied} > commit {commit}", self.group);
        let snapshot = self.durable.snapshot_index();
        assert!(snapshot <= applied, "{}: snapshot {snapshot} > applied {applied}", self.group);
    }

    /// Whether the replica needs another turn to apply entries. Raft hands out only what one turn
    /// may apply.
    pub(crate) fn has_more_to_apply(&self) -> bool {
        !self.output.committed.is_empty() && (self.apply_deferred || !self.waits_to_apply())
            || self.machine.is_suspended()
    }

    /// The bytes that the replica holds in memory now.
    fn holdings(&self, core: &Core) -> Holdings {
        let (state, pressure) = (self.machine.bytes(), &core.memory.pressure);
        let data = if pressure.limits_data() { self.machine.data() } else { Data::default() };
        let evictable = data.evictable(pressure.evictable());
        let leaving = match data.bytes - evictable {
            0 => 0,
            kept if self.machine.is_suspended() => self.counted.leaving.min(kept),
            kept => self.machine.leaving_bytes().min(kept),
        };
        Holdings {
            state,
            data: data.bytes,
            evictable,
            leaving,
            reserved: self.room.reserved().saturating_sub(state),
            entries: self.raft.entries_bytes() as u64,
            commands: (self.requests.command_bytes() + self.orders.bytes()) as u64,
            reads: self.requests.read_bytes() as u64,
            received: self.reception.bytes(),
        }
    }

    /// Sends a message to the other voters' replicas of `group`: any of them may lead the group, or
    /// one of its lanes.
    pub(crate) fn tell_voters(&self, core: &mut Core, group: GroupId, message: &Message<'_>) {
        let mut frame = Vec::new();
        message.encode(&mut frame);
        // `sent: 0` marks a message that is not from another group's leader, and so shows no path.
        let body = PeerBody::Movement { body: &frame, sender: group, sent: 0 };
        for &voter in &self.raft.configuration().voters {
            core.peers.send_body(voter, group, Term(0), &body);
        }
    }

    /// Updates the core's totals with the bytes that the replica holds now.
    pub(crate) fn count(&mut self, core: &mut Core) {
        let held = self.holdings(core);
        let before = std::mem::replace(&mut self.counted, held);
        core.held.replace(before, held);
    }
}
