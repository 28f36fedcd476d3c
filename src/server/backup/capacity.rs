//! Whether every node has the memory for its share of a backup, and the settings let it keep that.

use std::time::Duration;

use clap::ArgMatches;
use serde_json::Value;
use sunstar_admin::Roster;
use sunstar_base::NodeId;
use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_cli::failure::Failure;
use sunstar_remote::asking::Pauses;
use sunstar_remote::master::Master;

use super::allotment::{self, Owner, Rooms};
use super::progress::{note, size};

/// How long nodes that have just started may take to tell each other their memory.
const REPORT_TIME: Duration = Duration::from_secs(6);

/// Eviction begins this part below a node's `--memory`.
const EVICTION_PART: u64 = 16;

/// This part of a limit is left for sessions and the shard master's state, where exceeding it would evict keys.
const SLACK_PART: u64 = 128;

/// A full cache is at its limit or a little above, so its backup may exceed a limit that evicts by this part.
const OVERSHOOT_PART: u64 = 8;

/// The cluster's settings while the keys are loaded, and once it has those of the backup.
pub(super) struct Limits {
    present: ClusterSettings,
    restored: ClusterSettings,
}

impl Limits {
    /// `roster`: that of the backup.
    pub(super) fn read(
        matches: &ArgMatches,
        master: &Master,
        roster: Option<&Roster>,
    ) -> Result<Self, Failure> {
        let (mut present, stored) = (ClusterSettings::default(), master.roster()?.settings);
        stored.iter().flatten().for_each(|(name, value)| present.set(name, value));
        let mut restored = present.clone();
        let brought = roster.and_then(|it| it.settings.as_ref());
        for (name, value) in brought
            .filter(|_| stored.is_some() && !matches.get_flag("keys-only"))
            .into_iter()
            .flatten()
        {
            if matches.get_flag("replace-users") || present.get(name).is_none() {
                restored.set(name, value);
            }
        }
        Ok(Self { present, restored })
    }

    /// Whether the cluster evicts keys now.
    pub(super) fn evicts(&self) -> bool {
        Eviction::of(&self.present).is_some()
    }

    /// Whether the cluster's policy evicts only keys that have a lifetime.
    pub(super) fn spares_lasting_keys(&self) -> bool {
        Eviction::of(&self.present).is_some_and(|it| it.policy.is_volatile)
    }

    /// Checks that a node with `memory` keeps all of `needed` bytes, or as a cache nearly all. No policy evicts
    /// `lasting` bytes of them. `warn` gets the warnings. Returns whether keys may be evicted while they are loaded.
    fn check(
        &self,
        node: NodeId,
        needed: u64,
        lasting: u64,
        memory: Option<u64>,
        warn: fn(&str),
    ) -> Result<bool, Failure> {
        let excess = |limit: &str, room: u64| {
            let [needed, room] = distinct_sizes(needed, room);
            format!("the backup needs {needed} on {node}, {limit} {room}")
        };
        let refuse = |excess: String, remedy: &str| {
            Err(Failure::failed(format!("{excess}, so the cluster's data is unchanged; {remedy}")))
        };
        let is_large = |room: u64| needed > room + room / OVERSHOOT_PART;
        if let Some(memory) = memory.filter(|&it| it < needed) {
            return refuse(excess("which has", memory), "raise --memory, or add nodes");
        }
        let mut warning = None;
        if let Some(room) = room(&self.present, memory).filter(|&it| it < needed) {
            let excess = excess("where `maxmemory` and its policy leave", room);
            if !self.evicts() || is_large(room) || lasting > room {
                return refuse(excess, "raise `maxmemory` or --memory, or add nodes");
            }
            warning = Some(format!("{excess}: some keys may be evicted"));
        }
        let may_evict = warning.is_some();
        if let Some(room) = room(&self.restored, memory).filter(|&it| it < needed) {
            let excess = excess("where its own `maxmemory` and policy leave", room);
            let evicts = Eviction::of(&self.restored).is_some();
            if evicts && is_large(room) {
                let remedy = "set a higher `maxmemory` in the cluster and omit --replace-users, or add --keys-only";
                return refuse(excess, remedy);
            }
            if !evicts {
                warn(&format!("warning: {excess}: writes will be refused"));
            } else if !may_evict {
                warning = Some(format!("{excess}: some keys will be evicted"));
            }
        }
        if let Some(warning) = warning {
            warn(&format!("warning: {warning}"));
        }
        Ok(may_evict)
    }
}

/// Two sizes, in bytes if they would be rounded to the same.
fn distinct_sizes(one: u64, other: u64) -> [String; 2] {
    let is_close = size(one) == size(other);
    [one, other].map(|bytes| if is_close { format!("{bytes} bytes") } else { size(bytes) })
}

/// The bytes from which on a node with these settings evicts keys or refuses them, if that is before its `memory` is full.
fn room(settings: &ClusterSettings, memory: Option<u64>) -> Option<u64> {
    if Eviction::of(settings).is_none() {
        return maxmemory(settings);
    }
    let limits = maxmemory(settings).into_iter().chain(memory.map(|it| it - it / EVICTION_PART));
    limits.min().map(|it| it - it / SLACK_PART)
}

/// What a backup needs, and what the nodes have.
pub(super) struct Capacity<'a> {
    /// What each of the 16,384 slots will take.
    pub(super) slot_bytes: &'a [u64],
    /// How much of that the cluster's policy cannot evict, or nothing.
    lasting_bytes: &'a [u64],
    limits: &'a Limits,
    /// Each node with its `--memory`, if that is known.
    memories: Vec<(NodeId, Option<u64>)>,
    /// The name of the cluster's layout before the restore.
    pub(super) layout: String,
}

impl<'a> Capacity<'a> {
    pub(super) fn read(
        master: &Master,
        slot_bytes: &'a [u64],
        lasting_bytes: &'a [u64],
        limits: &'a Limits,
    ) -> Result<Self, Failure> {
        let (nodes, total) = (master.view()?.nodes, slot_bytes.iter().sum::<u64>());
        let mut pauses = Pauses::within(REPORT_TIME);
        loop {
            let [status, overview] =
                ["/status", "/overview"].map(|path| master.get(path).unwrap_or(Value::Null));
            let memories =
                nodes.iter().map(|it| (it.node, memory_of(it.node, &status, &overview))).collect();
            let layout = status["keys"]["layout"].as_str().unwrap_or_default().to_owned();
            let capacity = Self { slot_bytes, lasting_bytes, limits, memories, layout };
            let rooms = capacity.rooms();
            let is_small = rooms.values().min().is_some_and(|&room| total < room / 2);
            if rooms.len() == nodes.len() || is_small || !pauses.take_one() {
                return Ok(capacity);
            }
        }
    }

    /// What each node whose memory is known can hold, both during the restore and after it.
    pub(super) fn rooms(&self) -> Rooms {
        let least = |&(node, memory): &(NodeId, Option<u64>)| {
            let limits = [&self.limits.present, &self.limits.restored].map(|it| room(it, memory));
            Some((node, limits.into_iter().flatten().fold(memory?, u64::min)))
        };
        self.memories.iter().filter_map(least).collect()
    }

    pub(super) fn fits(&self, owners: &[Owner]) -> bool {
        self.judge(owners, |_| {}).is_ok()
    }

    /// Checks the cluster's present map. Returns whether keys may be evicted while they are loaded.
    pub(super) fn check(&self, master: &Master) -> Result<bool, Failure> {
        self.judge(&allotment::present(&master.view()?), note)
    }

    fn judge(&self, owners: &[Owner], note: fn(&str)) -> Result<bool, Failure> {
        let mut may_evict = false;
        for &(node, memory) in &self.memories {
            let sum = |bytes| allotment::bytes_on(owners, node, bytes);
            let needed = sum(self.slot_bytes);
            may_evict |= self.limits.check(node, needed, sum(self.lasting_bytes), memory, note)?;
            if memory.is_none() && needed > 0 {
                note(&format!("warning: {node} needs {}, and its memory is unknown", size(needed)));
            }
        }
        Ok(may_evict)
    }
}

/// The overview has all nodes that are up, but only from their first samples on.
fn memory_of(node: NodeId, status: &Value, overview: &Value) -> Option<u64> {
    let rows = overview["nodes"].as_array().into_iter().flatten();
    let reports = rows.map(|row| (&row["node"], &row["load"])).chain([(&status["node"], status)]);
    let total = |(_, report): (_, &Value)| -> Option<u64> {
        report["cores"].as_array()?.iter().map(|core| core["memory_max"].as_u64()).sum()
    };
    reports.filter(|(id, _)| **id == node.0).filter_map(total).max().filter(|&bytes| bytes > 0)
}
