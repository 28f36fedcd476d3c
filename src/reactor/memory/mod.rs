//! Whose the node's memory is: that of its cores, of their groups, and of the entries in those groups' logs.
//!
//! # The problem
//! Replicas must refuse the same commands, yet each node has its own `--memory`, shared by groups whose leaders do not
//! know of each other. And what is committed cannot be refused any more.
//!
//! # The model
//! ```text
//!  --memory ──rounds──▶ a core's share ──claims──▶ a replica's reservation ──offers──▶ the entry's allowance
//!            (`bank`)     (`share`)     (`claims`)                       (`asking`)   the least of all members
//! ```
//! Whoever proposes a group's commands asks every member to reserve a size for the state, ahead of use, and writes the
//! least of their offers into each entry. A command that needs more is undone and put off; its client sends it again,
//! and by then the members were asked for what it needs. For that they take back what other groups have reserved and do
//! not use. Only if a member lacks it even so is the allowance *final*, and the command refused. A refusal stands for
//! a moment, then it is asked for again: nobody has to remember whom to tell of room that became free.
//!
//! A member that is down or silent is left out. When it meets entries that it has reserved nothing for, it applies them as
//! far as it has room, and *stalls* otherwise (`applying`). Copies of states have room of their own (`images`).
//!
//! **Invariant:** the shares of a node's cores add up to `--memory` at most, and no reservation grows beyond its core's
//! share. Nothing here is durable, and only the allowance is replicated. An idle group costs no message and no timer.
//!
//! Owns the core's [`Memory`] and each replica's [`Room`].

pub(crate) mod applying;
mod asking;
pub(crate) mod bank;
mod claims;
pub(crate) mod cost;
mod offers;
mod share;
pub(crate) mod shrinking;
pub(crate) mod turn;

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Time};

use self::applying::Gate;
use self::asking::Asking;
use self::claims::Claims;
use self::share::Share;
use crate::config::ReactorConfig;

/// What a core knows of its node's memory, and who waits for some.
pub(crate) struct Memory {
    pub share: Share,
    /// Groups with a claim that is not answered conclusively, in the order in which they came.
    waiting: Vec<GroupId>,
    /// Groups whose next entry waits for room.
    stalled: BTreeSet<GroupId>,
    /// When groups have something to do though nothing arrives. Being early does no harm.
    alarms: BTreeSet<(Time, GroupId)>,
    /// Unused reservations are not asked for again before.
    reclaim_at: Time,
    /// Replicas in the core's tables.
    replicas: u64,
    /// Bytes that only this core's images hold, about (`images`).
    pub image_bytes: u64,
    /// Groups whose states are to get a snapshot for having shrunk.
    shrunk: BTreeSet<GroupId>,
}

impl Memory {
    pub(crate) fn new(config: &ReactorConfig) -> Self {
        Self {
            share: Share::new(config),
            waiting: Vec::new(),
            stalled: BTreeSet::new(),
            alarms: BTreeSet::new(),
            reclaim_at: Time(0),
            replicas: 0,
            image_bytes: 0,
            shrunk: BTreeSet::new(),
        }
    }

    /// When a turn is wanted.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let alarm = self.alarms.first().map(|&(at, _)| at);
        alarm.into_iter().chain(self.share.deadline()).min()
    }

    /// The core's tables have another replica.
    pub(crate) const fn add_replica(&mut self) {
        self.replicas += 1;
    }

    /// How many replicas the node has, about.
    fn node_replicas(&self) -> u64 {
        (self.replicas + self.share.others().replicas).max(1)
    }
}

/// A replica's part in all that.
#[derive(Default)]
pub(crate) struct Room {
    /// What it has reserved, and for whom.
    claims: Claims,
    /// What it has asked of the members, if it proposes commands or takes slots in.
    asking: Option<Box<Asking>>,
    pub gate: Gate,
    /// The largest size of the state since it last got a snapshot for having shrunk.
    peak: u64,
    /// The log that it started from goes by rules with allowances, though the state may not have come so far.
    expects_allowances: bool,
    /// As it stands in `Memory::alarms`.
    alarm: Option<Time>,
}

impl Room {
    /// The size that is reserved for the state.
    pub(crate) const fn reserved(&self) -> u64 {
        self.claims.bytes()
    }

    /// Has the replica of `group`, whose this is, looked at by then.
    fn wake(&mut self, memory: &mut Memory, group: GroupId, at: Time) {
        if self.alarm.is_none_or(|alarm| at < alarm) {
            if let Some(later) = self.alarm.replace(at) {
                memory.alarms.remove(&(later, group));
            }
            memory.alarms.insert((at, group));
        }
    }
}
