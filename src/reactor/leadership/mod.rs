//! Leadership as the host of a replica sees it: to whom it goes when the node stops, how it comes
//! back to the node that leads by preference, and what clients' requests do in between.
//!
//! Owns each replica's [`Leadership`] and the core's [`Handovers`]. Offers `awaits_leader`, and transfers (`handover`).
//!
//! ```text
//!   leads ──hand over──▶ transfer under way ──successor stands──▶ nobody known ──▶ successor known
//!                        └──────────── requests wait ───────────────────────────┘   they are sent there
//! ```
//!
//! Requests wait rather than being refused: the successor is known in a moment, and a client sent
//! away before that would ask in circles. They wait an election timeout at most, since a transfer
//! is given up then, and a fraction of it where nobody is known to lead.
//!
//! Source: thesis, section 3.10; preferred leaders as in `placement`.

mod broken_links;
mod handover;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_raft::Raft;

/// How often leadership is looked at, in fractions of an election timeout; also how long requests
/// wait where nobody is known to lead.
const LOOKS_PER_TIMEOUT: u64 = 4;

/// After so many failed attempts the pause before the next grows no longer.
const PAUSE_DOUBLINGS_MAX: u32 = 6;

/// When the core reviews who leads its groups.
pub(crate) struct Handovers {
    /// When leadership is looked at next; never while all is as it ought to be.
    look_at: Time,
    /// The node is about to stop: nothing is to be led here.
    leaving: bool,
}

impl Handovers {
    pub(crate) fn new(now: Time) -> Self {
        Self { look_at: now, leaving: false }
    }

    pub(crate) fn deadline(&self) -> Time {
        self.look_at
    }
}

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
    leaving_attempts: u32,
    /// No attempt at giving it back to the preferred node, or away from a full disk, before.
    next_attempt_at: Time,
    /// Whom this leader has asked to take over since its disk is full.
    asked: Vec<NodeId>,
    /// Of a group with several leaders: which members miss another.
    broken_links: BrokenLinks,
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
    fn waits(&self) -> bool {
        self.waits_until.is_some()
    }

    /// Ends a wait that took too long. Returns whether it did.
    fn expire(&mut self, now: Time) -> bool {
        self.waits_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether this replica has led for so long.
    fn is_steady(&self, now: Time, steady: Micros) -> bool {
        self.leads_since.is_some_and(|since| now.since(since) >= steady)
    }

    /// Whether the pause after the last attempt is over.
    fn is_due(&self, now: Time) -> bool {
        now >= self.next_attempt_at
    }

    /// Whether `node` was asked to take over from a full disk.
    fn has_asked(&self, node: NodeId) -> bool {
        self.asked.contains(&node)
    }

    /// `node` is asked to take over from a full disk.
    fn asked(&mut self, node: NodeId) {
        self.asked.push(node);
    }

    /// Everybody was asked, in vain.
    fn all_declined(&mut self, now: Time, pause: Micros) {
        self.asked.clear();
        self.attempted(now, pause);
    }

    /// An attempt begins: the next comes later, and later each time.
    fn attempted(&mut self, now: Time, pause: Micros) {
        self.next_attempt_at = now + Micros(pause.0 << self.attempts.min(PAUSE_DOUBLINGS_MAX));
        self.attempts += 1;
    }

    /// `node` says that it cannot reach another member.
    pub(crate) fn link_broken(&mut self, node: NodeId, now: Time) {
        self.broken_links.tell(node, now);
    }
}

fn patience(election_timeout: Micros) -> Micros {
    Micros(election_timeout.0 / LOOKS_PER_TIMEOUT)
}

/// Which members of a lane miss another one.
#[derive(Debug, Default)]
struct BrokenLinks {
    /// Since when this one does.
    since: Option<Time>,
    /// Who else said so, and when last. It is believed for an election timeout, and said four times as often.
    told: Vec<(NodeId, Time)>,
}
