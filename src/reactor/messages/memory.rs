//! The messages about memory between a node's cores: for redistributing it (`state::memory::balancer`) and for eviction
//! polls (`memory::eviction_poll`).

use sunstar_base::GroupId;

/// A message about memory between the cores of a node.
#[derive(Debug)]
pub struct MemoryMessage(pub(crate) MemoryBody);

#[derive(Clone, Debug)]
pub(crate) enum MemoryBody {
    RebalanceRequest,
    CollectUsage,
    UsageReport(CoreMemoryReport),
    AssignedShare(CoreShare),
    /// To core 0: a request to evict keys, because a command lacks this much memory.
    Shortfall(Shortfall),
    /// From core 0: ask the leaders of this core's groups for their sizes and eviction candidates.
    EvictionPoll,
    /// To core 0: the leaders' answers to an eviction poll.
    EvictionReports(Vec<EvictionReport>),
    /// From core 0: the eviction quotas of the core's groups, and the node's evictable bytes that commands are using.
    EvictionQuotas(Vec<EvictionQuota>, u64),
}

/// The memory that a waiting command or slot lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortfall {
    /// The bytes that have to be freed.
    pub bytes: u64,
    /// The bytes of the node's data when the shortfall was found.
    pub node_data_bytes: u64,
}

/// A group's data sizes in bytes, as its leader reports them for deciding eviction quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvictionReport {
    pub group: GroupId,
    /// The bytes of the group's data, excluding keys that are already being evicted.
    pub size: u64,
    /// The part of `size` that another group may also count, or that no leader has confirmed.
    pub unconfirmed: u64,
    /// The part of `size` that the eviction policy may evict.
    pub evictable_bytes: u64,
    /// The part of `evictable_bytes` in keys that waiting commands use.
    pub in_use_bytes: u64,
    /// A sample of the group's evictable keys: each key's eviction rank, and the bytes of data that it represents.
    pub sample: Vec<(u64, u64)>,
}

/// A request that a group evict a certain amount of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EvictionQuota {
    pub group: GroupId,
    /// The most bytes to evict.
    pub bytes: u64,
    /// The data size below which the group stops evicting, so that quotas from several members do not add up.
    pub size_min: u64,
    /// Only keys that are at least as cold as this rank are evicted.
    pub rank_min: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageBytes {
    pub state_bytes: u64,
    /// The part of `state_bytes` that is data, and the part of that which may be evicted; 0 unless the cluster limits data.
    pub data_bytes: u64,
    pub evictable: u64,
    /// The bytes of non-evictable data that prepared transactions are going to remove.
    pub pending_removal_bytes: u64,
    /// The bytes that the state machines use, plus the memory reserved for their growth.
    pub total: u64,
    /// The bytes of the snapshots being received.
    pub incoming_snapshots: u64,
    /// The bytes of overwritten data that only copy-on-write images still hold.
    pub cow_images: u64,
    /// The number of replicas on the cores.
    pub replica_count: u64,
}

impl UsageBytes {
    pub(crate) fn combine(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        Self {
            state_bytes: op(self.state_bytes, other.state_bytes),
            evictable: op(self.evictable, other.evictable),
            pending_removal_bytes: op(self.pending_removal_bytes, other.pending_removal_bytes),
            data_bytes: op(self.data_bytes, other.data_bytes),
            total: op(self.total, other.total),
            incoming_snapshots: op(self.incoming_snapshots, other.incoming_snapshots),
            cow_images: op(self.cow_images, other.cow_images),
            replica_count: op(self.replica_count, other.replica_count),
        }
    }
}

/// The additional memory that a core needs, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryDemand {
    /// The bytes that commands or slots wait for.
    pub needed: u64,
    /// The additional bytes that the core would like to reserve ahead of use.
    pub wanted_bytes: u64,
    /// The bytes by which a committed entry that waits for memory may grow its state machine.
    pub stalled_bytes: u64,
}

/// A core's memory usage and demand, as reported for redistributing the node's memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoreMemoryReport {
    pub usage: UsageBytes,
    pub demand: MemoryDemand,
}

/// The share of the node's memory that is assigned to one core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CoreShare {
    /// The bytes that the core may use or reserve; 0 while the node exceeds its limit.
    pub bytes: u64,
    /// The core's part of the node's memory as the status shows it. The parts of all cores add up
    /// to the whole.
    pub displayed_bytes: u64,
    /// The total bytes that the core's state machines may reach through entries without a memory reservation.
    pub state_bytes_max: u64,
    /// The memory that the other cores hold.
    pub other_cores_usage: UsageBytes,
    /// Whether some core needs more memory than is free, so that unused reservations must be released.
    pub is_contended: bool,
    /// Whether a core with higher priority than this one needs memory.
    pub has_lower_priority: bool,
}
