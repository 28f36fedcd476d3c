//! One group's replica on this core: Raft, the state machine, and who waits for what.

use sunstar_base::{Bytes, GroupId, Index, Mistake, NodeId, Term, Time, WallTime, makes};
use sunstar_kv::Machine;
use sunstar_merge::Cut;
use sunstar_placement::Master;
use sunstar_raft::{self as raft, EntryKind, ProposeError, Raft, ReadError, RoleKind};
use sunstar_wire::client::Outcome;

use super::agreement::Agreement;
use super::answers::{Answered, Context};
use super::broken_links::BrokenLinks;
use super::core::Core;
use super::expiring::Expiring;
use super::governance::{Governed, master_of};
use super::healing::Healing;
use super::holdings::Holdings;
use super::leadership::Leadership;
use super::log_clock::LogClock;
use super::losses;
use super::merging::{Merging, Outlet};
use super::movement::{GroupState, Hosted, Moves};
use super::old_entries::Wanted;
use super::presence::{Grounds, Presence};
use super::proposed::Proposed;
use super::quarantine::Quarantine;
use super::queue::{Queue, Waiting};
use super::reads::{Reads, Round};
use super::status::{DifferenceStatus, GroupStatus, ReplicaView};
use super::transfer::Receiving;

/// Committed entries that a replica keeps room for between turns.
const COMMITTED_KEPT_MAX: usize = 16;

/// One group's replica.
pub(super) struct Replica {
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
    durable_index: Index,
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
    pub(super) fn new(group: GroupId, raft: Raft, machine: Machine) -> Self {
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

    /// What all answers of this group have in common.
    pub(super) fn context(&self, core: &Core) -> Context {
        Context {
            group: self.group.base(),
            epoch: core.map.epoch,
            leader: self.raft.leader().or_else(|| core.known_leader(self.group)),
        }
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The last entry that the state has; of a lane that has no state, the last one applied.
    pub(super) fn applied_index(&self) -> Index {
        if self.outlet.is_some() { self.raft.applied_index() } else { self.machine.applied().0 }
    }

    pub(super) fn step(&mut self, now: Time, input: raft::Input) {
        self.raft.step(now, input, &mut self.output);
        self.leadership.observe(now, self.is_leader(), &self.raft);
    }

    /// The group is new, and this replica has said nothing in it.
    pub(super) fn tell_certain(&mut self) {
        self.raft.tell_certain(&mut self.output);
    }

    /// Whether there is something to be made an entry of.
    pub(super) fn has_to_propose(&self) -> bool {
        !self.queue.is_empty() || !self.orders.is_empty()
    }

    /// Turns gathered orders and commands into entries, stamped with `wall`; commands may wait for a leader.
    pub(super) fn propose(&mut self, core: &mut Core, now: Time, wall: WallTime) {
        self.propose_orders(core, now, wall);
        // Of lanes only those take commands whose group was born.
        let unborn = self.is_leader() && !self.slots.is_born() && self.outlet.is_none();
        if self.awaits_leader() || unborn {
            return;
        }
        if core.persistence.is_full() && self.is_leader() && !makes(Mistake::WritesWhenFull) {
            return self.refuse_for_want_of_room(core);
        }
        while let Some(mut draft) = self.queue.pop() {
            let payload = Bytes::from(std::mem::take(&mut draft.payload));
            match self.raft.propose(now, wall, payload, &mut self.output) {
                Ok((term, index)) => {
                    self.proposed.push(term, index, draft.waiting);
                }
                Err(error) => self.refuse_all(core, &draft.waiting, outcome_of(error)),
            }
        }
    }

    /// Each entry has orders only, or commands only.
    fn propose_orders(&mut self, core: &Core, now: Time, wall: WallTime) {
        // While the disk is full nothing was given but what there is room for.
        let waits = self.awaits_leader() || core.persistence.is_reserve_low();
        while let Some(draft) = self.orders.pop() {
            let payload = Bytes::from(draft.payload);
            if !waits
                && let Ok((_, index)) = self.raft.propose(now, wall, payload, &mut self.output)
            {
                self.ordered = index;
            }
        }
    }

    /// Begins a read round, if one is wanted and someone can be asked.
    pub(super) fn ask(&mut self, core: &mut Core, now: Time) {
        // A round confirmed just now makes room for the next.
        self.confirm_reads(core);
        let Some(context) = self.reads.wants_round() else { return };
        if makes(Mistake::ReadsUnasked) {
            self.reads.begun(context, None);
            return self.reads.confirmed(context, self.applied_index());
        }
        match self.raft.read(now, context, &mut self.output) {
            Ok(()) => self.reads.begun(context, None),
            // The leader's first entry is on its way: its commit brings this replica back here.
            Err(ReadError::NotReady) => {}
            Err(ReadError::NoLeader) if self.awaits_leader() => {}
            Err(ReadError::NoLeader) => {
                let round = self.reads.take_gathering();
                self.refuse_all(core, &round.waiting, Outcome::NotLeader);
            }
        }
    }

    /// Proposes what other nodes' replicas forwarded here.
    fn accept_forwarded(&mut self, core: &Core, now: Time) {
        for forwarded in std::mem::take(&mut self.output.forwarded) {
            let time = self.log_time(core, now);
            self.raft.accept(now, time, forwarded, &mut self.output);
        }
    }

    /// Performs what Raft asked for, short of the log write that `Persistence` makes of all groups.
    pub(super) fn perform(&mut self, core: &mut Core, now: Time) {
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

    /// A snapshot up to `snapshot` is durable: the log on the disk before it may go. What is in memory
    /// goes when it is old.
    pub(super) fn compacted(&mut self, now: Time, snapshot: raft::SnapshotMeta) {
        self.snapshot_index = self.snapshot_index.max(snapshot.index);
        let keep_from = self.raft.first_index().min(snapshot.index.next());
        self.step(now, raft::Input::Compacted { snapshot, keep_from });
    }

    /// The entry at `index` of that term, and all before it, are durable here.
    pub(super) fn appended(&mut self, now: Time, term: Term, index: Index) {
        if self.raft.term_at(index) == Some(term) {
            self.durable_index = self.durable_index.max(index);
        }
        self.step(now, raft::Input::Appended { term, index });
    }

    /// The applied entries up to `upto` leave memory, if they can be read back by then. Returns whether
    /// they could; `stored_from`: the first entry in the log.
    pub(super) fn evict(&mut self, now: Time, upto: Index, stored_from: Option<Index>) -> bool {
        // A replica that began anew may not have come so far yet.
        let mut upto = upto.min(self.raft.applied_index());
        if upto > self.durable_index.max(self.snapshot_index) {
            return false;
        }
        let taken = match (&self.merging, &self.outlet) {
            (Some(merging), _) => merging.took(self.group),
            (None, Some(outlet)) => outlet.let_go_of(upto),
            (None, None) => upto,
        };
        // The rest goes with what comes behind it. Others do not wait for this group.
        upto = upto.min(taken.max(self.snapshot_index));
        let keep_from = upto.next();
        let stored_from = stored_from.unwrap_or(keep_from);
        self.step(now, raft::Input::Evicted { keep_from, stored_from });
        true
    }

    /// Puts a newer state in the place of ours. Whether commands proposed here are part of it cannot
    /// be told: their clients learn just that, and a retry within the session settles it.
    pub(super) fn install(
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

    /// Whether what was proposed here up to `index` is part of a state that came from elsewhere cannot be told.
    pub(super) fn give_up_awaited(&mut self, core: &mut Core, index: Index) {
        while let Some(awaited) = self.proposed.take_upto(index) {
            self.refuse_all(core, &awaited.by, Outcome::Unknown);
        }
    }

    /// Puts a state in the place of this one, which is freed little by little.
    pub(super) fn take_state(&mut self, (machine, cut): (Machine, Option<Cut>), core: &mut Core) {
        self.take_place(cut);
        self.slots = GroupState::of(&machine).expect("an annex is read where it is taken in");
        self.master = master_of(&machine).expect("an annex is read where it is taken in");
        self.moves.forget();
        core.remains.add_machine(std::mem::replace(&mut self.machine, machine));
    }

    /// Whoever waits for anything here waits in vain. What became of commands on their way cannot be
    /// told; a retry within the session settles it.
    pub(super) fn turn_everyone_away(&mut self, core: &mut Core) {
        while let Some(awaited) = self.proposed.take_first() {
            self.refuse_all(core, &awaited.by, Outcome::Unknown);
        }
        while let Some(draft) = self.queue.pop() {
            self.refuse_all(core, &draft.waiting, Outcome::NotLeader);
        }
        let rounds: Vec<Round> = self.reads.take_all().collect();
        for round in rounds {
            self.refuse_all(core, &round.waiting, Outcome::NotLeader);
        }
    }

    pub(super) fn refuse_all(&self, core: &mut Core, waiting: &[Waiting], outcome: Outcome) {
        core.refuse_all(waiting, outcome, self.context(core));
    }

    /// Whether nothing of a client's waits here.
    pub(super) fn is_quiescent(&self) -> bool {
        self.queue.is_empty() && self.proposed.is_empty() && self.reads.is_idle()
    }

    pub(super) fn status(&self, with_hash: bool) -> GroupStatus {
        GroupStatus {
            group: self.group,
            role: match self.raft.role() {
                RoleKind::Follower => "follower",
                RoleKind::PreCandidate => "pre-candidate",
                RoleKind::Candidate => "candidate",
                RoleKind::Leader => "leader",
            },
            term: self.raft.term(),
            leader: self.raft.leader(),
            doubt: self.raft.doubt().map(losses::word),
            awaits: self.raft.unheard().collect(),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            snapshot_index: self.snapshot_index,
            unapplied: self.unapplied(),
            merge_wait_us: self.merging.as_ref().map(|merging| merging.wait_us()),
            lanes: self.merging.as_ref().map(|merging| merging.statuses()).unwrap_or_default(),
            slots: self.machine.slots(),
            keys: self.machine.keys(),
            expiring_keys: self.machine.expiring_keys(),
            expiring_in_ms: self.machine.mean_lifetime().unwrap_or(0),
            sessions: self.machine.sessions() as u64,
            quarantined: self.is_quarantined(),
            heal_attempts: self.healing.attempts(),
            agreed_index: self.agreement.agreed(),
            difference: self.agreement.difference().map(DifferenceStatus::of),
            epoch: self.slots.epoch(),
            version: self.machine.version().0,
            arriving: self.slots.arriving().len(),
            leaving: self.slots.leaving().len(),
            state_hash: (with_hash && self.outlet.is_none())
                .then(|| format!("{:016x}", self.machine.recomputed_state_hash())),
        }
    }

    pub(super) fn view(&self) -> ReplicaView {
        ReplicaView {
            group: self.group,
            term: self.raft.term(),
            leads: self.is_leader(),
            leader: self.raft.leader(),
            certain: self.raft.doubt().is_none(),
            votes: self.raft.configuration().voters.contains(&self.raft.config().node),
            commit_index: self.raft.commit_index(),
            applied_index: self.applied_index(),
            last_index: self.raft.last_index(),
            unapplied: self.unapplied(),
            epoch: self.slots.epoch(),
            members_epoch: self.slots.members_epoch(),
            arriving: self.slots.arriving().len(),
            leaving: self.slots.leaving().len(),
            state_hash: if self.outlet.is_some() { 0 } else { self.machine.state_hash() },
        }
    }

    /// What must hold between the parts after every turn.
    pub(super) fn check_invariants(&self) {
        self.raft.check_invariants();
        let (applied, commit) = (self.log_applied().0, self.raft.commit_index());
        assert!(applied <= commit, "{}: applied {applied} > commit {commit}", self.group);
        let snapshot = self.snapshot_index;
        assert!(snapshot <= applied, "{}: snapshot {snapshot} > applied {applied}", self.group);
    }

    /// Whether there is more to apply: Raft hands out what one turn may spend on it.
    pub(super) fn has_more_to_apply(&self) -> bool {
        !self.output.committed.is_empty()
    }

    /// Whether there are more reads to answer than one turn may spend on it.
    pub(super) fn has_more_to_answer(&self) -> bool {
        !self.is_merged() && self.reads.has_applied(self.applied_index(), self.machine.clock())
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

    /// Of all replicas that remove a key because it is due, the leader's counts.
    pub(super) fn count_expired(&mut self, core: &mut Core) {
        let expired = self.machine.take_expired();
        if self.is_leader() {
            core.answers.counters.expired += expired;
        }
    }

    /// Who awaits the entry at a place. Those whose own entry was replaced by it learn that theirs never happens.
    pub(super) fn settle(&mut self, core: &mut Core, (term, index): (Term, Index)) -> Vec<Waiting> {
        let mut waiting = Vec::new();
        while let Some(awaited) = self.proposed.take_upto(index) {
            let same_term = awaited.term == term || makes(Mistake::SettledByIndex);
            if awaited.index == index && same_term {
                waiting = awaited.by;
            } else {
                self.refuse_all(core, &awaited.by, Outcome::Superseded);
            }
        }
        waiting
    }

    fn confirm_reads(&mut self, core: &mut Core) {
        if let Some(outlet) = &mut self.outlet {
            let failed = self.output.reads_failed.drain(..).map(|round| (round, None));
            let read = self.output.reads.drain(..).map(|read| (read.context, Some(read.index)));
            return read.chain(failed).for_each(|(round, index)| outlet.read(round, index));
        }
        while let Some(read) = self.output.reads.pop() {
            self.reads.confirmed(read.context, read.index);
        }
        while let Some(context) = self.output.reads_failed.pop() {
            let Some(round) = self.reads.failed(context) else { continue };
            if self.awaits_leader() {
                self.reads.ask_again(round);
            } else {
                self.refuse_all(core, &round.waiting, Outcome::NotLeader);
            }
        }
    }

    fn answer_reads(&mut self, core: &mut Core, now: Time) {
        if self.is_merged() {
            return;
        }
        let context = self.context(core);
        let early = makes(Mistake::ReadBeforeApplied);
        let applied = if early { Index(u64::MAX) } else { self.applied_index() };
        let map = core.map.clone();
        let (clock, time) = (self.machine.clock(), self.log_time(core, now));
        let own = (&self.machine, (&self.slots, &*map));
        while let Some(mut round) = self.reads.pop_applied(applied, clock) {
            match core.answers.read(own, time, &mut round, context, &mut core.replies) {
                Answered::Wholly => {}
                Answered::Partly => return self.reads.put_back(round),
                Answered::UpTo(due) => {
                    round.due = due;
                    self.expiring.is_awaited = true;
                    self.reads.put_back(round);
                }
            }
        }
    }
}

fn outcome_of(error: ProposeError) -> Outcome {
    match error {
        ProposeError::NotLeader { .. } => Outcome::NotLeader,
        ProposeError::Overloaded => Outcome::Overloaded,
    }
}
