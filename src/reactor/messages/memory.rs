//! What the cores of a node say to each other about memory, in the rounds of `state::memory::bank` and in the surveys
//! of `memory::surveying`.

use sunstar_base::GroupId;

/// What the cores of a node say to each other about memory.
#[derive(Debug)]
pub struct MemoryWord(pub(crate) Word);

#[derive(Clone, Debug)]
pub(crate) enum Word {
    Wanted,
    Collect,
    Tally(Tally),
    Portion(Portion),
    /// To core 0: keys are to be evicted for a command.
    Shortfall(Shortfall),
    /// From core 0: the leaders of the core's groups are to be asked.
    Survey,
    /// To core 0: what they have said.
    Reports(Vec<Report>),
    /// From core 0: what the core's groups are to evict, and how many of the node's evictable bytes commands use.
    Quotas(Vec<Quota>, u64),
}

/// A command or slot waits for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shortfall {
    /// So much has to be freed for it.
    pub bytes: u64,
    /// The node's data when that was found.
    pub data: u64,
}

/// What a group has, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub group: GroupId,
    /// Its data, without what is being evicted.
    pub data: u64,
    /// The part of `data` that may count in another group too, or that no leader has confirmed.
    pub unsure: u64,
    /// The part of `data` that the policy may evict.
    pub evictable: u64,
    /// The part of `evictable` that waiting commands use.
    pub spared: u64,
    /// A sample of its evictable keys: the rank of each, and the bytes that it stands for.
    pub ranks: Vec<(u64, u64)>,
}

/// What a group is to evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quota {
    pub group: GroupId,
    /// No more is to go.
    pub bytes: u64,
    /// No less data is to stay. So the quotas of several members do not add up.
    pub data: u64,
    /// Only keys go that are as cold as one of this rank.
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
    /// What only images still hold.
    pub images: u64,
    /// A count.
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
    /// Commands or slots wait for them.
    pub needed: u64,
    /// On top of those, to reserve ahead of use.
    pub wanted: u64,
    /// By so much a committed entry may grow a state, which waits for that.
    pub stalled: u64,
}

/// A core's report.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub usage: Usage,
    pub lack: Lack,
}

/// What a round gives a core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Portion {
    /// It may hold so much; nothing while the node holds more than it may.
    pub bytes: u64,
    /// Its part of the node's memory as the status shows it. Those of all cores add up to that.
    pub shown: u64,
    /// Entries that it has reserved nothing for may take its states so far.
    pub state_max: u64,
    /// What the other cores hold.
    pub others: Usage,
    /// Some core needs more than is free: unused reservations are to be given back.
    pub is_squeezed: bool,
    /// A core that is served before this one needs some.
    pub is_outranked: bool,
}
