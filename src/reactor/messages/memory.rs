//! What the cores of a node say to each other about memory, in the rounds of `state::memory::bank` and in the surveys
//! of `memory::surveying`.

use sunstar_base::GroupId;

/// A message about memory between the cores of a node.
#[derive(Debug)]
pub struct MemoryMessage(pub(crate) Body);

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Wanted,
    Collect,
    Tally(Tally),
    Portion(Portion),
    /// To core 0: keys are to be evicted for a command.
    Shortfall(Shortfall),
    /// From core 0: survey the leaders of this core's groups.
    Survey,
    /// To core 0: the leaders' answers to a survey.
    Reports(Vec<Report>),
    /// From core 0: what the core's groups are to evict, and how many of the node's evictable bytes commands use.
    Quotas(Vec<Quota>, u64),
}

/// The memory that a waiting command or slot lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortfall {
    /// The bytes that have to be freed.
    pub bytes: u64,
    /// The bytes of the node's data when the shortfall was found.
    pub data: u64,
}

/// A group's sizes in a survey, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub group: GroupId,
    /// The group's data, without what is being evicted.
    pub data: u64,
    /// The part of `data` that may count in another group too, or that no leader has confirmed.
    pub unsure: u64,
    /// The part of `data` that the policy may evict.
    pub evictable: u64,
    /// The part of `evictable` that waiting commands use.
    pub spared: u64,
    /// A sample of the group's evictable keys: the rank of each, and the bytes that it stands for.
    pub ranks: Vec<(u64, u64)>,
}

/// What a group is to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quota {
    pub group: GroupId,
    /// The most bytes to evict.
    pub bytes: u64,
    /// The fewest bytes of data that are to stay. So the quotas of several members do not add up.
    pub data: u64,
    /// Only keys that are at least as cold as this rank are evicted.
    pub rank_min: u64,
}

/// What a core holds, or several do, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub state: u64,
    /// The part of `state` that is data, and the part of that which may be evicted; 0 unless the cluster limits data.
    pub data: u64,
    pub evictable: u64,
    /// The part of the other data that prepared transactions are going to remove.
    pub leaving: u64,
    /// The states, and what is reserved beyond them.
    pub held: u64,
    /// Snapshots on their way in.
    pub received: u64,
    /// The bytes that only images still hold.
    pub images: u64,
    /// The number of replicas, not bytes.
    pub replicas: u64,
}

impl Usage {
    pub(crate) fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        Self {
            state: by(self.state, other.state),
            evictable: by(self.evictable, other.evictable),
            leaving: by(self.leaving, other.leaving),
            data: by(self.data, other.data),
            held: by(self.held, other.held),
            received: by(self.received, other.received),
            images: by(self.images, other.images),
            replicas: by(self.replicas, other.replicas),
        }
    }
}

/// Bytes that a core lacks beyond what it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lack {
    /// The bytes that commands or slots wait for.
    pub needed: u64,
    /// Further bytes, to reserve ahead of use.
    pub wanted: u64,
    /// The bytes by which a stalled entry may grow its state.
    pub stalled: u64,
}

/// A core's report for a round: the memory that it uses and lacks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub usage: Usage,
    pub lack: Lack,
}

/// The share of the node's memory that a round gives a core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Portion {
    /// The bytes that the core may hold; 0 while the node holds more than it may.
    pub bytes: u64,
    /// The core's part of the node's memory as the status shows it. The parts of all cores add up
    /// to the whole.
    pub shown: u64,
    /// The size that the core's states may reach through entries for which it has reserved nothing.
    pub state_max: u64,
    /// The memory that the other cores hold.
    pub others: Usage,
    /// Some core needs more than is free: unused reservations are to be given back.
    pub is_squeezed: bool,
    /// A core that is served before this one needs memory.
    pub is_outranked: bool,
}
