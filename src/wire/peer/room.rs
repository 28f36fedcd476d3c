//! What the members of a group say to each other about memory.

use sunstar_base::Index;

use crate::generated::peer as schema;

/// About room for a group's state. Sizes are in bytes, and of the whole state unless they are called data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoomMessage<'a> {
    /// Who proposes commands asks a member to reserve room.
    Ask(RoomAsk),
    /// The member's answer.
    Offer(RoomOffer),
    /// The member needs the room that the group does not use.
    Reclaim,
    /// The member has no room for the next entry, and asks its leader for the present state.
    Stalled {
        /// The largest state that it can take.
        bytes: u64,
    },
    /// The member's node holds too much, and asks the leader to evict keys. Only in cluster version 5.
    Shrink {
        /// The size that the state is to have.
        bytes: u64,
    },
    /// The member's node seems to hold too much, and asks the leader what the group has.
    Survey {
        /// Increases with each survey of a core.
        number: u64,
    },
    /// The leader's answer.
    Report {
        /// The survey's.
        number: u64,
        /// The group's data, without what is being evicted.
        data: u64,
        /// The part of `data` that may count in another group too.
        unsure: u64,
        /// The part of `data` that the policy may evict.
        evictable: u64,
        /// The part of `evictable` that waiting commands use.
        spared: u64,
        /// A sample of the evictable keys: `schema/peer.fbs`.
        ranks: &'a [u8],
    },
    /// The member asks the leader to evict keys, going by a report.
    Evict {
        /// No more is to go.
        bytes: u64,
        /// No less data is to stay.
        data: u64,
        /// Only keys go that are as cold as one of this rank.
        rank_min: u64,
    },
}

/// A request for room. It takes the place of the sender's earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomAsk {
    /// Increases with each request of a process.
    pub number: u64,
    /// The size of the sender's state.
    pub size: u64,
    /// Less is of no use to a command or slot that waits; 0 if none does.
    pub least: u64,
    /// What that one is to get, even if other groups must give room back for it.
    pub needed: u64,
    /// What is to be reserved if it is free. The sender uses no more than this, or `needed`, from now on.
    pub wanted: u64,
    /// The last entry that may bear an earlier allowance; `None` in a group with several lanes.
    pub fence: Option<Index>,
    /// No key is to be evicted for the command, because it might be refused even so. From cluster version 6 on.
    pub spares_keys: bool,
}

/// A member's answer to a [`RoomAsk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomOffer {
    /// The request's.
    pub number: u64,
    /// What is reserved.
    pub bytes: u64,
    /// Whether more is to come.
    pub verdict: Verdict,
    /// The member's `--memory`.
    pub memory: u64,
}

/// What a member says of its offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It covers what is needed.
    Enough,
    /// Other groups are giving room back: another offer follows.
    Pending,
    /// The node does not have what is needed.
    Exhausted,
    /// The node does not have what is needed, and evicts keys for it. From cluster version 6 on.
    Evicting,
}

impl<'a> RoomMessage<'a> {
    /// Its bytes of variable length, which [`Self::args`] leaves out.
    pub(super) const fn ranks(self) -> Option<&'a [u8]> {
        if let Self::Report { ranks, .. } = self { Some(ranks) } else { None }
    }

    pub(super) fn args<'b>(self) -> schema::RoomArgs<'b> {
        use schema::RoomTopic as Topic;
        let none = schema::RoomArgs::default();
        match self {
            Self::Ask(ask) => schema::RoomArgs {
                topic: if ask.fence.is_some() { Topic::Ask } else { Topic::AskForLane },
                number: ask.number,
                size: ask.size,
                least: ask.least,
                needed: ask.needed,
                bytes: ask.wanted,
                fence: ask.fence.unwrap_or_default().0,
                spared: ask.spares_keys.into(),
                ..none
            },
            Self::Offer(RoomOffer { number, bytes, verdict, memory }) => {
                let topic = match verdict {
                    Verdict::Enough => Topic::Enough,
                    Verdict::Pending => Topic::Pending,
                    Verdict::Exhausted => Topic::Exhausted,
                    Verdict::Evicting => Topic::Evicting,
                };
                schema::RoomArgs { topic, number, bytes, memory, ..none }
            }
            Self::Reclaim => schema::RoomArgs { topic: Topic::Reclaim, ..none },
            Self::Stalled { bytes } => schema::RoomArgs { topic: Topic::Stalled, bytes, ..none },
            Self::Shrink { bytes } => schema::RoomArgs { topic: Topic::Shrink, bytes, ..none },
            Self::Survey { number } => schema::RoomArgs { topic: Topic::Survey, number, ..none },
            Self::Report { number, data, unsure, evictable, spared, .. } => schema::RoomArgs {
                topic: Topic::Report,
                number,
                data,
                unsure,
                evictable,
                spared,
                ..none
            },
            Self::Evict { bytes, data, rank_min } => {
                schema::RoomArgs { topic: Topic::Evict, bytes, data, least: rank_min, ..none }
            }
        }
    }

    /// Nothing if only newer programs know the topic.
    pub(super) fn of(said: &schema::Room<'a>) -> Option<Self> {
        use schema::RoomTopic as Topic;
        let (number, bytes) = (said.number(), said.bytes());
        let (size, least, needed) = (said.size(), said.least(), said.needed());
        let spares_keys = said.spared() != 0;
        let ask = |fence| {
            Self::Ask(RoomAsk { number, size, least, needed, wanted: bytes, fence, spares_keys })
        };
        let offer =
            |verdict| Self::Offer(RoomOffer { number, bytes, verdict, memory: said.memory() });
        Some(match said.topic() {
            Topic::Ask => ask(Some(Index(said.fence()))),
            Topic::AskForLane => ask(None),
            Topic::Enough => offer(Verdict::Enough),
            Topic::Pending => offer(Verdict::Pending),
            Topic::Exhausted => offer(Verdict::Exhausted),
            Topic::Reclaim => Self::Reclaim,
            Topic::Stalled => Self::Stalled { bytes },
            Topic::Shrink => Self::Shrink { bytes },
            Topic::Evicting => offer(Verdict::Evicting),
            Topic::Survey => Self::Survey { number },
            Topic::Report => Self::Report {
                number,
                data: said.data(),
                unsure: said.unsure(),
                evictable: said.evictable(),
                spared: said.spared(),
                ranks: said.ranks().map(|ranks| ranks.bytes()).unwrap_or_default(),
            },
            Topic::Evict => Self::Evict { bytes, data: said.data(), rank_min: least },
            _ => return None,
        })
    }
}
