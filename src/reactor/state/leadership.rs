//! What a replica remembers of who leads, and of its attempts to hand over.

use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft::Raft;

/// How often leadership is looked at, in fractions of an election timeout; also how long requests
/// wait where nobody is known to lead.
const LOOKS_PER_TIMEOUT: u64 = 4;

/// After so many failed attempts the pause before the next grows no longer.
const PAUSE_DOUBLINGS_MAX: u32 = 6;

/// What a replica remembers of who leads. Advanced with every step of its Raft.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// Since when this replica leads; nothing while it does not.
    leads_since: Option<Time>,
    /// Whether somebody is known to lead.
    known: bool,
    /// Somebody was known until just now: until when requests wait for the next.
    waits_until: Option<Time>,
    /// How often this replica tried to give it back to the preferred node since it leads.
    attempts: u32,
    /// How often it was handed over since the node stops.
    pub leaving_attempts: u32,
    /// No attempt at giving it back to the preferred node, or away from a full disk, before.
    next_attempt_at: Time,
    /// Whom this leader has asked to take over since its disk is full.
    asked: Vec<NodeId>,
    /// Of a group with several leaders: which members miss another.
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
            self.waits_until = Some(now + patience(raft.config().election_timeout));
        }
        self.known = known;
    }

    /// Whether a leader may be known in a moment.
    pub(crate) fn waits(&self) -> bool {
        self.waits_until.is_some()
    }

    /// Ends a wait that took too long. Returns whether it did.
    pub(crate) fn expire(&mut self, now: Time) -> bool {
        self.waits_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether this replica has led for so long.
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

    /// `node` is asked to take over from a full disk.
    pub(crate) fn asked(&mut self, node: NodeId) {
        self.asked.push(node);
    }

    /// Everybody was asked, in vain.
    pub(crate) fn all_declined(&mut self, now: Time, pause: Micros) {
        self.asked.clear();
        self.attempted(now, pause);
    }

    /// An attempt begins: the next comes later, and later each time.
    pub(crate) fn attempted(&mut self, now: Time, pause: Micros) {
        self.next_attempt_at = now + Micros(pause.0 << self.attempts.min(PAUSE_DOUBLINGS_MAX));
        self.attempts += 1;
    }

    /// `node` says that it cannot reach another member.
    pub(crate) fn link_broken(&mut self, node: NodeId, now: Time) {
        self.broken_links.tell(node, now);
    }
}

pub(crate) fn patience(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 / LOOKS_PER_TIMEOUT)
}

/// Which members of a lane miss another one.
#[derive(Debug, Default)]
pub(crate) struct BrokenLinks {
    /// Since when this one does.
    pub since: Option<Time>,
    /// Who else said so, and when last. It is believed for an election timeout, and said four times as often.
    told: Vec<(NodeId, Time)>,
}

impl BrokenLinks {
    pub(super) fn tell(&mut self, node: NodeId, now: Time) {
        self.told.retain(|(other, _)| *other != node);
        self.told.push((node, now));
    }

    /// Whether `node` misses a member, or catches up after its start.
    pub(crate) fn concern(&self, node: NodeId, timeout: Micros, now: Time) -> bool {
        self.told.iter().any(|&(other, at)| other == node && now < at + timeout)
    }
}
