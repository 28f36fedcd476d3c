//! One group's replica on this core: Raft, the state machine, and who waits for what.

use sunstar_base::{GroupId, Index, Mistake, NodeId, Term, Time, makes};
use sunstar_kv::Machine;
use sunstar_merge::Cut;
use sunstar_placement::Master;
use sunstar_raft::{self as raft, EntryKind, Raft, RoleKind};
use sunstar_wire::client::Outcome;

use crate::agreement::Quarantine;
use crate::agreement::hashes::Agreement;
use crate::agreement::healing::Healing;
use crate::clients::proposed::Proposed;
use crate::clients::queue::{Queue, Waiting};
use crate::clients::reads::Reads;
use crate::core::Core;
use crate::holdings::Holdings;
use crate::leadership::{BrokenLinks, Leadership};
use crate::master::state::{Governed, master_of};
use crate::members::{Grounds, Presence};
use crate::merging::Merging;
use crate::merging::ends::Outlet;
use crate::movement::Moves;
use crate::movement::orders::Hosted;
use crate::movement::state::GroupState;
use crate::snapshots::receiving::Receiving;
use crate::storage::old_entries::Wanted;
use crate::time::Expiring;
use crate::time::log_clock::LogClock;

/// Committed entries that a replica keeps room for between turns.
const COMMITTED_KEPT_MAX: usize = 16;

/// One group's replica.
pub(crate) struct Replica {
    pub group: GroupId,
    pub raft: Raft,
    /// What Raft asked for and the turn's end has not performed yet.
    pub output: raft::Output,
    /// State at `machine.applied()`: advanced only by committed entries, in order. A lane that is not its group's
    /// first has none: this one stays empty.
    pub machine: Machine,
    /// Of a group with several lanes: what makes one order of their logs, and where the state is in it.
    pub merging: Option<Box<Merging>>,
    /// Of a lane that is not its group's first: what it has in the place of a state.
    pub outlet: Option<Box<Outlet>>,
    /// What it holds, as the core last counted it: part of `Core::held`.
    pub counted: Holdings,
    /// How far the group is in moving its slots: what the machine's annex says.
    pub slots: GroupState,
    /// What it does about that while it leads.
    pub moves: Moves,
    /// Commands not yet in the log.
    pub queue: Queue,
    /// Orders not yet in the log. In the order of their being given, and dropped if they cannot go there.
    pub orders: Queue,
    /// The last entry of orders that this leader proposed. 0 if it proposed none.
    pub ordered: Index,
    /// The entry by which this leader proposed last that the group go by a newer version.
    pub raised_at: Index,
    /// Proposed entries whose outcome is awaited here.
    pub proposed: Proposed<Vec<Waiting>>,
    pub reads: Reads,
    /// Whether it is here; see there.
    pub presence: Presence,
    /// What it was last decided on whether it belongs here.
    pub judged_on: Option<Grounds>,
    /// What was told last of where the group is: the configuration's index, the leader's term, and that of
    /// the last committed entry.
    pub told: (Index, Term, Term),
    /// When all nodes were last asked where the group is.
    pub asked_at: Time,
    /// Whether this replica is on the turn's list.
    pub touched: bool,
    /// The deadline as it stands in the core's timer table.
    pub timer: Time,
    /// The index the newest durable snapshot covers.
    pub snapshot_index: Index,
    pub receiving: Option<Box<Receiving>>,
    /// What time it is in the group.
    pub log_clock: LogClock,
    /// Who leads, and since when.
    pub leadership: Leadership,
    /// Of a group with several leaders: which members miss another.
    pub broken_links: BrokenLinks,
    /// Everything up to here is durable here, as entries or in a snapshot. Never falls.
    pub(crate) durable_index: Index,
    /// How its state compares with the others'.
    pub agreement: Agreement,
    /// After which entry a hash was noted this turn.
    pub noted: Option<Index>,
    /// Whether it is on the core's list of those with something to compare.
    pub compares: bool,
    /// Its state is known to be wrong.
    pub quarantine: Option<Box<Quarantine>>,
    /// How often it asked for another.
    pub healing: Healing,
    /// Since which epoch the map names the members that it does.
    pub members_epoch: u64,
    /// Those members, ascending; nobody if there is no such group any more.
    pub placed: Vec<NodeId>,
    /// The shard master, of the meta group: as of `machine.applied()`, and in its annex.
    pub master: Option<Box<Master>>,
    /// What became of requests to the shard master that were applied this turn.
    pub governed: Vec<Governed>,
    /// As leader of which term, and with the date how far ahead, it looked at the time of day.
    pub dated: Option<(Term, i64)>,
    /// What it has to do for keys that expire.
    pub expiring: Expiring,
    /// Whether clients were told that its changes are named; `None`: nothing was said.
    pub names_changes: Option<bool>,
}

impl Replica {
    pub(crate) fn new(group: GroupId, raft: Raft, machine: Machine) -> Self {
        let snapshot_index = raft.applied_index();
        let timer = raft.deadline();
        let durable_index = raft.last_index();
        let slots = GroupState::of(&machine).expect("an annex is read where it is taken in");
        let master = master_of(&machine).expect("an annex is read where it is taken in");
        Self {
            group,
            raft,
            output: raft::Output::default(),
            machine,
            merging: None,
            outlet: (group.lane() > 0).then(|| Box::new(Outlet::new())),
            counted: Holdings::default(),
            slots,
            moves: Moves::default(),
            queue: Queue::default(),
            orders: Queue::default(),
            ordered: Index::ZERO,
            raised_at: Index::ZERO,
            proposed: Proposed::default(),
            reads: Reads::default(),
            presence: Presence::Here,
            judged_on: None,
            told: Default::default(),
            asked_at: Time::default(),
            touched: false,
            timer,
            snapshot_index,
            receiving: None,
            log_clock: LogClock::default(),
            leadership: Leadership::default(),
            broken_links: BrokenLinks::default(),
            durable_index,
            agreement: Agreement::default(),
            noted: None,
            compares: false,
            quarantine: None,
            healing: Healing::default(),
            members_epoch: 0,
            placed: Vec::new(),
            master,
            governed: Vec::new(),
            dated: None,
            expiring: Expiring::default(),
            names_changes: None,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The last entry that the state has; of a lane that has no state, the last one applied.
    pub(crate) fn applied_index(&self) -> Index {
        if self.outlet.is_some() { self.raft.applied_index() } else { self.machine.applied().0 }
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
        !self.queue.is_empty() || !self.orders.is_empty()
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
        while makes(Mistake::StepDownSettles) && !self.is_leader() {
            let Some(awaited) = self.proposed.take_first() else { break };
            self.refuse_all(core, &awaited.by, Outcome::NotLeader);
        }
        self.tell_certainty();
        self.tell_state(core, now);
        core.persistence.stage(self.group, &mut self.output);
        let mut messages = std::mem::take(&mut self.output.messages);
        for message in messages.drain(..) {
            self.send(core, now, &message);
        }
        // Kept for its storage.
        self.output.messages = messages;
        self.apply_committed(core, now);
        self.tell_noted(core, now);
        self.heal(core, now);
        self.confirm_reads(core);
        self.answer_reads(core, now);
        self.end_transfers_of_other_terms(core);
        for request in self.output.entries_wanted.drain(..) {
            let raft::EntriesRequest { to, from, .. } = request;
            core.old_entries.want(Wanted::Entries { group: self.group, from, to });
        }
        for request in std::mem::take(&mut self.output.snapshots) {
            self.begin_sending(core, request.to, now);
        }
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
        self.snapshot_index = snapshot_index;
        // Committed in this very turn, and part of the new state already.
        self.output.committed.clear();
        self.end_quarantine();
        self.give_up_awaited(core, snapshot_index);
    }

    /// Puts a state in the place of this one, which is freed little by little.
    pub(crate) fn take_state(&mut self, (machine, cut): (Machine, Option<Cut>), core: &mut Core) {
        self.take_place(cut);
        self.slots = GroupState::of(&machine).expect("an annex is read where it is taken in");
        self.master = master_of(&machine).expect("an annex is read where it is taken in");
        self.moves.forget();
        core.remains.add_machine(std::mem::replace(&mut self.machine, machine));
    }

    /// What must hold between the parts after every turn.
    pub(crate) fn check_invariants(&self) {
        self.raft.check_invariants();
        let (applied, commit) = (self.log_applied().0, self.raft.commit_index());
        assert!(applied <= commit, "{}: applied {applied} > commit {commit}", self.group);
        let snapshot = self.snapshot_index;
        assert!(snapshot <= applied, "{}: snapshot {snapshot} > applied {applied}", self.group);
    }

    /// Whether there is more to apply: Raft hands out what one turn may spend on it.
    pub(crate) fn has_more_to_apply(&self) -> bool {
        !self.output.committed.is_empty()
    }

    fn apply_committed(&mut self, core: &mut Core, now: Time) {
        let Some(last) = self.output.committed.last().map(|entry| entry.index) else { return };
        let (context, map) = (self.context(core), core.map.clone());
        let cost: usize = self.output.committed.iter().map(raft::Entry::cost).sum();
        core.trailing.applied(self.group, last, cost as u64);
        let mut committed = std::mem::take(&mut self.output.committed);
        for entry in committed.drain(..) {
            // From there on the merge takes them, out of the log.
            if self.is_merged() || self.begins_to_merge(&entry) {
                break;
            }
            let applied = self.applied_index();
            assert_eq!(entry.index, applied.next(), "{}: entries apply in order", self.group);
            let waiting = self.settle(core, (entry.term, entry.index));
            match entry.kind {
                EntryKind::Command => {
                    let Self { group, machine, slots, master, governed, .. } = self;
                    let (group, map) = (*group, &*map);
                    let hosted = Hosted { group, machine, slots, master, governed, map };
                    let replies = &mut core.replies;
                    core.answers.apply(hosted, &entry, &waiting, context, replies);
                }
                EntryKind::Noop | EntryKind::Configuration => {
                    let own = makes(Mistake::OwnTime);
                    let timestamp = if own { core.config.wall(now) } else { entry.timestamp };
                    self.machine.begin_entry(entry.index, entry.term, timestamp);
                }
            }
            self.note_applied(entry.index);
        }
        // Kept for its storage, unless it was much.
        committed.shrink_to(COMMITTED_KEPT_MAX);
        self.output.committed = committed;
        self.count_expired(core);
        self.step(now, raft::Input::Applied { index: last });
    }
}
