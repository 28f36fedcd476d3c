//! The replica: its state, and the entry point that passes each input to its rule. Messages go on to
//! `receiving`, ticks to `timers`.

use sunstar_base::{Index, Micros, NodeId, Term, Time, WallTime};

use super::contacts::Contacts;
use super::doubt::Doubting;
use super::forwarding::{Forwarding, LIFE_SHIFT};
use super::lease::Promise;
use super::life::Life;
use super::liveness::Liveness;
use super::log::Log;
use super::membership::Membership;
use super::replication::Sender;
use super::role::{Follower, Leader, Role};
use super::waiters::Waiters;
use super::{
    Configuration, Doubt, Entry, HardState, Input, Message, MessageBody, Output, RaftConfig,
    RoleKind, Stored,
};

/// One replica of one Raft group. See the module's documentation for how to drive it.
#[derive(Debug)]
pub struct Raft {
    /// Settings; never change.
    pub(super) config: RaftConfig,
    /// Where randomness comes from.
    pub(super) random: fastrand::Rng,
    /// Term and vote. Handed out whenever it changes; the term never falls.
    pub(super) hard_state: HardState,
    /// The log and how far it is committed.
    pub(super) log: Log,
    /// Who counts. Changes with the log.
    pub(super) membership: Membership,
    /// What this replica is in its term.
    pub(super) role: Role,
    /// Who is alive, as the host's failure detector says.
    pub(super) liveness: Liveness,
    /// Whom this replica's vote is promised to.
    pub(super) promise: Promise,
    /// Nodes outside the configuration that may be answered.
    pub(super) contacts: Contacts,
    /// What this replica may have forgotten, and how far it is in finding out; `None` if nothing.
    /// While there is, it is a follower that does not vote. Ended by `reconsider_doubt` only.
    pub(super) doubting: Option<Doubting>,
    /// How this life's requests differ from earlier ones'; `None` where the host has drawn a number for that.
    pub(super) life: Option<Life>,
    /// The number of the last read sent to a leader; outlives roles, so that a late answer never
    /// fits a new question.
    pub(super) read_requests: u64,
    /// How long a read waits for a quorum before all followers are asked; `None`: all are asked at once. Set by
    /// `ask_quorum_first` alone.
    pub(super) read_patience: Option<Micros>,
    /// What was submitted here and has its place in some log.
    pub(super) waiters: Waiters,
    /// What was submitted here and has no place yet; what others forwarded here.
    pub(super) forwarding: Forwarding,
    /// The host will not have this replica lead. Set by `bar` alone.
    pub(super) barred: bool,
    /// How far the host's state has come, where that is not simply what was applied. Set by `note_state` alone.
    pub(super) state_index: Option<Index>,
}

impl Raft {
    /// Starts a replica from what its disk holds. Everything in `stored` is durable.
    ///
    /// The seed and `now` may be the same at every start. To tell this start's requests from those of earlier ones, a
    /// follower that restarts within a term writes its hard state once, before it first asks its leader anything.
    ///
    /// A disk that lost its hard state ([`Doubt::Votes`], [`Doubt::Blank`]) cannot count starts. If a message from before
    /// the loss may still arrive, start with another seed or another `now` than before it, or use [`Raft::with_life`].
    ///
    /// # Panics
    /// If this node or a member is node 0. If the stored entries do not follow the snapshot and each other: recovery
    /// checks them.
    pub fn new(now: Time, config: RaftConfig, stored: Stored) -> Self {
        let (seed, doubt) = (config.seed, stored.doubt);
        let mut raft = Self::recover(now, config, stored, seed);
        raft.life = Some(Life::new(now, &raft));
        raft.start(now, doubt)
    }

    /// Starts a replica as [`Raft::new`] does, for a host that has a source of randomness.
    ///
    /// `life` must be drawn at random for each start of each replica. It tells this start's requests from those of
    /// earlier ones, also after a lost disk and without a write, and takes the place of `config.seed`.
    ///
    /// # Panics
    /// As [`Raft::new`].
    pub fn with_life(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Self {
        let doubt = stored.doubt;
        Self::recover(now, config, stored, life).start(now, doubt)
    }

    fn recover(now: Time, config: RaftConfig, stored: Stored, seed: u64) -> Self {
        let Configuration { voters, outgoing, learners, .. } = &stored.snapshot.configuration;
        let has_zero = [voters, outgoing, learners].iter().any(|list| list.contains(&NodeId(0)));
        assert!(
            !has_zero && config.node.0 > 0,
            "0 is not a valid node ID: number the nodes from 1"
        );
        let random = fastrand::Rng::with_seed(seed);
        let mut membership =
            Membership::new(stored.snapshot.index, stored.snapshot.configuration.clone());
        stored.entries.iter().for_each(|entry| membership.append(entry));
        let log = Log::new(stored.snapshot, stored.entries);
        let mut hard_state = stored.hard_state;
        if hard_state.term < log.last_term() {
            // Entries came to the disk without their term: then no vote of that term left either.
            hard_state = HardState { term: log.last_term(), vote: None };
        }
        let promise = Promise::at_start(now, config.lease, config.election_timeout);
        let mut raft = Self {
            role: Role::Follower(Follower::new(now)),
            config,
            random,
            hard_state,
            log,
            membership,
            liveness: Liveness::default(),
            promise,
            contacts: Contacts::default(),
            doubting: None,
            life: None,
            read_requests: 0,
            read_patience: None,
            waiters: Waiters::default(),
            forwarding: Forwarding::new(0, hard_state.term),
            barred: false,
            state_index: None,
        };
        raft.wait_for_leader(now);
        // The upper half stays free: the counter never overflows.
        raft.read_requests = u64::from(raft.random.u32(..)) << LIFE_SHIFT;
        raft.forwarding.number_from(raft.read_requests);
        raft
    }

    fn start(mut self, now: Time, doubt: Option<Doubt>) -> Self {
        if let Some(doubt) = doubt {
            self.begin_doubt(now, doubt);
        }
        self.plant_at_start(now);
        self
    }

    /// Takes one input in. The only way in besides `propose` and `read`. Appends to `output`,
    /// never clears it.
    ///
    /// # Panics
    /// If the host breaks the order of its duties (module documentation). Messages never cause a panic,
    /// whatever they hold.
    pub fn step(&mut self, now: Time, input: Input, output: &mut Output) {
        match input {
            Input::Tick => self.tick(now, output),
            Input::Message(message) => self.receive(now, message, output),
            Input::Appended { term, index } => self.appended(now, term, index, output),
            Input::Applied { index } => self.applied(index, output),
            Input::Compacted { snapshot, keep_from } => self.compacted(snapshot, keep_from),
            Input::Evicted { keep_from, stored_from } => self.evicted(keep_from, stored_from),
            Input::EntriesRead { to, from, entries } => {
                self.entries_read(now, to, from, entries, output);
            }
            Input::SnapshotInstalled { from, snapshot } => {
                self.snapshot_installed(now, from, snapshot, output);
            }
            Input::SnapshotRefused { from } => self.snapshot_refused(from, output),
            Input::SnapshotFailed { to } => self.snapshot_failed(now, to),
            Input::Campaign => self.campaign(now, output),
            Input::PeerReset { peer } => self.peer_reset(now, peer, output),
            Input::PeerUp { peer, incarnation } => self.peer_up(now, peer, incarnation, output),
            Input::PeerDown { peer } => self.peer_down(now, peer, output),
        }
        if self.is_provisional() {
            self.reconsider_doubt(now, output);
        }
        if let Some(stored) = output.hard_state {
            assert_eq!(stored, self.hard_state, "the hard state to store is out of date");
        }
    }

    /// Keeps this replica from standing for election, or no longer does, for a reason that only the
    /// host knows. It votes, acknowledges and applies as before; one that leads is to hand over. A learner
    /// is not to vote before it is over, and members do not change by its vote: its acknowledgements count nowhere.
    ///
    /// It refuses its vote to a shorter log, too. So that this leaves no majority without a leader, see [`Raft::stand_in`].
    pub fn bar(&mut self, barred: bool) {
        self.barred = barred;
    }

    /// Whether the leader is not to count on what this replica answers. One that is barred is not what a change of
    /// members may rest on: it might be left with those that cannot lead either.
    pub(super) fn answers_provisionally(&self) -> bool {
        let learns = || !self.configuration().is_voter(self.config.node);
        let changes = || self.configuration_index() > self.commit_index();
        self.is_provisional() || self.barred && (learns() || changes())
    }

    /// The entries after `after` and up to `upto`; nothing if not all of them are in memory.
    ///
    /// # Panics
    /// If the log does not reach `upto`.
    pub fn entries_between(
        &self,
        after: Index,
        upto: Index,
    ) -> Option<impl Iterator<Item = &Entry>> {
        let last = self.log.last_index();
        assert!(upto <= last, "entries up to {upto}, of {last}");
        let entries = self.log.after(after).take_while(move |entry| entry.index <= upto);
        (after >= self.log.base_index()).then_some(entries)
    }

    /// The settings it was made with.
    pub fn config(&self) -> &RaftConfig {
        &self.config
    }

    /// Another node ought to lead from now on, or none in particular: see [`RaftConfig::preferred_leader`].
    pub fn set_preferred_leader(&mut self, node: Option<NodeId>) {
        self.config.preferred_leader = node;
    }

    /// What this replica is in its term.
    pub fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// The latest term seen; perhaps not durable yet.
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Term and vote; perhaps not durable yet.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Who leads in this term, as far as is known.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.config.node),
        }
    }

    /// The last entry known to be committed.
    pub fn commit_index(&self) -> Index {
        self.log.commit_index()
    }

    /// The last entry of the log; perhaps not durable yet.
    #[inline]
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// The last entry's time stamp; perhaps not durable yet.
    #[inline]
    pub fn last_timestamp(&self) -> WallTime {
        self.log.last_timestamp()
    }

    /// The first entry still held in memory: what lies before it is applied.
    pub fn first_index(&self) -> Index {
        self.log.first_index()
    }

    /// The entry at `index`, if it is in memory.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// Bytes of the entries in memory, about.
    pub fn entries_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// The term of the entry at `index`, if that is in memory or directly before what is.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Asserts what always holds between two steps.
    ///
    /// # Panics
    /// If something does not hold: a bug.
    pub fn check_invariants(&self) {
        self.log.check_invariants();
        let (term, last_term) = (self.hard_state.term, self.log.last_term());
        assert!(term >= last_term, "term {term}, but an entry of {last_term}");
        let vote = self.hard_state.vote;
        let follows = matches!(self.role, Role::Follower(_));
        assert!(follows || !self.is_provisional(), "{:?} in doubt", self.role.kind());
        match &self.role {
            Role::Follower(follower) => {
                assert_ne!(follower.leader, Some(self.config.node), "follows itself");
            }
            Role::PreCandidate(_) => {}
            Role::Candidate(_) => assert_eq!(vote, Some(self.config.node), "votes for itself"),
            Role::Leader(leader) => self.check_leader(leader),
        }
    }

    fn check_leader(&self, leader: &Leader) {
        let last = self.log.last_index();
        assert!(leader.durable_index <= last, "durable {}, last {last}", leader.durable_index);
        let wanted = self.wanted_peers();
        assert!(leader.peers.iter().map(|peer| peer.node).eq(wanted), "a progress per member");
        for peer in &leader.peers {
            peer.check_invariants(last);
        }
    }

    /// What happened to the link says what may have been lost on it.
    pub(super) fn peer_reset(&mut self, now: Time, peer: NodeId, output: &mut Output) {
        self.forwarding.reset(peer, output);
        self.survey_anew(peer, output);
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(peer) => {
                follower.reads.fail_all(output);
            }
            Role::Follower(_) => {}
            Role::PreCandidate(_) | Role::Candidate(_) => self.ask_for_vote_again(peer, output),
            Role::Leader(_) => self.reset_peer(now, peer, output),
        }
    }

    pub(super) fn message(&self, to: NodeId, body: MessageBody) -> Message {
        Message { from: self.config.node, to, term: self.hard_state.term, body }
    }

    /// Sends an answer that says nothing of log or vote: it need not wait for the disk, unless the
    /// term it carries is new.
    pub(super) fn answer(&self, to: NodeId, body: MessageBody, output: &mut Output) {
        assert!(!body.needs_durability(), "{body:?} must wait for the disk");
        let message = self.message(to, body);
        if output.hard_state.is_some() {
            output.messages_after_durable.push(message);
        } else {
            output.messages.push(message);
        }
    }

    /// The leader's own state apart from what it only reads while sending; `None` if not leader.
    pub(super) fn as_leader(&mut self) -> Option<(&mut Leader, Sender<'_>)> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let sender = Sender { config: &self.config, log: &self.log, term: self.hard_state.term };
        Some((leader, sender))
    }
}

#[cfg(test)]
mod tests;
