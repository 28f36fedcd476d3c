//! Messages between groups.

use sunstar_base::{GroupId, Index, NodeId, Slot};
use sunstar_placement::Inventory;

use super::{Award, Fields, groups_of, holdings_of, runs_of, slot_of};
use crate::WireError;
use crate::error::verified_root;
use crate::frame::{Frame, FrameKind};
use crate::generated::movement as schema;
use crate::map::SlotRun;

/// What the leader of one group says to that of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// To the meta group: what does this epoch mean for my group?
    TransitionWanted {
        /// Who asks.
        group: GroupId,
        /// Which.
        epoch: u64,
    },
    /// The answer.
    Transition {
        /// Which.
        epoch: u64,
        /// The slots that the group is to have, and of whom.
        gained: Vec<SlotRun>,
        /// The slots that it is to give up, and to whom.
        lost: Vec<SlotRun>,
    },
    /// To the new owner: these slots are served here.
    Offer {
        /// The epoch of the map that names the new owner.
        epoch: u64,
        /// Who holds them.
        group: GroupId,
        /// Which.
        slots: Vec<SlotRun>,
    },
    /// To the old owner: what it froze of these slots will never be served by the group that the runs name.
    Refused {
        /// In which epoch they were frozen.
        epoch: u64,
        /// Which.
        slots: Vec<SlotRun>,
    },
    /// To the old owner: the next piece of a slot, please.
    Pull {
        /// In which epoch.
        epoch: u64,
        /// The new owner, who asks.
        group: GroupId,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
        /// The piece's number.
        next: u64,
        /// For so many bytes more of the slot there is room, in memory and on disk, whatever else comes. 0: an older
        /// program, which does not say.
        room: u64,
    },
    /// To the new owner: the slot waits for its turn, which an `Offer` announces.
    Queued {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
    },
    /// To the new owner: before more of the slot can come, there has to be room for so much.
    RoomWanted {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
        /// Bytes, about.
        bytes: u64,
    },
    /// The piece.
    PieceSent {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
        /// See `schema/slot.md`.
        bytes: &'a [u8],
    },
    /// Nothing is known any more of what that arrival has: it has to begin anew.
    ArrivalUnknown {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
    },
    /// To the new owner: are these slots served?
    TakenAsked {
        /// In which epoch.
        epoch: u64,
        /// The old owner, who asks.
        group: GroupId,
        /// Which.
        slots: Vec<SlotRun>,
    },
    /// To the group's other voters: a member's disk is full no longer.
    DiskHasRoom {
        /// The member.
        node: NodeId,
    },
    /// To a group's other voters: a member does not reach some of them, or is otherwise unfit to lead.
    LinkBroken {
        /// The member.
        node: NodeId,
        /// The IDs of the voters that it misses, little-endian. Empty if it is unfit for another reason, or runs an older
        /// program.
        missed: &'a [[u8; 8]],
    },
    /// To the group's other voters: a member has no room for entries but those that nobody can do without.
    DiskFull {
        /// The member.
        node: NodeId,
    },
    /// These slots are served by the new owner.
    Taken {
        /// In which epoch.
        epoch: u64,
        /// Which.
        slots: Vec<SlotRun>,
    },
    /// To the meta group: how far a group is.
    Progress {
        /// Which.
        group: GroupId,
        /// Its epoch.
        epoch: u64,
        /// The members of which epoch it has.
        members_epoch: u64,
        /// Slots on their way in.
        arriving: u32,
        /// Slots not given up yet.
        leaving: u32,
    },
    /// To the meta group: somebody did this to a group by hand, and the map is to say so, too.
    DoneByHand {
        /// See `schema/map.fbs`.
        command: &'a [u8],
    },
    /// From the meta group: halt, and say what you have.
    Census {
        /// Which census; 0 only asks whether the group is there.
        round: u64,
    },
    /// To the meta group: the answer, which a halted group also gives unasked.
    Inventory(Return),
    /// From the meta group: the outcome.
    Award(Award),
}

/// A group's answer to a census.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Return {
    /// Which group.
    pub group: GroupId,
    /// Its epoch.
    pub epoch: u64,
    /// The epoch of its leader's map.
    pub map_epoch: u64,
    /// The census that it is halted for; 0 if none.
    pub round: u64,
    /// The entry that halted it; 0 if it is not halted.
    pub halt: Index,
    /// The groups that were declared lost when it was recovered.
    pub abandoned: Vec<GroupId>,
    /// What it has; no holdings unless it is halted for a census.
    pub inventory: Inventory,
    /// Its holds and decisions (`txn::traces`); likewise.
    pub traces: Vec<u8>,
}

impl Message<'_> {
    /// Appends the message's frame to `out`, which holds whole frames only.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.fields().encode(FrameKind::Movement, out);
    }

    fn fields(&self) -> Fields<'_> {
        use schema::Kind;
        let none = Fields::default();
        match *self {
            Message::TransitionWanted { group, epoch } => {
                Fields { kind: Kind::TransitionWanted, epoch, group, ..none }
            }
            Message::Transition { epoch, ref gained, ref lost } => {
                Fields { kind: Kind::Transition, epoch, gained, lost, ..none }
            }
            Message::Pull { epoch, group, slot, arrival: name, next, room } => {
                Fields { kind: Kind::Pull, epoch, group, slot, name, next, room, ..none }
            }
            // Older programs take it for a request of no room, which asks nothing of them.
            Message::Queued { epoch, slot } => {
                Fields { kind: Kind::RoomWanted, epoch, slot, ..none }
            }
            Message::RoomWanted { epoch, slot, arrival: name, bytes: room } => {
                Fields { kind: Kind::RoomWanted, epoch, slot, name, room, ..none }
            }
            Message::PieceSent { epoch, slot, arrival, bytes } => {
                Fields { kind: Kind::PieceSent, epoch, slot, name: arrival, data: bytes, ..none }
            }
            Message::ArrivalUnknown { epoch, slot, arrival } => {
                Fields { kind: Kind::ArrivalUnknown, epoch, slot, name: arrival, ..none }
            }
            Message::TakenAsked { epoch, group, ref slots } => {
                Fields { kind: Kind::TakenAsked, epoch, group, lost: slots, ..none }
            }
            Message::Offer { epoch, group, ref slots } => {
                Fields { kind: Kind::Offer, epoch, group, lost: slots, ..none }
            }
            Message::Refused { epoch, ref slots } => {
                Fields { kind: Kind::Refused, epoch, gained: slots, ..none }
            }
            Message::LinkBroken { node, missed } => {
                let data = missed.as_flattened();
                Fields { kind: Kind::LinkBroken, name: Index(node.0), data, ..none }
            }
            Message::DiskHasRoom { node } => {
                Fields { kind: Kind::DiskHasRoom, name: Index(node.0), ..none }
            }
            Message::DiskFull { node } => {
                Fields { kind: Kind::DiskFull, name: Index(node.0), ..none }
            }
            Message::Taken { epoch, ref slots } => {
                Fields { kind: Kind::Taken, epoch, gained: slots, ..none }
            }
            Message::Progress { group, epoch, members_epoch, arriving, leaving } => {
                let (kind, name) = (Kind::Progress, Index(members_epoch));
                Fields { kind, epoch, group, name, arriving, leaving, ..none }
            }
            Message::Census { round } => Fields { kind: Kind::Census, next: round, ..none },
            Message::Award(ref award) => award.fields(Kind::Award),
            Message::Inventory(ref it) => Fields {
                kind: Kind::Inventory,
                group: it.group,
                epoch: it.epoch,
                room: it.map_epoch,
                next: it.round,
                name: it.halt,
                groups: &it.abandoned,
                arriving: it.inventory.is_recovered.into(),
                holdings: &it.inventory.holdings,
                data: &it.traces,
                ..none
            },
            Message::DoneByHand { command } => {
                Fields { kind: Kind::DoneByHand, data: command, ..none }
            }
        }
    }
}

/// Reads a message; nothing if it is of a kind that is not known here.
///
/// # Errors
/// As for [`parse_order`](super::parse_order).
pub fn parse_message<'a>(frame: &Frame<'a>) -> Result<Option<Message<'a>>, WireError> {
    use schema::Kind;
    let step = verified_root::<schema::Step<'_>>(frame.body_of(FrameKind::Movement)?)?;
    let (epoch, name, slot) = (step.epoch(), Index(step.name()), slot_of(&step)?);
    let (group, next) = (GroupId(step.group()), step.next());
    let data = step.data().map_or(&[][..], |data| data.bytes());
    Ok(Some(match step.kind() {
        Kind::TransitionWanted => Message::TransitionWanted { group, epoch },
        Kind::Transition => {
            let (gained, lost) = (runs_of(step.gained())?, runs_of(step.lost())?);
            Message::Transition { epoch, gained, lost }
        }
        Kind::Pull => Message::Pull { epoch, group, slot, arrival: name, next, room: step.room() },
        Kind::RoomWanted if step.room() == 0 => Message::Queued { epoch, slot },
        Kind::RoomWanted => Message::RoomWanted { epoch, slot, arrival: name, bytes: step.room() },
        Kind::PieceSent => Message::PieceSent { epoch, slot, arrival: name, bytes: data },
        Kind::ArrivalUnknown => Message::ArrivalUnknown { epoch, slot, arrival: name },
        Kind::TakenAsked => Message::TakenAsked { epoch, group, slots: runs_of(step.lost())? },
        Kind::Offer => Message::Offer { epoch, group, slots: runs_of(step.lost())? },
        Kind::Refused => Message::Refused { epoch, slots: runs_of(step.gained())? },
        Kind::Taken => Message::Taken { epoch, slots: runs_of(step.gained())? },
        Kind::Progress => Message::Progress {
            group,
            epoch,
            members_epoch: name.0,
            arriving: step.arriving(),
            leaving: step.leaving(),
        },
        Kind::LinkBroken => {
            Message::LinkBroken { node: NodeId(name.0), missed: data.as_chunks().0 }
        }
        Kind::DiskHasRoom => Message::DiskHasRoom { node: NodeId(name.0) },
        Kind::DiskFull => Message::DiskFull { node: NodeId(name.0) },
        Kind::Census => Message::Census { round: next },
        Kind::Award => Message::Award(Award::of(&step)?),
        Kind::Inventory => Message::Inventory(Return {
            group,
            epoch,
            map_epoch: step.room(),
            round: next,
            halt: name,
            abandoned: groups_of(&step)?,
            inventory: Inventory {
                is_recovered: step.arriving() > 0,
                holdings: holdings_of(&step)?,
            },
            traces: data.to_vec(),
        }),
        Kind::DoneByHand => Message::DoneByHand { command: data },
        _ => return Ok(None),
    }))
}
