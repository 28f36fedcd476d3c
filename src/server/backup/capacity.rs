//! Whether every node has the memory for its share of a backup, and the settings let it keep that.

use std::time::Duration;

use clap::ArgMatches;
use serde_json::Value;
use sunstar_admin::Roster;
use sunstar_base::NodeId;
use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_cli::failure::Failure;
use sunstar_remote::asking::answer_of;
use sunstar_remote::http;
use sunstar_remote::master::Master;

use super::progress::{note, size};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// `lasting` bytes of them. Returns whether keys may be evicted while they are loaded.
    fn check(
        &self,
        node: NodeId,
        (needed, lasting): (u64, u64),
        memory: Option<u64>,
    ) -> Result<bool, Failure> {
        let excess = |limit: &str, room: u64| {
            let [needed, room] = distinct_sizes(needed, room);
            format!("the backup needs {needed} on {node}, {limit} {room}")
        };
        let refuse = |excess: String, remedy: &str| {
            Err(Failure::failed(format!("{excess}, so the cluster is unchanged; {remedy}")))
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
                note(&format!("warning: {excess}: writes will be refused"));
            } else if !may_evict {
                warning = Some(format!("{excess}: some keys will be evicted"));
            }
        }
        if let Some(warning) = warning {
            note(&format!("warning: {warning}"));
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

/// `slot_bytes`: what each of the 16,384 slots will take. `lasting_bytes`: how much of that the cluster's policy
/// cannot evict, or nothing. Returns whether keys may be evicted while they are loaded.
pub(super) fn check(
    master: &Master,
    slot_bytes: &[u64],
    lasting_bytes: &[u64],
    limits: &Limits,
) -> Result<bool, Failure> {
    let (view, mut may_evict) = (master.view()?, false);
    let [status, overview] = ["/status", "/overview"].map(|path| {
        let ask =
            |address: &String| answer_of(address, http::get(address, path, ANSWER_TIMEOUT)).ok();
        master.candidates().into_iter().find_map(ask).unwrap_or(Value::Null)
    });
    for node in view.nodes.iter().map(|it| it.node) {
        let groups = view.groups.iter().filter(|group| group.members.contains(&node));
        let slots = groups.flat_map(|group| &group.slots).flat_map(|&(first, last)| first..=last);
        let sum = |bytes: &[u64]| -> u64 {
            slots.clone().filter_map(|slot| bytes.get(usize::from(slot))).sum()
        };
        let needed = sum(slot_bytes);
        let memory = memory_of(node, &status, &overview);
        may_evict |= limits.check(node, (needed, sum(lasting_bytes)), memory)?;
        if memory.is_none() && needed > 0 {
            note(&format!("warning: {node} needs {}, and its memory is unknown", size(needed)));
        }
    }
    Ok(may_evict)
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
