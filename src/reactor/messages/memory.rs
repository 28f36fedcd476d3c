//! The messages about memory between a node's cores: for redistributing it (`state::memory::balancer`) and for eviction
//! polls (`memory::eviction_poll`).

use sunstar_base::GroupId;

/// A message about memory between the cores of a node.
#[derive(Debug)]
pub struct MemoryMessage(pub(crate) MemoryMessageBody);

#[derive(Clone, Debug)]
pub(crate) enum MemoryMessageBody {
    RebalanceRequest,
    CollectUsage,
    UsageReport(CoreMemoryReport),
    AssignedShare(CoreMemoryShare),
    /// To core 0: a request to evict keys, because a command lacks this much memory.
    EvictForShortfall(MemoryShortfall),
    /// From core 0: ask the leaders of this core's groups for their sizes and eviction candidates.
    EvictionPoll,
    /// To core 0: the leaders' answers to an eviction poll.
    EvictionReports(Vec<EvictionReport>),
    /// From core 0: how much each of this core's groups must evict, and the node's bytes of evictable keys in use.
    EvictionQuotas(Vec<EvictionQuota>, u64),
    /// To every core: ask the leaders of its groups to trim the histories of their feeds.
    TrimHistories(HistoryGoal),
}

/// By how much the histories of all feeds on a node are to shrink.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryGoal {
    /// The size of the histories when the goal was set; never 0.
    pub bytes: u64,
    /// The size that they may keep.
    pub bytes_max: u64,
}

/// The memory that a waiting command or slot lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryShortfall {
    /// The bytes that eviction must free before a waiting command or incoming slot fits in memory.
    pub bytes: u64,
    /// The bytes of the node's data when the shortfall was found.
    pub node_data_bytes: u64,
}

/// A group's data sizes in bytes, as its leader reports them for deciding eviction quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvictionReport {
    pub group: GroupId,
    /// The bytes of the group's data, excluding keys that are already being evicted.
    pub data_bytes: u64,
    /// The bytes of `data_bytes` that do not trigger eviction: another group may count them too, or no leader confirmed them.
    pub unconfirmed_bytes: u64,
    /// The part of `data_bytes` that the eviction policy may evict.
    pub evictable_bytes: u64,
    /// The part of `evictable_bytes` in keys that waiting commands use.
    pub in_use_bytes: u64,
    /// A sample of the group's evictable keys, as (eviction priority, bytes of the group's data that it stands for).
    pub key_sample: Vec<(u64, u64)>,
}

/// A request that a group evict a certain amount of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EvictionQuota {
    pub group: GroupId,
    /// The most bytes to evict.
    pub bytes: u64,
    /// The data size at which the group stops evicting. Without it, several members that ask to free the same bytes
    /// would each cause a full eviction.
    pub data_bytes_min: u64,
    /// The lowest eviction rank that a key needs in order to be evicted. Colder keys have higher ranks.
    pub coldness_min: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageBytes {
    pub state_bytes: u64,
    /// The part of `state_bytes` that trimming the histories of feeds can free.
    pub trimmable_bytes: u64,
    /// The bytes of clients' keys and values within `state_bytes`; `evictable_bytes` is the part that may be evicted. Both
    /// are 0 unless the cluster limits its data size.
    pub data_bytes: u64,
    pub evictable_bytes: u64,
    /// The bytes of non-evictable data that prepared transactions are going to remove.
    pub pending_removal_bytes: u64,
    /// The bytes that the state machines use, plus the memory reserved for their growth.
    pub claimed: u64,
    /// The bytes of the snapshots being received.
    pub incoming_snapshot_bytes: u64,
    /// The bytes of overwritten data that only copy-on-write images still hold.
    pub cow_image_bytes: u64,
    /// The number of replicas on the cores.
    pub replica_count: u64,
    /// The bytes by which stalled replicas will grow when they catch up.
    pub lag_bytes: u64,
}

impl UsageBytes {
    pub(crate) fn combine(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        let combined = |field: fn(Self) -> u64| op(field(self), field(other));
        Self {
            state_bytes: combined(|it| it.state_bytes),
            trimmable_bytes: combined(|it| it.trimmable_bytes),
            evictable_bytes: combined(|it| it.evictable_bytes),
            pending_removal_bytes: combined(|it| it.pending_removal_bytes),
            data_bytes: combined(|it| it.data_bytes),
            claimed: combined(|it| it.claimed),
            incoming_snapshot_bytes: combined(|it| it.incoming_snapshot_bytes),
            cow_image_bytes: combined(|it| it.cow_image_bytes),
            lag_bytes: combined(|it| it.lag_bytes),
            replica_count: combined(|it| it.replica_count),
        }
    }
}

/// The additional memory that a core needs, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "each name carries its unit")]
pub(crate) struct MissingMemory {
    /// The bytes of memory that waiting commands or incoming slots need before they can proceed.
    pub needed_bytes: u64,
    /// The additional bytes that the core would like to reserve ahead of use.
    pub wanted_bytes: u64,
    /// The extra memory, in bytes, that a committed entry is waiting for before it can be applied.
    pub stalled_growth_bytes: u64,
}

/// A core's memory usage and demand, as reported for redistributing the node's memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoreMemoryReport {
    pub usage: UsageBytes,
    pub missing_memory: MissingMemory,
}

/// The share of the node's memory that is assigned to one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CoreMemoryShare {
    /// The bytes that the core may use or reserve; 0 while the node exceeds its limit.
    pub bytes: u64,
    /// The core's part of the node's memory as the status shows it. The parts of all cores add up
    /// to the whole.
    pub bytes_for_status: u64,
    /// How large the core's state machines may grow in total, when applying entries for which it reserved no memory.
    pub state_bytes_max: u64,
    /// The part of the node's `--memory` that no core has got, for lack of RAM (`memory::ram`).
    pub withheld_bytes: u64,
    /// The memory that the other cores hold.
    pub other_cores_usage: UsageBytes,
    /// Whether unused reservations must be released: some core needs more than is free, or RAM does not back them.
    pub must_release_unused_memory: bool,
    /// Whether a core with higher priority than this one needs memory.
    pub must_yield_to_other_core: bool,
}
