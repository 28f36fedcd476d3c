//! Checks that every node has enough memory for its share of a backup, also under the `maxmemory` settings.

use std::time::Duration;

use clap::ArgMatches;
use serde_json::Value;
use sunstar_admin::UsersAndSettings;
use sunstar_base::NodeId;
use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_cli::failure::Failure;
use sunstar_remote::admin_request::PollTimer;
use sunstar_remote::master::MasterClient;

use super::progress::{format_size, log};
use super::slot_assignment::{self, NodeCapacities, SlotOwner};

/// How long to wait for newly started nodes to report their memory limits.
const MEMORY_REPORT_TIMEOUT: Duration = Duration::from_secs(6);

/// A node starts evicting keys when its free memory falls to `--memory` divided by this value.
const EVICT_FREE_MEMORY_DIVISOR: u64 = 16;

/// The eviction memory limit divided by this is reserved for sessions and the shard master's state.
const MEMORY_RESERVE_DIVISOR: u64 = 128;

/// A backup may exceed the memory limit of an evicting cluster by 1/N of that limit, where N is this divisor. Otherwise
/// a full cache, whose data is at or just above the limit, could not be restored.
const MEMORY_OVERSHOOT_DIVISOR: u64 = 8;

/// Two sets of cluster settings: those in force during the restore, and those once the backup's are applied.
pub(super) struct MemorySettings {
    current_settings: ClusterSettings,
    settings_after_restore: ClusterSettings,
}

impl MemorySettings {
    /// Fetches the cluster's settings. `metadata` holds the backup's users and settings.
    pub(super) fn read(
        matches: &ArgMatches,
        master: &MasterClient,
        metadata: Option<&UsersAndSettings>,
    ) -> Result<Self, Failure> {
        let (mut current_settings, stored) =
            (ClusterSettings::default(), master.users_and_settings()?.settings);
        stored.iter().flatten().for_each(|(name, value)| current_settings.set(name, value));
        let mut settings_after_restore = current_settings.clone();
        let from_backup = metadata.and_then(|it| it.settings.as_ref());
        let from_backup = from_backup.filter(|_| !matches.get_flag("keys-only"));
        for (name, value) in from_backup.into_iter().flatten() {
            if matches.get_flag("replace-users") || current_settings.get(name).is_none() {
                settings_after_restore.set(name, value);
            }
        }
        Ok(Self { current_settings, settings_after_restore })
    }

    /// Whether the cluster evicts keys now.
    pub(super) fn evicts_keys(&self) -> bool {
        Eviction::of(&self.current_settings).is_some()
    }

    /// Returns whether the cluster's policy evicts only keys that have a TTL.
    pub(super) fn evicts_only_volatile(&self) -> bool {
        Eviction::of(&self.current_settings).is_some_and(|it| it.policy.is_volatile)
    }

    /// Checks that a node with `memory` can hold `needed` bytes, or nearly that many if it evicts keys. `unevictable`
    /// bytes cannot be evicted. Passes warnings to `warn`. Returns whether keys may be evicted during the restore.
    fn check_fits_node(
        &self,
        node: NodeId,
        needed: u64,
        unevictable: u64,
        memory: Option<u64>,
        warn: fn(&str),
    ) -> Result<bool, Failure> {
        let excess = |limit: &str, capacity: u64| {
            let [needed, capacity] = format_sizes(needed, capacity);
            format!("the backup needs {needed} on {node}, {limit} {capacity}")
        };
        let refuse = |excess: String, remedy: &str| {
            Err(Failure::general(format!("{excess}, so the cluster's data is unchanged; {remedy}")))
        };
        let is_large = |capacity: u64| needed > capacity + capacity / MEMORY_OVERSHOOT_DIVISOR;
        if let Some(memory) = memory.filter(|&it| it < needed) {
            return refuse(excess("which has", memory), "raise --memory, or add nodes");
        }
        let exceeded_limit =
            |settings| effective_memory_limit(settings, memory).filter(|&it| it < needed);
        let mut warning = None;
        if let Some(capacity) = exceeded_limit(&self.current_settings) {
            let excess = excess("where `maxmemory` and its policy leave", capacity);
            if !self.evicts_keys() || is_large(capacity) || unevictable > capacity {
                return refuse(excess, "raise `maxmemory` or --memory, or add nodes");
            }
            warning = Some(format!("{excess}: some keys may be evicted"));
        }
        let may_evict = warning.is_some();
        if let Some(capacity) = exceeded_limit(&self.settings_after_restore) {
            let excess = excess("where its own `maxmemory` and policy leave", capacity);
            let evicts = Eviction::of(&self.settings_after_restore).is_some();
            if evicts && is_large(capacity) {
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

/// Formats two sizes, as exact bytes if rounding would make them look equal.
fn format_sizes(one: u64, other: u64) -> [String; 2] {
    let is_close = format_size(one) == format_size(other);
    [one, other].map(|bytes| if is_close { format!("{bytes} bytes") } else { format_size(bytes) })
}

/// Returns the usage in bytes at which `settings` make a node evict keys or reject writes, if they set a limit.
fn effective_memory_limit(settings: &ClusterSettings, memory: Option<u64>) -> Option<u64> {
    if Eviction::of(settings).is_none() {
        return maxmemory(settings);
    }
    let limits =
        maxmemory(settings).into_iter().chain(memory.map(|it| it - it / EVICT_FREE_MEMORY_DIVISOR));
    limits.min().map(|it| it - it / MEMORY_RESERVE_DIVISOR)
}

/// The memory that a backup needs, and the memory that the nodes have.
pub(super) struct CapacityCheck<'a> {
    /// The memory that each of the 16,384 slots will use.
    pub(super) slot_bytes: &'a [u64],
    /// For each slot, the bytes that the eviction policy cannot evict. The slice may be empty.
    unevictable_slot_bytes: &'a [u64],
    settings: &'a MemorySettings,
    /// Each node with its `--memory`, if that is known.
    node_memory_limits: Vec<(NodeId, Option<u64>)>,
    /// The name of the `Layout` by which the cluster distributed its slots over groups before the restore.
    pub(super) initial_layout: String,
}

impl<'a> CapacityCheck<'a> {
    pub(super) fn from_cluster(
        master: &MasterClient,
        slot_bytes: &'a [u64],
        unevictable_slot_bytes: &'a [u64],
        settings: &'a MemorySettings,
    ) -> Result<Self, Failure> {
        let (nodes, total) = (master.placement()?.nodes, slot_bytes.iter().sum::<u64>());
        let mut timer = PollTimer::with_timeout(MEMORY_REPORT_TIMEOUT);
        loop {
            let [status, overview] =
                ["/status", "/overview"].map(|path| master.get(path).unwrap_or(Value::Null));
            let memory_of = |node| memory_limit(node, &status, &overview);
            let node_memory_limits = nodes.iter().map(|it| (it.node, memory_of(it.node))).collect();
            let initial_layout = status["keys"]["layout"].as_str().unwrap_or_default().to_owned();
            let capacity = Self {
                slot_bytes,
                unevictable_slot_bytes,
                settings,
                node_memory_limits,
                initial_layout,
            };
            let capacities = capacity.node_capacities();
            let is_small = capacities.values().min().is_some_and(|&bytes| total < bytes / 2);
            if capacities.len() == nodes.len() || is_small || !timer.wait() {
                return Ok(capacity);
            }
        }
    }

    /// Returns how many bytes each node can hold both during and after the restore. Omits nodes of unknown memory.
    pub(super) fn node_capacities(&self) -> NodeCapacities {
        let least = |&(node, memory): &(NodeId, Option<u64>)| {
            let limits = [&self.settings.current_settings, &self.settings.settings_after_restore]
                .map(|it| effective_memory_limit(it, memory));
            Some((node, limits.into_iter().flatten().fold(memory?, u64::min)))
        };
        self.node_memory_limits.iter().filter_map(least).collect()
    }

    pub(super) fn fits(&self, owners: &[SlotOwner]) -> bool {
        self.check_slots_fit_nodes(owners, |_| {}).is_ok()
    }

    /// Checks that the backup fits with the current shard map. Returns whether keys may be evicted during the restore.
    pub(super) fn check(&self, master: &MasterClient) -> Result<bool, Failure> {
        self.check_slots_fit_nodes(&slot_assignment::current_slot_owners(&master.placement()?), log)
    }

    fn check_slots_fit_nodes(&self, owners: &[SlotOwner], note: fn(&str)) -> Result<bool, Failure> {
        let mut may_evict = false;
        for &(node, memory) in &self.node_memory_limits {
            let sum = |bytes| slot_assignment::bytes_on_node(owners, node, bytes);
            let needed = sum(self.slot_bytes);
            may_evict |= self.settings.check_fits_node(
                node,
                needed,
                sum(self.unevictable_slot_bytes),
                memory,
                note,
            )?;
            if memory.is_none() && needed > 0 {
                let size = format_size(needed);
                note(&format!("warning: {node} needs {size}, and its memory is unknown"));
            }
        }
        Ok(may_evict)
    }
}

/// Returns the memory limit of `node`. Also reads `status`, because `overview` omits a node whose load has not been
/// sampled yet.
fn memory_limit(node: NodeId, status: &Value, overview: &Value) -> Option<u64> {
    let rows = overview["nodes"].as_array().into_iter().flatten();
    let reports = rows.map(|row| (&row["node"], &row["load"])).chain([(&status["node"], status)]);
    let total = |(_, report): (_, &Value)| -> Option<u64> {
        report["cores"].as_array()?.iter().map(|core| core["memory_max"].as_u64()).sum()
    };
    reports.filter(|(id, _)| **id == node.0).filter_map(total).max().filter(|&bytes| bytes > 0)
}
