//! The messages with which a group's members reserve memory.

use sunstar_base::Index;

use crate::generated::peer::{self as schema, RoomArgs, RoomTopic as Topic};

/// A message about reserving memory for a group. Sizes are in bytes, and refer to the whole state machine except in
/// fields with `data` in their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryMessage<'a> {
    /// A leader asks a member to reserve memory.
    Ask(ReserveRequest),
    /// A member's response to `Ask`, with the memory that it has reserved.
    Offer(MemoryOffer),
    /// A member asks the leader to release the memory that is reserved for the group but unused.
    Reclaim,
    /// A member lacks the memory for the next entry, and asks its leader for the current state.
    Stalled {
        /// The maximum bytes of the group's state that the member has memory for.
        bytes: u64,
    },
    /// A member's node seems to be over its memory limit, and asks the leader for the group's usage.
    Survey {
        /// The request's sequence number. Each sending core counts its own requests.
        number: u64,
    },
    /// The leader's response to `Survey`.
    Report {
        /// The number of the `Survey` request that this report answers.
        number: u64,
        /// The size of the group's data, excluding keys that are being evicted.
        data: u64,
        /// The part of the reported data size, in bytes, that another group may include in its own report too.
        unsure: u64,
        /// The bytes of the group's data that `maxmemory-policy` allows evicting.
        evictable: u64,
        /// How many of the `evictable` bytes are spared for now, because commands that wait for memory use those keys.
        spared: u64,
        /// The eviction ranks of a sample of the evictable keys, encoded as in `schema/peer.fbs`.
        ranks: &'a [u8],
    },
    /// A member asks the leader to evict keys, based on the memory usage in the leader's `Report`.
    Evict {
        /// The maximum bytes to evict.
        bytes: u64,
        /// The leader must stop evicting keys before the group's data falls below this many bytes.
        data: u64,
        /// Only keys that are at least as cold as this eviction rank are evicted.
        coldness_min: u64,
    },
    /// A member's node lacks memory, and asks the leader to trim the histories of feeds. Since cluster version 9.
    Trim {
        /// The most bytes that the group's histories are to keep.
        bytes_max: u64,
    },
}

/// A request to reserve memory, which replaces the sender's earlier requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReserveRequest {
    /// The request's number, which increases per process.
    pub number: u64,
    /// The size in bytes of the group's state on the sender.
    pub size: u64,
    /// The smallest reservation, in bytes, that lets a waiting command or slot import proceed; 0 if none waits.
    pub least: u64,
    /// The bytes to reserve for a command or migrating slot that waits for memory, even if other groups must release some.
    pub needed: u64,
    /// The bytes to reserve if the receiver can spare them. The sender will use at most `max(desired, needed)`.
    pub desired: u64,
    /// Entries up to this index may still need the memory that was reserved earlier. `None` in a multi-leader group.
    pub fence: Option<Index>,
    /// Forbids evicting keys to satisfy this request, because the command that needs the memory might be rejected
    /// anyway. Since cluster version 6.
    pub no_eviction: bool,
}

/// A member's answer to a [`ReserveRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryOffer {
    /// The number of the reservation request that this offer answers.
    pub number: u64,
    /// The bytes that are reserved.
    pub bytes: u64,
    /// Whether the reserved memory covers the request, or more may follow.
    pub status: ReservationStatus,
    /// The memory limit (`--memory`) of the member's node, in bytes. It is less while RAM is short.
    pub memory_limit: u64,
    /// What RAM has to do with the offer.
    pub ram: RamStanding,
    /// The size up to which `--memory` alone would meet the request. It counts only if the member is left behind.
    pub bytes_without_ram: u64,
}

/// Whether a member has the RAM for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RamStanding {
    /// RAM is no concern. Earlier releases always say so.
    Ample = 0,
    /// The member has the RAM, but little more.
    Tight = 1,
    /// The member has no RAM for the command or slot that waits.
    Lacking = 2,
    /// The member is short of RAM, and has stalled.
    Stalled = 3,
}

impl RamStanding {
    const fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Ample,
            2 => Self::Lacking,
            3 => Self::Stalled,
            // `Tight` changes nothing for any member, so it also stands for what a newer release may send.
            _ => Self::Tight,
        }
    }
}

/// The status of a member's memory reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationStatus {
    /// The reservation covers the needed size.
    Enough,
    /// Other groups on the node are releasing memory, and another `MemoryOffer` will follow.
    Pending,
    /// The node does not have the needed memory.
    Exhausted,
    /// The node lacks the needed memory, and is evicting keys or trimming histories to free it. Since cluster version 6.
    Evicting,
}

impl<'a> MemoryMessage<'a> {
    /// Returns the sampled eviction priorities in a `Report`. [`Self::flatbuffer_args`] omits them, as their length varies.
    pub(super) const fn eviction_ranks(self) -> Option<&'a [u8]> {
        if let Self::Report { ranks, .. } = self { Some(ranks) } else { None }
    }

    pub(super) fn flatbuffer_args<'b>(self) -> RoomArgs<'b> {
        let none = RoomArgs::default();
        match self {
            Self::Ask(request) => RoomArgs {
                topic: if request.fence.is_some() { Topic::Ask } else { Topic::AskForLane },
                number: request.number,
                size: request.size,
                least: request.least,
                needed: request.needed,
                bytes: request.desired,
                fence: request.fence.unwrap_or_default().0,
                spared: request.no_eviction.into(),
                ..none
            },
            Self::Offer(offer) => {
                let topic = match offer.status {
                    ReservationStatus::Enough => Topic::Enough,
                    ReservationStatus::Pending => Topic::Pending,
                    ReservationStatus::Exhausted => Topic::Exhausted,
                    ReservationStatus::Evicting => Topic::Evicting,
                };
                RoomArgs {
                    topic,
                    number: offer.number,
                    bytes: offer.bytes,
                    memory: offer.memory_limit,
                    spared: offer.ram as u64,
                    size: offer.bytes_without_ram,
                    ..none
                }
            }
            Self::Reclaim => RoomArgs { topic: Topic::Reclaim, ..none },
            Self::Stalled { bytes } => RoomArgs { topic: Topic::Stalled, bytes, ..none },
            Self::Trim { bytes_max } => RoomArgs { topic: Topic::Trim, bytes: bytes_max, ..none },
            Self::Survey { number } => RoomArgs { topic: Topic::Survey, number, ..none },
            Self::Report { number, data, unsure, evictable, spared, .. } => {
                RoomArgs { topic: Topic::Report, number, data, unsure, evictable, spared, ..none }
            }
            Self::Evict { bytes, data, coldness_min } => {
                RoomArgs { topic: Topic::Evict, bytes, data, least: coldness_min, ..none }
            }
        }
    }

    /// Decodes a message; `None` if its subtype is unknown because a newer release sent it.
    pub(super) fn decode(table: &schema::Room<'a>) -> Option<Self> {
        let (number, bytes) = (table.number(), table.bytes());
        let (size, least, needed) = (table.size(), table.least(), table.needed());
        let (desired, no_eviction) = (bytes, table.spared() != 0);
        let request = |fence| {
            Self::Ask(ReserveRequest { number, size, least, needed, desired, fence, no_eviction })
        };
        let (memory_limit, ram) = (table.memory(), RamStanding::from_number(table.spared()));
        let offer = |status| {
            let bytes_without_ram = size;
            Self::Offer(MemoryOffer { number, bytes, status, memory_limit, ram, bytes_without_ram })
        };
        Some(match table.topic() {
            Topic::Ask => request(Some(Index(table.fence()))),
            Topic::AskForLane => request(None),
            Topic::Enough => offer(ReservationStatus::Enough),
            Topic::Pending => offer(ReservationStatus::Pending),
            Topic::Exhausted => offer(ReservationStatus::Exhausted),
            Topic::Reclaim => Self::Reclaim,
            Topic::Stalled => Self::Stalled { bytes },
            Topic::Evicting => offer(ReservationStatus::Evicting),
            Topic::Survey => Self::Survey { number },
            Topic::Report => Self::Report {
                number,
                data: table.data(),
                unsure: table.unsure(),
                evictable: table.evictable(),
                spared: table.spared(),
                ranks: table.ranks().map_or_default(|ranks| ranks.bytes()),
            },
            Topic::Evict => Self::Evict { bytes, data: table.data(), coldness_min: least },
            Topic::Trim => Self::Trim { bytes_max: bytes },
            _ => return None,
        })
    }
}
