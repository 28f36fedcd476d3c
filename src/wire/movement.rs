//! The messages of slot migration between groups. Format: `schema/movement.fbs`.
//!
//! An [`Order`] is a frame in a group's log entry, in place of client commands. A [`Message`] goes from one group's
//! leader to another's.

mod message;
mod order;

pub use message::{Message, SlotInventoryReport, parse_message};
pub use order::{Order, SlotAssignment, parse_order};

use flatbuffers::Vector;
use sunstar_base::{GroupId, Index, SLOT_COUNT, Slot};
use sunstar_placement::{HeldSlotRange, SlotCopyState};

use super::WireError;
use super::error::check_count;
use super::frame::{FrameEncoder, FrameKind};
use super::generated::movement as schema;
use super::map::SlotRun;

/// The union of the fields of all migration messages and log commands.
#[derive(Default)]
struct AllFields<'a> {
    kind: schema::Kind,
    epoch: u64,
    group: GroupId,
    slot: Slot,
    name: Index,
    next: u64,
    arriving: u32,
    leaving: u32,
    gained: &'a [SlotRun],
    lost: &'a [SlotRun],
    data: &'a [u8],
    version: u8,
    room: u64,
    groups: &'a [GroupId],
    holdings: &'a [HeldSlotRange],
    torn: &'a [SlotRun],
}

impl AllFields<'_> {
    fn encode(&self, kind: FrameKind, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let run = |run: &SlotRun| schema::Run::new(run.first, run.last, run.group.0);
        let gained: Vec<_> = self.gained.iter().map(run).collect();
        let lost: Vec<_> = self.lost.iter().map(run).collect();
        let torn: Vec<_> = self.torn.iter().map(run).collect();
        let groups: Vec<_> = self.groups.iter().map(|group| group.0).collect();
        let holdings: Vec<_> = self.holdings.iter().map(build_held_slot_range).collect();
        let data = (!self.data.is_empty()).then(|| encoder.add_bytes(self.data));
        let body = encoder.body();
        let args = schema::StepArgs {
            kind: self.kind,
            epoch: self.epoch,
            group: self.group.0,
            slot: self.slot.number(),
            name: self.name.0,
            next: self.next,
            arriving: self.arriving,
            leaving: self.leaving,
            gained: (!gained.is_empty()).then(|| body.create_vector(&gained)),
            lost: (!lost.is_empty()).then(|| body.create_vector(&lost)),
            data,
            version: self.version,
            room: self.room,
            groups: (!groups.is_empty()).then(|| body.create_vector(&groups)),
            holdings: (!holdings.is_empty()).then(|| body.create_vector(&holdings)),
            torn: (!torn.is_empty()).then(|| body.create_vector(&torn)),
        };
        let root = schema::Step::create(body, &args);
        encoder.finish(kind, root, out);
    }
}

fn build_held_slot_range(range: &HeldSlotRange) -> schema::Holding {
    let state = match range.state {
        SlotCopyState::StaleCopy => schema::Held::Copied,
        SlotCopyState::Frozen => schema::Held::Frozen,
        SlotCopyState::MustMigrateAway => schema::Held::Leaving,
        SlotCopyState::Served => schema::Held::Served,
    };
    schema::Holding::new(range.epoch, range.first, range.last, state)
}

fn parse_held_slot_ranges(step: &schema::Step<'_>) -> Result<Vec<HeldSlotRange>, WireError> {
    let mut free_from = 0;
    let holding = |holding: &schema::Holding| {
        let (first, last) = (holding.first(), holding.last());
        if free_from > first || first > last || last >= SLOT_COUNT {
            return Err(WireError::BadSlotRange { first, last });
        }
        free_from = last + 1;
        let state = match holding.held() {
            schema::Held::Copied => SlotCopyState::StaleCopy,
            schema::Held::Frozen => SlotCopyState::Frozen,
            schema::Held::Leaving => SlotCopyState::MustMigrateAway,
            schema::Held::Served => SlotCopyState::Served,
            schema::Held(number) => {
                return Err(WireError::UnknownValue { what: "the state of a slot", number });
            }
        };
        Ok(HeldSlotRange { first, last, state, epoch: holding.epoch() })
    };
    step.holdings().into_iter().flatten().map(holding).collect()
}

fn parse_groups(step: &schema::Step<'_>) -> Result<Vec<GroupId>, WireError> {
    check_count("groups", step.groups().map_or(0, |it| it.len()), usize::from(SLOT_COUNT))?;
    Ok(step.groups().into_iter().flatten().map(GroupId).collect())
}

fn parse_slot(step: &schema::Step<'_>) -> Result<Slot, WireError> {
    let number = step.slot();
    Slot::new(number).ok_or(WireError::BadSlotRange { first: number, last: number })
}

fn parse_ranges(runs: Option<Vector<'_, schema::Run>>) -> Result<Vec<SlotRun>, WireError> {
    let Some(runs) = runs else { return Ok(Vec::new()) };
    check_count("runs of slots", runs.len(), usize::from(SLOT_COUNT))?;
    let mut free_from = 0;
    let run = |run: &schema::Run| {
        let (first, last, group) = (run.first(), run.last(), GroupId(run.group()));
        if free_from > first || first > last || last >= SLOT_COUNT {
            return Err(WireError::BadSlotRange { first, last });
        }
        free_from = last + 1;
        Ok(SlotRun { first, last, group })
    };
    runs.iter().map(run).collect()
}

#[cfg(test)]
mod tests {
    use sunstar_base::{ClusterVersion, NodeId};
    use sunstar_placement::SlotCopyState::{Frozen, MustMigrateAway, Served, StaleCopy};

    use super::*;
    use crate::tests::{encode_aligned, sole_frame};

    fn slot_range(first: u16, last: u16, group: u32) -> SlotRun {
        SlotRun { first, last, group: GroupId(group) }
    }

    #[test]
    fn messages_round_trip() {
        let (slot, name) = (Slot::new(7).expect("a slot"), Index(11));
        let (gained, lost) =
            (vec![slot_range(0, 3, 2), slot_range(9, 9, 3)], vec![slot_range(4, 8, 1)]);
        let slots = gained.clone();
        let assignment =
            SlotAssignment { epoch: 8, round: 5, migration_halt_log_index: name, slots };
        let orders = [
            Order::Recovered { lost_groups: vec![GroupId(2), GroupId(7)] },
            Order::Halt { round: 5 },
            Order::Settle(assignment.clone()),
            Order::Reconcile {
                epoch: 9,
                map: b"map",
                lost_groups: vec![GroupId(2)],
                suspect_slots: gained.clone(),
                emptied_slots: lost.clone(),
                torn_slots: vec![slot_range(2, 5, 2)],
            },
            Order::BeginEpoch { epoch: 3, gained_slots: gained.clone(), lost_slots: lost.clone() },
            Order::Adopt {
                epoch: 9,
                group_creation_epoch: 2,
                owned_slots: gained.clone(),
                lost_slots: lost.clone(),
            },
            Order::Expect { slots: gained.clone() },
            Order::Thaw { slot, freeze_index: name },
            Order::Piece { epoch: 3, bytes: b"piece" },
            Order::Serve { epoch: 3, slot, transfer: name },
            Order::RestartArrival { epoch: 3, slot, transfer: name },
            Order::Freeze { epoch: 3, slot },
            Order::Drop { epoch: 3, slot, freeze_index: name },
            Order::MembersSettled { epoch: 3 },
            Order::Govern { command: b"join" },
            Order::Govern { command: b"" },
            Order::SetUsers { version: 7, table: b"users" },
            Order::FoundMaster { map: b"map", auto_rebalance: None },
            Order::FoundMaster { map: b"map", auto_rebalance: Some(false) },
            Order::AddLane { lane: GroupId(5).with_lane(1) },
            Order::Raise { epoch: u64::MAX, version: ClusterVersion::SECOND },
            Order::SetDate { offset_micros: -7 },
            Order::Trim { bytes: 5 << 32 },
        ];
        for order in orders {
            let buffer = encode_aligned(|out| order.encode(out));
            let frame = sole_frame(&buffer);
            let raises = matches!(order, Order::Raise { .. }).then_some(ClusterVersion::SECOND);
            assert_eq!(Order::new_cluster_version(frame.bytes), raises);
            assert_eq!(parse_order(&frame), Ok(Some(order)));
        }
        let group = GroupId(5);
        let holding = |(state, first)| HeldSlotRange { first, last: first + 1, state, epoch: 4 };
        let states = [StaleCopy, Frozen, MustMigrateAway, Served];
        let ranges = states.into_iter().zip([0, 2, 7, 9]).map(holding).collect();
        let messages = [
            Message::Census { round: 5 },
            Message::Award(assignment),
            Message::Inventory(SlotInventoryReport {
                group,
                epoch: 4,
                map_epoch: 6,
                round: 5,
                migration_halt_log_index: name,
                lost_groups: vec![GroupId(2)],
                inventory: sunstar_placement::SlotInventory { is_force_recovered: true, ranges },
                txn_records: b"traces".to_vec(),
            }),
            Message::TransitionWanted { group, epoch: 3 },
            Message::Transition { epoch: 3, gained_slots: gained, lost_slots: lost.clone() },
            Message::Pull {
                epoch: 3,
                group,
                slot,
                transfer: name,
                piece: 2,
                quota: 5,
                window: 7,
                continues: true,
            },
            Message::RoomWanted { epoch: 3, slot, transfer: name, bytes: 5 },
            Message::SlotQueued { epoch: 3, slot },
            Message::DiskFull { node: NodeId(6) },
            Message::DiskHasRoom { node: NodeId(6) },
            Message::LinkBroken { node: NodeId(6), unreachable: &[] },
            Message::LinkBroken { node: NodeId(6), unreachable: &[[1; 8], [2; 8]] },
            Message::PieceSent { epoch: 3, slot, transfer: name, bytes: b"piece" },
            Message::SourceForgotTransfer { epoch: 3, slot, transfer: name },
            Message::TakenAsked { epoch: 3, group, slots: lost.clone() },
            Message::Offer { epoch: 3, group, slots: lost.clone() },
            Message::Refused { epoch: 3, slots: lost.clone() },
            Message::Taken { epoch: 3, slots: lost },
            Message::Progress { group, epoch: 3, members_epoch: 2, incoming: 1, outgoing: 4 },
            Message::DoneByHand { command: b"members" },
        ];
        for message in messages {
            let buffer = encode_aligned(|out| message.encode(out));
            assert_eq!(parse_message(&sole_frame(&buffer)), Ok(Some(message)));
        }
    }

    #[test]
    fn overlapping_or_invalid_slot_ranges_are_rejected() {
        for wrong in [
            vec![slot_range(3, 2, 1)],
            vec![slot_range(0, 4, 1), slot_range(4, 5, 1)],
            vec![slot_range(0, 16_384, 1)],
        ] {
            let buffer =
                encode_aligned(|out| Message::Taken { epoch: 1, slots: wrong }.encode(out));
            let read = parse_message(&sole_frame(&buffer)).map(|_| ());
            assert!(matches!(read, Err(WireError::BadSlotRange { .. })), "{read:?}");
        }
    }
}
