//! What a core knows of its node's memory, and what each replica has reserved of it.

pub(crate) mod asking;
pub(crate) mod bank;
pub(crate) mod cost;
pub(crate) mod gate;
mod offers;
pub(crate) mod pressure;
pub(crate) mod quotas;
pub(crate) mod reservations;
pub(crate) mod share;

use std::collections::BTreeSet;

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Time};

use self::asking::Asking;
use self::gate::Gate;
use self::pressure::{Evicting, Pressure};
use self::reservations::Reservations;
use self::share::Share;
use crate::config::ReactorConfig;

/// What a core knows of its node's memory, and which groups wait for some.
pub(crate) struct Memory {
    pub share: Share,
    pub pressure: Pressure,
    /// Groups with a request for memory that has no final answer yet, in the order in which they
    /// came.
    pub waiting: Vec<GroupId>,
    /// Groups whose next entry waits for room.
    pub stalled: VecSet<GroupId>,
    /// When groups have something to do though nothing arrives. Being early does no harm.
    pub alarms: BTreeSet<(Time, GroupId)>,
    /// The earliest time at which unused reservations are asked back again.
    pub reclaim_at: Time,
    /// How many replicas are in the core's tables.
    pub replicas: u64,
    /// Bytes that only this core's images hold, about (`images`).
    pub image_bytes: u64,
    /// Groups whose states are to get a snapshot for having shrunk.
    pub shrunk: VecSet<GroupId>,
}

impl Memory {
    pub(crate) fn new(config: &ReactorConfig) -> Self {
        Self {
            share: Share::new(config),
            pressure: Pressure::default(),
            waiting: Vec::new(),
            stalled: VecSet::new(),
            alarms: BTreeSet::new(),
            reclaim_at: Time(0),
            replicas: 0,
            image_bytes: 0,
            shrunk: VecSet::new(),
        }
    }

    /// When the core next needs a turn for its memory.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let alarm = self.alarms.first().map(|&(at, _)| at);
        alarm.into_iter().chain(self.share.deadline()).chain(self.pressure.deadline()).min()
    }

    /// Counts another replica in the core's tables.
    pub(crate) const fn add_replica(&mut self) {
        self.replicas += 1;
    }

    /// How many replicas the node has, about.
    pub(crate) fn node_replicas(&self) -> u64 {
        (self.replicas + self.share.others().replicas).max(1)
    }
}

/// One replica's reservations and requests for memory.
#[derive(Default)]
pub(crate) struct Room {
    /// The memory that the replica has reserved, and for which proposers.
    pub reservations: Reservations,
    /// What the replica has asked the members to reserve, if it proposes commands or takes slots
    /// in.
    pub asking: Option<Box<Asking>>,
    pub gate: Gate,
    pub evicting: Evicting,
    /// The largest size of the state since it last got a snapshot for having shrunk.
    pub peak: u64,
    /// The log that the replica started from has allowances, though its state may not have reached
    /// that version yet.
    pub expects_allowances: bool,
    /// The replica's entry in `Memory::alarms`.
    pub alarm: Option<Time>,
}

impl Room {
    /// The size that is reserved for the state.
    pub(crate) const fn reserved(&self) -> u64 {
        self.reservations.bytes()
    }

    /// Schedules a review of this replica's memory no later than `at`. `group` is the replica's.
    pub(crate) fn wake(&mut self, memory: &mut Memory, group: GroupId, at: Time) {
        if self.alarm.is_none_or(|alarm| at < alarm) {
            if let Some(later) = self.alarm.replace(at) {
                memory.alarms.remove(&(later, group));
            }
            memory.alarms.insert((at, group));
        }
    }
}

/// The bytes that one replica holds, or all replicas of a core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    /// Data and working memory.
    pub state: u64,
    /// The part of `state` that is data; 0 unless the cluster has `maxmemory` or evicts.
    pub data: u64,
    /// The part of `data` that the cluster's policy may evict.
    pub evictable: u64,
    /// The part of the other data that prepared transactions are going to remove.
    pub leaving: u64,
    /// Bytes that are reserved beyond `state`.
    pub reserved: u64,
    /// Log entries in memory, applied or not.
    pub entries: u64,
    /// Clients' frames and orders that are not yet in an entry.
    pub commands: u64,
    /// Frames of reads that are not yet answered.
    pub reads: u64,
    /// A snapshot on its way in, or the state it holds.
    pub received: u64,
}

impl Holdings {
    /// Updates a core's totals for a replica that held `before` and now holds `after`.
    pub(crate) fn replace(&mut self, before: Self, after: Self) {
        let replace = |total: &mut u64, before, after| *total = *total - before + after;
        replace(&mut self.state, before.state, after.state);
        replace(&mut self.data, before.data, after.data);
        replace(&mut self.evictable, before.evictable, after.evictable);
        replace(&mut self.leaving, before.leaving, after.leaving);
        replace(&mut self.reserved, before.reserved, after.reserved);
        replace(&mut self.entries, before.entries, after.entries);
        replace(&mut self.commands, before.commands, after.commands);
        replace(&mut self.reads, before.reads, after.reads);
        replace(&mut self.received, before.received, after.received);
    }
}
