//! Starting a replica from its persistent state.

use sunstar_base::{NodeId, Time};

use crate::state::{
    Follower, Liveness, Log, Membership, NonMemberContacts, ProposalForwarding, RUN_ID_SHIFT, Raft,
    RequestIdSource, Role, VotePromise, Waiters,
};
use crate::types::{Configuration, Doubt, HardState, RaftConfig, Stored};

impl Raft {
    /// Starts a replica from its persistent state. Everything in `stored` must be durable.
    ///
    /// The seed and `now` may be the same at every start. To keep request IDs distinct across restarts, a follower
    /// that restarts within a term writes its hard state once before its first request to the leader.
    ///
    /// A disk that lost its hard state ([`Doubt::Votes`], [`Doubt::Blank`]) cannot count starts. If a message from before
    /// the loss may still arrive, start with another seed or another `now` than before it, or use [`Raft::with_life`].
    ///
    /// # Panics
    /// If this node or a member has ID 0, or the stored entries are not consecutive after the snapshot.
    pub fn new(now: Time, config: RaftConfig, stored: Stored) -> Self {
        let (seed, doubt) = (config.seed, stored.doubt);
        let mut raft = Self::from_stored(now, config, stored, seed);
        raft.request_id_source = Some(RequestIdSource::new(now, seed, raft.hard_state, &raft.log));
        raft.start(now, doubt)
    }

    /// Starts a replica as [`Raft::new`] does, for a host that has a source of randomness.
    ///
    /// `life` must be drawn at random for each start of each replica. It replaces `config.seed`, and keeps request
    /// IDs distinct across restarts without a write, even after a lost disk.
    ///
    /// # Panics
    /// As [`Raft::new`].
    pub fn with_life(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Self {
        let doubt = stored.doubt;
        Self::from_stored(now, config, stored, life).start(now, doubt)
    }

    fn from_stored(now: Time, config: RaftConfig, stored: Stored, seed: u64) -> Self {
        let Configuration { voters, outgoing, learners, .. } = &stored.snapshot.configuration;
        let has_zero = [voters, outgoing, learners].iter().any(|list| list.contains(&NodeId(0)));
        let are_ids_valid = !has_zero && config.node.0 > 0;
        assert!(are_ids_valid, "0 is not a valid node ID: number the nodes from 1");
        let random = fastrand::Rng::with_seed(seed);
        let mut membership =
            Membership::new(stored.snapshot.index, stored.snapshot.configuration.clone());
        stored.entries.iter().for_each(|entry| membership.append(entry));
        let log = Log::new(stored.snapshot, stored.entries);
        let mut hard_state = stored.hard_state;
        if hard_state.term < log.last_term() {
            // The entries were persisted but their term's hard state was not, so no vote was sent in that term.
            hard_state = HardState { term: log.last_term(), vote: None };
        }
        let vote_promise = VotePromise::after_restart(now, config.lease, config.election_timeout);
        let mut raft = Self {
            role: Role::Follower(Follower::new(now)),
            lease_length: config.election_timeout,
            config,
            random,
            hard_state,
            log,
            membership,
            node_liveness: Liveness::default(),
            vote_promise,
            non_member_contacts: NonMemberContacts::default(),
            recovery: None,
            request_id_source: None,
            last_forwarded_read_id: 0,
            fast_quorum_timeout: None,
            waiters: Waiters::default(),
            forwarding: ProposalForwarding::new(0, hard_state.term),
            campaign_barred: false,
            state_machine_index: None,
        };
        raft.start_election_timer(now);
        // The first request ID has its top bit clear, so that incrementing it never overflows.
        raft.last_forwarded_read_id = u64::from(raft.random.u32(..)) << RUN_ID_SHIFT;
        raft.forwarding.set_first_request_id(raft.last_forwarded_read_id);
        raft
    }

    fn start(mut self, now: Time, doubt: Option<Doubt>) -> Self {
        if let Some(doubt) = doubt {
            self.begin_recovery(now, doubt);
        }
        self
    }

    /// Starts the first election timer. The preferred leader waits for only one heartbeat interval.
    fn start_election_timer(&mut self, now: Time) {
        let preferred = self.config.preferred_leader == Some(self.config.node);
        let short_delay = preferred.then_some(self.config.heartbeat_interval);
        let election_at = now + short_delay.unwrap_or_else(|| self.random_election_timeout());
        self.role = Role::Follower(Follower { election_at, ..Follower::new(now) });
    }
}
