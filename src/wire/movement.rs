//! Slots on their way between groups. Format: `schema/movement.fbs`.
//!
//! [`Order`]s stand in entries of a group's log, each a frame of its own, where commands of clients stand
//! else; [`Message`]s go from the leader of one group to that of another.

mod message;
mod order;

pub use message::{Message, Return, parse_message};
pub use order::{Award, Order, parse_order};

use sunstar_base::{GroupId, Index, SLOT_COUNT, Slot};
use sunstar_placement::{Held, Holding};

use super::WireError;
use super::error::check_count;
use super::frame::{FrameEncoder, FrameKind};
use super::generated::movement as schema;
use super::map::SlotRun;

/// The fields of all kinds.
#[derive(Default)]
struct Fields<'a> {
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
    holdings: &'a [Holding],
    torn: &'a [SlotRun],
}

impl Fields<'_> {
    fn encode(&self, kind: FrameKind, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let run = |run: &SlotRun| schema::Run::new(run.first, run.last, run.group.0);
        let gained: Vec<_> = self.gained.iter().map(run).collect();
        let lost: Vec<_> = self.lost.iter().map(run).collect();
        let torn: Vec<_> = self.torn.iter().map(run).collect();
        let groups: Vec<_> = self.groups.iter().map(|group| group.0).collect();
        let holdings: Vec<_> = self.holdings.iter().map(holding_built).collect();
        let data = (!self.data.is_empty()).then(|| encoder.bytes(self.data));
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

fn holding_built(&Holding { first, last, held, epoch }: &Holding) -> schema::Holding {
    let held = match held {
        Held::Copied => schema::Held::Copied,
        Held::Frozen => schema::Held::Frozen,
        Held::Leaving => schema::Held::Leaving,
        Held::Served => schema::Held::Served,
    };
    schema::Holding::new(epoch, first, last, held)
}

fn holdings_of(step: &schema::Step<'_>) -> Result<Vec<Holding>, WireError> {
    let mut free_from = 0;
    let holding = |holding: &schema::Holding| {
        let (first, last) = (holding.first(), holding.last());
        if free_from > first || first > last || last >= SLOT_COUNT {
            return Err(WireError::SlotRange { first, last });
        }
        free_from = last + 1;
        let held = match holding.held() {
            schema::Held::Copied => Held::Copied,
            schema::Held::Frozen => Held::Frozen,
            schema::Held::Leaving => Held::Leaving,
            schema::Held::Served => Held::Served,
            schema::Held(number) => {
                return Err(WireError::Unknown { what: "the state of a slot", number });
            }
        };
        Ok(Holding { first, last, held, epoch: holding.epoch() })
    };
    step.holdings().into_iter().flatten().map(holding).collect()
}

fn groups_of(step: &schema::Step<'_>) -> Result<Vec<GroupId>, WireError> {
    check_count("groups", step.groups().map_or(0, |it| it.len()), usize::from(SLOT_COUNT))?;
    Ok(step.groups().into_iter().flatten().map(GroupId).collect())
}

fn slot_of(step: &schema::Step<'_>) -> Result<Slot, WireError> {
    let number = step.slot();
    Slot::new(number).ok_or(WireError::SlotRange { first: number, last: number })
}

fn runs_of(runs: Option<flatbuffers::Vector<'_, schema::Run>>) -> Result<Vec<SlotRun>, WireError> {
    let Some(runs) = runs else { return Ok(Vec::new()) };
    check_count("runs of slots", runs.len(), usize::from(SLOT_COUNT))?;
    let mut free_from = 0;
    let run = |run: &schema::Run| {
        let SlotRun { first, last, group } =
            SlotRun { first: run.first(), last: run.last(), group: GroupId(run.group()) };
        if free_from > first || first > last || last >= SLOT_COUNT {
            return Err(WireError::SlotRange { first, last });
        }
        free_from = last + 1;
        Ok(SlotRun { first, last, group })
    };
    runs.iter().map(run).collect()
}

#[cfg(test)]
mod tests {
    use sunstar_base::{AlignedBuf, ClusterVersion, NodeId};

    use super::*;
    use crate::frame::scan_trusted;

    fn run(first: u16, last: u16, group: u32) -> SlotRun {
        SlotRun { first, last, group: GroupId(group) }
    }

    #[test]
    fn what_is_written_is_read() {
        let (slot, name) = (Slot::new(7).expect("a slot"), Index(11));
        let (gained, lost) = (vec![run(0, 3, 2), run(9, 9, 3)], vec![run(4, 8, 1)]);
        let award = Award { epoch: 8, round: 5, halt: name, slots: gained.clone() };
        let orders = [
            Order::Recovered { abandoned: vec![GroupId(2), GroupId(7)] },
            Order::Halt { round: 5 },
            Order::Settle(award.clone()),
            Order::Reconcile {
                epoch: 9,
                map: b"map",
                abandoned: vec![GroupId(2)],
                doubted: gained.clone(),
                emptied: lost.clone(),
                torn: vec![run(2, 5, 2)],
            },
            Order::BeginEpoch { epoch: 3, gained: gained.clone(), lost: lost.clone() },
            Order::Adopt { epoch: 9, born: 2, owned: gained.clone(), lost: lost.clone() },
            Order::Expect { slots: gained.clone() },
            Order::Thaw { slot, freeze: name },
            Order::Piece { epoch: 3, bytes: b"piece" },
            Order::Serve { epoch: 3, slot, arrival: name },
            Order::RestartArrival { epoch: 3, slot, arrival: name },
            Order::Freeze { epoch: 3, slot },
            Order::Drop { epoch: 3, slot, freeze: name },
            Order::MembersSettled { epoch: 3 },
            Order::Govern { command: b"join" },
            Order::Govern { command: b"" },
            Order::SetUsers { version: 7, table: b"users" },
            Order::FoundMaster { map: b"map", balances: None },
            Order::FoundMaster { map: b"map", balances: Some(false) },
            Order::AddLane { lane: GroupId(5).with_lane(1) },
            Order::Raise { epoch: u64::MAX, version: ClusterVersion::SECOND },
            Order::SetDate { ahead: -7 },
        ];
        for order in orders {
            let mut frame = Vec::new();
            order.encode(&mut frame);
            let frame = AlignedBuf::copy_of(&frame);
            let frame = scan_trusted(&frame).expect("of our own encoding");
            let raises = matches!(order, Order::Raise { .. }).then_some(ClusterVersion::SECOND);
            assert_eq!(Order::raises(frame.bytes), raises);
            assert_eq!(parse_order(&frame), Ok(Some(order)));
        }
        let group = GroupId(5);
        let holding = |(held, first)| Holding { first, last: first + 1, held, epoch: 4 };
        let states = [Held::Copied, Held::Frozen, Held::Leaving, Held::Served];
        let holdings = states.into_iter().zip([0, 2, 7, 9]).map(holding).collect();
        let messages = [
            Message::Census { round: 5 },
            Message::Award(award),
            Message::Inventory(Return {
                group,
                epoch: 4,
                map_epoch: 6,
                round: 5,
                halt: name,
                abandoned: vec![GroupId(2)],
                inventory: sunstar_placement::Inventory { is_recovered: true, holdings },
                traces: b"traces".to_vec(),
            }),
            Message::TransitionWanted { group, epoch: 3 },
            Message::Transition { epoch: 3, gained, lost: lost.clone() },
            Message::Pull { epoch: 3, group, slot, arrival: name, next: 2, room: 5 },
            Message::RoomWanted { epoch: 3, slot, arrival: name, bytes: 5 },
            Message::Queued { epoch: 3, slot },
            Message::DiskFull { node: NodeId(6) },
            Message::DiskHasRoom { node: NodeId(6) },
            Message::LinkBroken { node: NodeId(6), missed: &[] },
            Message::LinkBroken { node: NodeId(6), missed: &[[1; 8], [2; 8]] },
            Message::PieceSent { epoch: 3, slot, arrival: name, bytes: b"piece" },
            Message::ArrivalUnknown { epoch: 3, slot, arrival: name },
            Message::TakenAsked { epoch: 3, group, slots: lost.clone() },
            Message::Offer { epoch: 3, group, slots: lost.clone() },
            Message::Refused { epoch: 3, slots: lost.clone() },
            Message::Taken { epoch: 3, slots: lost },
            Message::Progress { group, epoch: 3, members_epoch: 2, arriving: 1, leaving: 4 },
            Message::DoneByHand { command: b"members" },
        ];
        for message in messages {
            let mut frame = Vec::new();
            message.encode(&mut frame);
            let frame = AlignedBuf::copy_of(&frame);
            let frame = scan_trusted(&frame).expect("of our own encoding");
            assert_eq!(parse_message(&frame), Ok(Some(message)));
        }
    }

    #[test]
    fn runs_that_overlap_or_are_no_slots_are_refused() {
        for wrong in [vec![run(3, 2, 1)], vec![run(0, 4, 1), run(4, 5, 1)], vec![run(0, 16_384, 1)]]
        {
            let mut frame = Vec::new();
            Message::Taken { epoch: 1, slots: wrong }.encode(&mut frame);
            let frame = AlignedBuf::copy_of(&frame);
            let frame = scan_trusted(&frame).expect("of our own encoding");
            let read = parse_message(&frame).map(|_| ());
            assert!(matches!(read, Err(WireError::SlotRange { .. })), "{read:?}");
        }
    }
}
