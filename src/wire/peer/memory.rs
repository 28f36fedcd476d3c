//! The messages with which a group's members reserve memory.

use sunstar_base::Index;

use crate::generated::peer as schema;

/// A message about memory for a group's state. Sizes are in bytes, and cover the whole state unless they are named `data`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryMessage<'a> {
    /// A leader asks a member to reserve memory.
    Ask(Reserve),
    /// A member's response to `Ask`.
    Offer(MemoryOffer),
    /// A member asks the leader to release the group's unused reservation.
    Reclaim,
    /// A member lacks the memory for the next entry, and asks its leader for the current state.
    Stalled {
        /// The largest state that the member can hold.
        bytes: u64,
    },
    /// A member's node is over its memory limit, and asks the leader to evict keys. Only in cluster version 5.
    Shrink {
        /// The target size of the state.
        bytes: u64,
    },
    /// A member's node seems to be over its memory limit, and asks the leader for the group's usage.
    Survey {
        /// The request's number, which increases per core.
        number: u64,
    },
    /// The leader's response to `Survey`.
    Report {
        /// The number of the `Survey` request that this report answers.
        number: u64,
        /// The size of the group's data, excluding keys that are being evicted.
        data: u64,
        /// The bytes of `data` that another group may count too.
        unsure: u64,
        /// The part of `data` that the policy may evict.
        evictable: u64,
        /// The bytes of `evictable` in keys that waiting commands use.
        spared: u64,
        /// The eviction ranks of a sample of the evictable keys, encoded as in `schema/peer.fbs`.
        ranks: &'a [u8],
    },
    /// A member asks the leader to evict keys, based on a `Report`.
    Evict {
        /// The maximum bytes to evict.
        bytes: u64,
        /// The minimum bytes of data to keep.
        data: u64,
        /// Only keys that are at least as cold as this eviction rank are evicted.
        rank_min: u64,
    },
}

/// A request to reserve memory, which replaces the sender's earlier requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserve {
    /// The request's number, which increases per process.
    pub number: u64,
    /// The size of the sender's state.
    pub size: u64,
    /// The smallest reservation that is useful to a waiting command or incoming slot; 0 if none waits.
    pub least: u64,
    /// The reservation that the waiting command or slot should get, even if other groups must release memory.
    pub needed: u64,
    /// The reservation to make if memory is free. From now on the sender uses at most the larger of this and `needed`.
    pub desired: u64,
    /// The last log entry that may rely on an earlier memory reservation; `None` in a group with several Raft logs.
    pub fence: Option<Index>,
    /// Whether eviction is forbidden for the waiting command, which might be rejected anyway. Since cluster version 6.
    pub no_eviction: bool,
}

/// A member's answer to a [`Reserve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryOffer {
    /// The number of the reservation request that this offer answers.
    pub number: u64,
    /// The bytes that are reserved.
    pub bytes: u64,
    /// Whether the reservation suffices, or may still grow.
    pub verdict: ReservationStatus,
    /// The member's `--memory`.
    pub memory: u64,
}

/// The status of a member's memory reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationStatus {
    /// The reservation covers the needed size.
    Enough,
    /// Other groups are releasing memory, and another offer will follow.
    Pending,
    /// The node does not have the needed memory.
    Exhausted,
    /// The node lacks the needed memory, and is evicting keys to free it. Since cluster version 6.
    Evicting,
}

impl<'a> MemoryMessage<'a> {
    /// Returns a `Report`'s sample of eviction ranks, which [`Self::schema_args`] omits because its length varies.
    pub(super) const fn ranks(self) -> Option<&'a [u8]> {
        if let Self::Report { ranks, .. } = self { Some(ranks) } else { None }
    }

    pub(super) fn schema_args<'b>(self) -> schema::RoomArgs<'b> {
        use schema::RoomTopic as Topic;
        let none = schema::RoomArgs::default();
        match self {
            Self::Ask(request) => schema::RoomArgs {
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
            Self::Offer(MemoryOffer { number, bytes, verdict, memory }) => {
                let topic = match verdict {
                    ReservationStatus::Enough => Topic::Enough,
                    ReservationStatus::Pending => Topic::Pending,
                    ReservationStatus::Exhausted => Topic::Exhausted,
                    ReservationStatus::Evicting => Topic::Evicting,
                };
                schema::RoomArgs { topic, number, bytes, memory, ..none }
            }
            Self::Reclaim => schema::RoomArgs { topic: Topic::Reclaim, ..none },
            Self::Stalled { bytes } => schema::RoomArgs { topic: Topic::Stalled, bytes, ..none },
            Self::Shrink { bytes } => schema::RoomArgs { topic: Topic::Shrink, bytes, ..none },
            Self::Survey { number } => schema::RoomArgs { topic: Topic::Survey, number, ..none },
            Self::Report { number, data, unsure, evictable, spared, .. } => {
                let topic = Topic::Report;
                schema::RoomArgs { topic, number, data, unsure, evictable, spared, ..none }
            }
            Self::Evict { bytes, data, rank_min } => {
                schema::RoomArgs { topic: Topic::Evict, bytes, data, least: rank_min, ..none }
            }
        }
    }

    /// Decodes a message; `None` if its subtype is unknown because a newer release sent it.
    pub(super) fn decode(table: &schema::Room<'a>) -> Option<Self> {
        use schema::RoomTopic as Topic;
        let (number, bytes) = (table.number(), table.bytes());
        let (size, least, needed) = (table.size(), table.least(), table.needed());
        let no_eviction = table.spared() != 0;
        let request = |fence| {
            Self::Ask(Reserve { number, size, least, needed, desired: bytes, fence, no_eviction })
        };
        let offer =
            |verdict| Self::Offer(MemoryOffer { number, bytes, verdict, memory: table.memory() });
        Some(match table.topic() {
            Topic::Ask => request(Some(Index(table.fence()))),
            Topic::AskForLane => request(None),
            Topic::Enough => offer(ReservationStatus::Enough),
            Topic::Pending => offer(ReservationStatus::Pending),
            Topic::Exhausted => offer(ReservationStatus::Exhausted),
            Topic::Reclaim => Self::Reclaim,
            Topic::Stalled => Self::Stalled { bytes },
            Topic::Shrink => Self::Shrink { bytes },
            Topic::Evicting => offer(ReservationStatus::Evicting),
            Topic::Survey => Self::Survey { number },
            Topic::Report => Self::Report {
                number,
                data: table.data(),
                unsure: table.unsure(),
                evictable: table.evictable(),
                spared: table.spared(),
                ranks: table.ranks().map(|ranks| ranks.bytes()).unwrap_or_default(),
            },
            Topic::Evict => Self::Evict { bytes, data: table.data(), rank_min: least },
            _ => return None,
        })
    }
}
