//! Messages between groups.

use sunstar_base::{GroupId, Index, NodeId, Slot};
use sunstar_placement::SlotInventory;

use super::{
    AllFields, SlotAssignment, parse_groups, parse_held_slot_ranges, parse_ranges, parse_slot,
};
use crate::WireError;
use crate::error::verify_flatbuffer;
use crate::frame::{Frame, FrameKind};
use crate::generated::movement as schema;
use crate::map::SlotRun;

/// A message from one group's leader to another's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// Asks the meta group which slots the sender gains and loses in an epoch.
    TransitionWanted {
        /// The requesting group.
        group: GroupId,
        /// The shard map epoch whose slot changes are requested.
        epoch: u64,
    },
    /// The slots that a group gains and loses in a shard map epoch, in response to `TransitionWanted`.
    Transition {
        /// The shard map epoch in which the group gains and loses these slots.
        epoch: u64,
        /// The slots that the group gains, with their source groups.
        gained_slots: Vec<SlotRun>,
        /// The slots that the group loses, with their destination groups.
        lost_slots: Vec<SlotRun>,
    },
    /// Informs the destination group that the sender currently serves these slots.
    Offer {
        /// The epoch of the map that names the new owner.
        epoch: u64,
        /// The source group.
        group: GroupId,
        /// The offered slots.
        slots: Vec<SlotRun>,
    },
    /// Informs the source group that the destination group in `slots` will never serve these frozen slots.
    Refused {
        /// The shard map epoch in which the source group stopped serving the slots to migrate them.
        epoch: u64,
        /// The refused slots.
        slots: Vec<SlotRun>,
    },
    /// Requests the next pieces of a slot from the source group, and acknowledges the earlier ones.
    Pull {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The destination group.
        group: GroupId,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
        /// The number of the first piece that the destination has not applied.
        piece: u64,
        /// The further bytes that the destination has reserved for the slot, in memory and on disk.
        quota: u64,
        /// The bytes that may be in flight, from `piece` on.
        window: u32,
        /// Whether the destination still awaits the pieces in flight. Otherwise they are to be sent again.
        continues: bool,
    },
    /// Informs the destination group that the slot waits. An `Offer` follows its turn, and a piece the end of a lock.
    SlotQueued {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
    },
    /// Asks the destination group to reserve capacity before more of the slot is sent.
    RoomWanted {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
        /// The approximate number of bytes to reserve.
        bytes: u64,
    },
    /// A piece of a slot, in response to `Pull`.
    PieceSent {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
        /// The encoded piece (`schema/slot.md`).
        bytes: &'a [u8],
    },
    /// The source group has lost track of this transfer, which must restart.
    SourceForgotTransfer {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
    },
    /// Asks the destination group whether it serves these slots yet.
    TakenAsked {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The source group.
        group: GroupId,
        /// The slots whose migration status is requested.
        slots: Vec<SlotRun>,
    },
    /// Informs the group's other voters that a member's disk is no longer full.
    DiskHasRoom {
        /// The member whose disk has free space again.
        node: NodeId,
    },
    /// Informs a group's other voters that a member cannot reach some of them, or is otherwise unfit to lead.
    LinkBroken {
        /// The group member that is unfit to lead.
        node: NodeId,
        /// The little-endian IDs of the unreachable voters. Empty for any other reason.
        unreachable: &'a [[u8; 8]],
    },
    /// Informs the group's other voters that a member's disk has space only for essential entries.
    DiskFull {
        /// The member whose disk is full.
        node: NodeId,
    },
    /// Confirms that the destination group serves these slots.
    Taken {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The slots that have migrated.
        slots: Vec<SlotRun>,
    },
    /// Reports a group's migration progress to the meta group.
    Progress {
        /// The reporting group.
        group: GroupId,
        /// The shard map epoch that the group has reached.
        epoch: u64,
        /// The epoch whose membership the group has adopted.
        members_epoch: u64,
        /// The number of slots that are still migrating in.
        incoming: u32,
        /// The number of slots that are still migrating out.
        outgoing: u32,
    },
    /// Asks the meta group to record in the shard map a change that an operator made directly to a group.
    DoneByHand {
        /// The encoded shard master command (`schema/map.fbs`).
        command: &'a [u8],
    },
    /// The meta group asks a group to halt migrations and report its slots, during disaster recovery.
    Census {
        /// The recovery round; 0 only checks that the group is reachable.
        round: u64,
    },
    /// A group's list of its slots for disaster recovery. It answers `Census`; a halted group also sends it unprompted.
    Inventory(SlotInventoryReport),
    /// The meta group's decision on which slots the group serves after a recovery.
    Award(SlotAssignment),
}

/// A group's report of its slots during disaster recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotInventoryReport {
    /// The reporting group.
    pub group: GroupId,
    /// The shard map epoch that the group has reached.
    pub epoch: u64,
    /// The epoch of the shard map at the group's leader.
    pub map_epoch: u64,
    /// The number of the disaster recovery attempt that has paused this group's slot migrations; 0 if none has.
    pub round: u64,
    /// The index of the log entry that paused the group's slot migrations after a forced quorum recovery, or 0.
    pub migration_halt_log_index: Index,
    /// The groups that were declared lost when this group was recovered.
    pub lost_groups: Vec<GroupId>,
    /// The group's slots and their states; no slots are listed unless it is halted.
    pub inventory: SlotInventory,
    /// The group's two-phase commit records (`txn::traces`). Empty unless a quorum recovery has halted the group.
    pub txn_records: Vec<u8>,
}

impl Message<'_> {
    /// Appends the message's frame to `out`, which holds whole frames only.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.to_wire_fields().encode(FrameKind::Movement, out);
    }

    fn to_wire_fields(&self) -> AllFields<'_> {
        use schema::Kind;
        let none = AllFields::default();
        match *self {
            Message::TransitionWanted { group, epoch } => {
                AllFields { kind: Kind::TransitionWanted, epoch, group, ..none }
            }
            Message::Transition { epoch, gained_slots: ref gained, lost_slots: ref lost } => {
                AllFields { kind: Kind::Transition, epoch, gained, lost, ..none }
            }
            Message::Pull {
                epoch,
                group,
                slot,
                transfer: name,
                piece: next,
                quota: room,
                window,
                continues,
            } => {
                let (arriving, leaving) = (window, continues.into());
                AllFields {
                    kind: Kind::Pull,
                    epoch,
                    group,
                    slot,
                    name,
                    next,
                    room,
                    arriving,
                    leaving,
                    ..none
                }
            }
            // `SlotQueued` is encoded as a `RoomWanted` for 0 bytes, which is harmless to older releases.
            Message::SlotQueued { epoch, slot } => {
                AllFields { kind: Kind::RoomWanted, epoch, slot, ..none }
            }
            Message::RoomWanted { epoch, slot, transfer: name, bytes: room } => {
                AllFields { kind: Kind::RoomWanted, epoch, slot, name, room, ..none }
            }
            Message::PieceSent { epoch, slot, transfer: arrival, bytes } => {
                AllFields { kind: Kind::PieceSent, epoch, slot, name: arrival, data: bytes, ..none }
            }
            Message::SourceForgotTransfer { epoch, slot, transfer: arrival } => {
                AllFields { kind: Kind::ArrivalUnknown, epoch, slot, name: arrival, ..none }
            }
            Message::TakenAsked { epoch, group, ref slots } => {
                AllFields { kind: Kind::TakenAsked, epoch, group, lost: slots, ..none }
            }
            Message::Offer { epoch, group, ref slots } => {
                AllFields { kind: Kind::Offer, epoch, group, lost: slots, ..none }
            }
            Message::Refused { epoch, ref slots } => {
                AllFields { kind: Kind::Refused, epoch, gained: slots, ..none }
            }
            Message::LinkBroken { node, unreachable } => {
                let data = unreachable.as_flattened();
                AllFields { kind: Kind::LinkBroken, name: Index(node.0), data, ..none }
            }
            Message::DiskHasRoom { node } => {
                AllFields { kind: Kind::DiskHasRoom, name: Index(node.0), ..none }
            }
            Message::DiskFull { node } => {
                AllFields { kind: Kind::DiskFull, name: Index(node.0), ..none }
            }
            Message::Taken { epoch, ref slots } => {
                AllFields { kind: Kind::Taken, epoch, gained: slots, ..none }
            }
            Message::Progress { group, epoch, members_epoch, incoming, outgoing } => {
                let (kind, name) = (Kind::Progress, Index(members_epoch));
                let (arriving, leaving) = (incoming, outgoing);
                AllFields { kind, epoch, group, name, arriving, leaving, ..none }
            }
            Message::Census { round } => AllFields { kind: Kind::Census, next: round, ..none },
            Message::Award(ref assignment) => assignment.to_wire_fields(Kind::Award),
            Message::Inventory(ref it) => AllFields {
                kind: Kind::Inventory,
                group: it.group,
                epoch: it.epoch,
                room: it.map_epoch,
                next: it.round,
                name: it.migration_halt_log_index,
                groups: &it.lost_groups,
                arriving: it.inventory.is_force_recovered.into(),
                holdings: &it.inventory.ranges,
                data: &it.txn_records,
                ..none
            },
            Message::DoneByHand { command } => {
                AllFields { kind: Kind::DoneByHand, data: command, ..none }
            }
        }
    }
}

/// Parses a migration message; `None` if its kind is unknown.
///
/// # Errors
/// As for [`parse_order`](super::parse_order).
pub fn parse_message<'a>(frame: &Frame<'a>) -> Result<Option<Message<'a>>, WireError> {
    use schema::Kind;
    let step =
        verify_flatbuffer::<schema::Step<'_>>(frame.body_if_kind_matches(FrameKind::Movement)?)?;
    let (epoch, name, slot) = (step.epoch(), Index(step.name()), parse_slot(&step)?);
    let (group, node) = (GroupId(step.group()), NodeId(name.0));
    let (piece, room) = (step.next(), step.room());
    let data = step.data().map_or(&[][..], |data| data.bytes());
    let (gained, lost) = (|| parse_ranges(step.gained()), || parse_ranges(step.lost()));
    Ok(Some(match step.kind() {
        Kind::TransitionWanted => Message::TransitionWanted { group, epoch },
        Kind::Transition => {
            Message::Transition { epoch, gained_slots: gained()?, lost_slots: lost()? }
        }
        Kind::Pull => {
            let (window, continues) = (step.arriving(), step.leaving() > 0);
            Message::Pull {
                epoch,
                group,
                slot,
                transfer: name,
                piece,
                quota: room,
                window,
                continues,
            }
        }
        Kind::RoomWanted if room == 0 => Message::SlotQueued { epoch, slot },
        Kind::RoomWanted => Message::RoomWanted { epoch, slot, transfer: name, bytes: room },
        Kind::PieceSent => Message::PieceSent { epoch, slot, transfer: name, bytes: data },
        Kind::ArrivalUnknown => Message::SourceForgotTransfer { epoch, slot, transfer: name },
        Kind::TakenAsked => Message::TakenAsked { epoch, group, slots: lost()? },
        Kind::Offer => Message::Offer { epoch, group, slots: lost()? },
        Kind::Refused => Message::Refused { epoch, slots: gained()? },
        Kind::Taken => Message::Taken { epoch, slots: gained()? },
        Kind::Progress => {
            let (incoming, outgoing) = (step.arriving(), step.leaving());
            Message::Progress { group, epoch, members_epoch: name.0, incoming, outgoing }
        }
        Kind::LinkBroken => Message::LinkBroken { node, unreachable: data.as_chunks().0 },
        Kind::DiskHasRoom => Message::DiskHasRoom { node },
        Kind::DiskFull => Message::DiskFull { node },
        Kind::Census => Message::Census { round: piece },
        Kind::Award => Message::Award(SlotAssignment::decode(&step)?),
        Kind::Inventory => Message::Inventory(SlotInventoryReport {
            group,
            epoch,
            map_epoch: room,
            round: piece,
            migration_halt_log_index: name,
            lost_groups: parse_groups(&step)?,
            inventory: SlotInventory {
                is_force_recovered: step.arriving() > 0,
                ranges: parse_held_slot_ranges(&step)?,
            },
            txn_records: data.to_vec(),
        }),
        Kind::DoneByHand => Message::DoneByHand { command: data },
        _ => return Ok(None),
    }))
}
