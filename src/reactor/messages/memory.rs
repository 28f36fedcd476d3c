//! What the cores of a node say to each other about memory, in the rounds of `state::memory::bank`.

/// What the cores of a node say to each other about memory.
#[derive(Debug)]
pub struct MemoryWord(pub(crate) Word);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Word {
    Wanted,
    Collect,
    Tally(Tally),
    Portion(Portion),
}

/// What a core holds, or several do, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub state: u64,
    /// The part of that which may be evicted.
    pub evictable: u64,
    /// What a command waits for that eviction is to free.
    pub to_free: u64,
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
            to_free: by(self.to_free, other.to_free),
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
