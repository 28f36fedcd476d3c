//! A replica's leadership state and its attempts to transfer leadership.

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft::Raft;

/// The number of leadership checks per election timeout. Requests wait one check interval while no leader is known.
const LEADER_CHECKS_PER_TIMEOUT: u64 = 4;

/// The longest pause between failed attempts at a handover, as a multiple of the first.
const PAUSE_FACTOR_MAX: u64 = 64;

/// A replica's view of its group's leadership, updated after every Raft step.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// Since when this replica leads; `None` while it does not.
    leads_since: Option<Time>,
    is_leader_known: bool,
    /// After the leader was lost: until when requests wait for the next one.
    leader_wait_until: Option<Time>,
    /// How often this replica has tried to hand over since it began to lead.
    transfer_attempts: u32,
    /// How often this replica has handed over since its node began to stop.
    pub shutdown_transfer_count: u32,
    /// The earliest time of the next attempt to hand over to a preferred or better connected node,
    /// or away from a full disk.
    next_attempt_at: Time,
    /// The voters that this leader has asked to take over because its disk or memory is full.
    voters_asked_to_lead: Vec<NodeId>,
    /// The members that have said that they are unfit to lead, and whether this one is.
    pub leader_fitness: LeaderFitness,
}

impl Leadership {
    /// Updates the leadership state after a Raft step.
    pub(crate) fn update_from_raft(&mut self, now: Time, leads: bool, raft: &Raft) {
        if !leads {
            self.leads_since = None;
            self.voters_asked_to_lead.clear();
        } else if self.leads_since.is_none() {
            self.leads_since = Some(now);
            self.transfer_attempts = 0;
        }
        let known = raft.leader().is_some();
        if known {
            self.leader_wait_until = None;
        } else if self.is_leader_known {
            self.leader_wait_until =
                Some(now + leader_check_interval(raft.config().election_timeout));
        }
        self.is_leader_known = known;
    }

    /// Records that `node` is unfit to lead and cannot reach the voters in `missed`.
    pub(crate) fn record_link_report(&mut self, node: NodeId, missed: &[[u8; 8]], now: Time) {
        let missed = missed.iter().take(NODES_MAX).map(|&id| NodeId(u64::from_le_bytes(id)));
        self.leader_fitness.unreachable_voter_reports.insert(node, (now, missed.collect()));
    }

    /// Whether requests wait, because a new leader may be known in a moment.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.leader_wait_until.is_some()
    }

    /// Ends the wait for a new leader if it has timed out. Returns whether it did.
    pub(crate) fn expire_leader_wait(&mut self, now: Time) -> bool {
        self.leader_wait_until.take_if(|until| *until <= now).is_some()
    }

    pub(crate) fn has_led_for(&self, now: Time, steady: Micros) -> bool {
        self.leads_since.is_some_and(|since| now.since(since) >= steady)
    }

    /// Whether the backoff after the last transfer attempt is over.
    pub(crate) fn may_retry_transfer(&self, now: Time) -> bool {
        now >= self.next_attempt_at
    }

    /// Whether `node` was already asked to take over leadership because the disk or memory here is full.
    pub(crate) fn has_asked_to_lead(&self, node: NodeId) -> bool {
        self.voters_asked_to_lead.contains(&node)
    }

    /// Records that `node` was asked to take over leadership because the disk or memory here is full.
    pub(crate) fn mark_asked_to_lead(&mut self, node: NodeId) {
        self.voters_asked_to_lead.push(node);
    }

    /// Records that no voter accepted the leadership transfer. All voters are asked again after a backoff.
    pub(crate) fn back_off_failed_transfer(&mut self, now: Time, pause: Micros) {
        self.voters_asked_to_lead.clear();
        self.record_transfer_attempt(now, pause);
    }

    /// Records an attempt to hand over, and sets the pause before the next, which doubles each time.
    pub(crate) fn record_transfer_attempt(&mut self, now: Time, pause: Micros) {
        let backoff = Backoff { first: pause, longest: Micros(pause.0 * PAUSE_FACTOR_MAX) };
        self.next_attempt_at = now + backoff.after(self.transfer_attempts);
        self.transfer_attempts += 1;
    }
}

pub(crate) fn leader_check_interval(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 / LEADER_CHECKS_PER_TIMEOUT)
}

/// Which members cannot reach each other, or are otherwise unfit to lead.
#[derive(Debug, Default)]
pub(crate) struct LeaderFitness {
    /// For one Raft log of a multi-leader group: the voters that this replica cannot reach, and since when.
    pub unreachable_voters: VecMap<NodeId, Time>,
    /// When each other member last reported itself unfit to lead, and the voters that it could not reach. A report is
    /// valid for one election timeout, and is sent four times per timeout.
    unreachable_voter_reports: VecMap<NodeId, (Time, Vec<NodeId>)>,
}

impl LeaderFitness {
    /// If `node` recently reported that it is unfit to lead, returns the voters that it cannot reach, if any.
    pub(crate) fn report(&self, node: NodeId, timeout: Micros, now: Time) -> Option<&[NodeId]> {
        let (at, missed) = self.unreachable_voter_reports.get(&node)?;
        (now < *at + timeout).then_some(&missed[..])
    }

    /// Whether `node` has lately reported itself unfit to lead.
    pub(crate) fn is_unfit_to_lead(&self, node: NodeId, timeout: Micros, now: Time) -> bool {
        self.report(node, timeout, now).is_some()
    }
}
