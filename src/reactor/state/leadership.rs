//! What a replica remembers of who leads, and of its attempts to hand over.

use sunstar_base::collections::VecMap;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft::Raft;

/// How often leadership is reviewed in one election timeout. Requests wait one such interval while
/// no leader is known.
const LOOKS_PER_TIMEOUT: u64 = 4;

/// How often the pause between failed attempts at a handover doubles, at most.
const PAUSE_DOUBLINGS_MAX: u32 = 6;

/// What a replica remembers of who leads. Advanced with every step of its Raft.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// Since when this replica leads; `None` while it does not.
    leads_since: Option<Time>,
    /// Whether the group's leader is known.
    known: bool,
    /// After the leader was lost: until when requests wait for the next one.
    waits_until: Option<Time>,
    /// How often this replica has tried to hand over since it began to lead.
    attempts: u32,
    /// How often this replica has handed over since its node began to stop.
    pub leaving_attempts: u32,
    /// The earliest time of the next attempt to hand over to a preferred or better connected node,
    /// or away from a full disk.
    next_attempt_at: Time,
    /// The voters that this leader has asked to take over since its disk became full.
    asked: Vec<NodeId>,
    /// The members that have said that they are unfit to lead, and whether this one is.
    pub broken_links: BrokenLinks,
}

impl Leadership {
    /// Takes note of what Raft says after a step.
    pub(crate) fn observe(&mut self, now: Time, leads: bool, raft: &Raft) {
        if !leads {
            self.leads_since = None;
            self.asked.clear();
        } else if self.leads_since.is_none() {
            self.leads_since = Some(now);
            self.attempts = 0;
        }
        let known = raft.leader().is_some();
        if known {
            self.waits_until = None;
        } else if self.known {
            self.waits_until = Some(now + review_interval(raft.config().election_timeout));
        }
        self.known = known;
    }

    /// Whether requests wait, because a new leader may be known in a moment.
    pub(crate) fn waits(&self) -> bool {
        self.waits_until.is_some()
    }

    /// Ends the wait for a new leader if it has timed out. Returns whether it did.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        self.waits_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether this replica has led for at least `steady`.
    pub(crate) fn is_steady(&self, now: Time, steady: Micros) -> bool {
        self.leads_since.is_some_and(|since| now.since(since) >= steady)
    }

    /// Whether the pause after the last attempt is over.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        now >= self.next_attempt_at
    }

    /// Whether `node` was asked to take over from a full disk.
    pub(crate) fn has_asked(&self, node: NodeId) -> bool {
        self.asked.contains(&node)
    }

    /// Notes that `node` is asked to take over from a full disk.
    pub(crate) fn asked(&mut self, node: NodeId) {
        self.asked.push(node);
    }

    /// Notes that no voter has taken over. All are asked again after a pause.
    pub(crate) fn all_declined(&mut self, now: Time, pause: Micros) {
        self.asked.clear();
        self.attempted(now, pause);
    }

    /// Notes an attempt to hand over, and sets the pause before the next, which doubles each time.
    pub(crate) fn attempted(&mut self, now: Time, pause: Micros) {
        self.next_attempt_at = now + Micros(pause.0 << self.attempts.min(PAUSE_DOUBLINGS_MAX));
        self.attempts += 1;
    }
}

pub(crate) fn review_interval(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 / LOOKS_PER_TIMEOUT)
}

/// Which members cannot reach each other, or are otherwise unfit to lead.
#[derive(Debug, Default)]
pub(crate) struct BrokenLinks {
    /// The voters that this replica of a lane cannot reach, and since when.
    pub missed: VecMap<NodeId, Time>,
    /// When each other member last reported itself unfit, and whom it missed. A report counts for an election timeout, and
    /// is repeated four times as often.
    told: VecMap<NodeId, (Time, Vec<NodeId>)>,
}

impl BrokenLinks {
    /// Takes the report of `node`.
    pub(crate) fn tell(&mut self, node: NodeId, missed: &[[u8; 8]], now: Time) {
        let missed = missed.iter().take(NODES_MAX).map(|&id| NodeId(u64::from_le_bytes(id)));
        self.told.insert(node, (now, missed.collect()));
    }

    /// The voters that `node` misses, if it has lately reported itself unfit.
    pub(crate) fn report(&self, node: NodeId, timeout: Micros, now: Time) -> Option<&[NodeId]> {
        let (at, missed) = self.told.get(&node)?;
        (now < *at + timeout).then_some(&missed[..])
    }

    /// Whether `node` has lately reported itself unfit to lead.
    pub(crate) fn concern(&self, node: NodeId, timeout: Micros, now: Time) -> bool {
        self.report(node, timeout, now).is_some()
    }
}
