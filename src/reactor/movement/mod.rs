//! Migrates slots between groups.
//!
//! Owns the core's [`SlotMover`]. A leader decides in `state::movement` (`leading`), and `turn` carries that out.
//! `paths` and `sending` route messages to other groups' leaders.
//!
//! # The problem
//! The shard master says in each epoch which group is to have which slot. Getting there takes time: a slot may hold
//! gigabytes, it is written to meanwhile, and every leader concerned may fail at any moment. At no moment may two
//! groups serve it, or an acknowledged write be missing where it is served next.
//!
//! # The model
//! Decisions are recorded in the logs of the two groups concerned, and nowhere else:
//!
//! ```text
//!  old owner's log   Adopt(loses s) ──────────────────── Freeze s ──────────────────── Drop s
//!                                │ content   │ changes │    │ the last changes            ▲
//!                                ▼           ▼         ▼    ▼                             │ Taken
//!  new owner's log   Adopt(gains s) ────── pieces ─ pieces ─ piece, Serve s ──────────────┘
//! ```
//!
//! The new owner serves a slot only after the old owner has frozen it and sent the last piece. The old owner drops it
//! only after the new one serves it. Each step is committed before the other group's leader is notified.
//!
//! **The map says where a slot should be; logs say where it is.** A group adopts the newest map at once, and offers
//! what it holds to that map's owners (`offers`). So nobody remembers epochs for a group that was away, and that group
//! holds up only its own slots. If a later map takes a slot from its new owner before it has arrived, the new owner
//! refuses the freeze for good and the old one thaws it (`state`). An unreachable new owner may serve the slot already:
//! then the old owner waits.
//!
//! In version 1 of the cluster a group takes the epochs one after the other (`BeginEpoch`), each when the one before is
//! done, and asks the shard master what they mean. That is a special case of the above, so a group may change to
//! version 2 in the middle of a move, or when the shard master has forgotten its next epoch.
//!
//! Leaders drive this (`gaining` and `exporter` in `state::movement`). They decide from their logs and resend unanswered
//! messages, so their in-memory state may be lost. `orders` says what the entries do, `state` what they leave behind.
//! **A group that is where the map has it costs nothing**: no timer, no message.
//!
//! All of this rests on logs that forget nothing. After `recover-quorum` the groups `halt`, and start afresh.
//!
//! Incoming messages are queued until the end of the event-loop turn. Each turn exports and imports a bounded number of
//! bytes, so that clients are still served.

mod disk_space;
mod leading;
pub(crate) mod paths;
mod sending;
pub(crate) mod turn;

use std::collections::VecDeque;

use sunstar_base::collections::VecSet;
use sunstar_base::{AlignedBuf, GroupId, Time};

use self::paths::{MessageOrigin, RoutesToGroupLeaders};

use crate::state::ReplicaIndex;
use crate::state::timers::Timers;

/// A core's queues and timers for moving slots.
#[derive(Debug)]
pub(crate) struct SlotMover {
    /// Messages that wait for the end of the event-loop turn, oldest first: each with the group that it is for, and its
    /// origin if that is another node.
    inbox: VecDeque<(GroupId, Option<MessageOrigin>, AlignedBuf)>,
    /// The positions of the replicas that take a slot migration step in the next event-loop turn.
    replicas_to_advance: VecSet<ReplicaIndex>,
    /// The times of the replicas' scheduled migration steps: `replicas[i].moves.next_step_at`.
    timers: Timers,
    /// The indices of this core's leader replicas that have reserved capacity for slots migrating to their groups.
    leaders_with_import_capacity: VecSet<ReplicaIndex>,
    exporting_replicas: VecSet<ReplicaIndex>,
    /// Replicas that have dropped slots whose memory is not freed yet.
    replicas_freeing_slots: VecSet<ReplicaIndex>,
    free_slots_at: Option<Time>,
    /// When to next report the full disk to the other voters.
    full_disk_report_at: Option<Time>,
    routes_to_group_leaders: RoutesToGroupLeaders,
}

impl SlotMover {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            inbox: VecDeque::new(),
            replicas_to_advance: VecSet::new(),
            timers: Timers::default(),
            leaders_with_import_capacity: VecSet::new(),
            exporting_replicas: VecSet::new(),
            replicas_freeing_slots: VecSet::new(),
            free_slots_at: None,
            full_disk_report_at: None,
            routes_to_group_leaders: RoutesToGroupLeaders::new(seed),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if !self.inbox.is_empty() || !self.replicas_to_advance.is_empty() {
            return Some(Time(0));
        }
        let due = self.timers.earliest();
        due.into_iter().chain(self.free_slots_at).chain(self.full_disk_report_at).min()
    }

    /// Whether some replica may be exporting slots.
    pub(crate) fn has_exports(&self) -> bool {
        !self.exporting_replicas.is_empty()
    }

    pub(crate) fn inbox_len(&self) -> usize {
        self.inbox.len()
    }
}
