//! Slots on their way between groups. Format: `schema/movement.fbs`.
//!
//! [`Order`]s stand in entries of a group's log, each a frame of its own, where commands of clients stand
//! else; [`Message`]s go from the leader of one group to that of another.

use sunstar_base::{ClusterVersion, GroupId, Index, NodeId, SLOT_COUNT, Slot};

use super::WireError;
use super::error::verified_root;
use super::frame::{Frame, FrameEncoder, FrameKind, scan_trusted};
use super::generated::movement as schema;
use super::map::SlotRun;

/// Bytes that an entry has at most which raises its group's version or sets its date.
const SHORT_BYTES_MAX: usize = 128;

/// What a group's log has its replicas do, beside the commands of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order<'a> {
    /// The group goes on to the next epoch.
    BeginEpoch {
        /// Which.
        epoch: u64,
        /// The slots that it is to have, and of whom.
        gained: Vec<SlotRun>,
        /// The slots that it is to give up, and to whom.
        lost: Vec<SlotRun>,
    },
    /// The group goes on to a later epoch, whatever lies between or is left to do.
    Adopt {
        /// Which.
        epoch: u64,
        /// The epoch in which the group began.
        born: u64,
        /// All slots that it is to have, and who may hold them; group 0 where that is not known.
        owned: Vec<SlotRun>,
        /// The other slots that it holds or awaits, and whose they are to be.
        lost: Vec<SlotRun>,
    },
    /// Slots that the group awaits are held by others than it thought.
    Expect {
        /// Which, and by whom.
        slots: Vec<SlotRun>,
    },
    /// The taker has refused a frozen slot for good: it is served again.
    Thaw {
        /// The slot.
        slot: Slot,
        /// The freeze's name.
        freeze: Index,
    },
    /// A piece of a slot that arrives.
    Piece {
        /// In which epoch.
        epoch: u64,
        /// See `schema/slot.md`.
        bytes: &'a [u8],
    },
    /// A slot has arrived.
    Serve {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
    },
    /// What came of a slot goes, and it arrives anew.
    RestartArrival {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The arrival's name.
        arrival: Index,
    },
    /// A slot is served no longer.
    Freeze {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
    },
    /// The new owner serves a slot: it goes.
    Drop {
        /// In which epoch.
        epoch: u64,
        /// The slot.
        slot: Slot,
        /// The freeze's name.
        freeze: Index,
    },
    /// The group has the members that the map of this epoch gave it.
    MembersSettled {
        /// Which.
        epoch: u64,
    },
    /// A command of the shard master. In the meta group only.
    Govern {
        /// See `schema/map.fbs`; nothing asks only.
        command: &'a [u8],
    },
    /// The shard master begins. In the meta group only.
    FoundMaster {
        /// The map of the first epoch: see `schema/map.fbs`.
        map: &'a [u8],
    },
    /// From the next entry on the group goes by the rules of this version, unless another epoch has begun. The
    /// only order of its entry.
    Raise {
        /// The epoch that the shard master is in; of other groups 0.
        epoch: u64,
        /// Which version.
        version: ClusterVersion,
    },
    /// It is a date so much later than log time; earlier, if it is negative.
    SetDate {
        /// µs.
        ahead: i64,
    },
    /// Another lane takes part in what the group's state is made of. The only order of its entry.
    AddLane {
        /// Which.
        lane: GroupId,
    },
}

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
    /// To a lane's other voters: a member does not reach one of them.
    LinkBroken {
        /// The member.
        node: NodeId,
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
}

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
}

impl Order<'_> {
    /// To which version an entry with this payload raises its group, if it does. Costs nothing for most entries.
    pub fn raises(payload: &[u8]) -> Option<ClusterVersion> {
        match Self::short(payload)? {
            Order::Raise { version, .. } => Some(version),
            _ => None,
        }
    }

    /// How far the date is ahead of log time by an entry with this payload, if it says that.
    pub fn sets_date(payload: &[u8]) -> Option<i64> {
        match Self::short(payload)? {
            Order::SetDate { ahead } => Some(ahead),
            _ => None,
        }
    }

    fn short(payload: &[u8]) -> Option<Order<'_>> {
        let frame = (payload.len() <= SHORT_BYTES_MAX).then(|| scan_trusted(payload))??;
        (frame.kind == FrameKind::Order).then(|| parse_order(&frame).ok()?)?
    }

    /// Appends the order's frame to `out`, which holds whole frames only.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.fields().encode(FrameKind::Order, out);
    }

    fn fields(&self) -> Fields<'_> {
        use schema::Kind;
        let none = Fields::default();
        match *self {
            Order::BeginEpoch { epoch, ref gained, ref lost } => {
                Fields { kind: Kind::BeginEpoch, epoch, gained, lost, ..none }
            }
            Order::Adopt { epoch, born, ref owned, ref lost } => {
                Fields { kind: Kind::Adopt, epoch, next: born, gained: owned, lost, ..none }
            }
            Order::Expect { ref slots } => Fields { kind: Kind::Expect, gained: slots, ..none },
            Order::Thaw { slot, freeze } => Fields { kind: Kind::Thaw, slot, name: freeze, ..none },
            Order::Piece { epoch, bytes } => {
                Fields { kind: Kind::Piece, epoch, data: bytes, ..none }
            }
            Order::Serve { epoch, slot, arrival } => {
                Fields { kind: Kind::Serve, epoch, slot, name: arrival, ..none }
            }
            Order::RestartArrival { epoch, slot, arrival } => {
                Fields { kind: Kind::RestartArrival, epoch, slot, name: arrival, ..none }
            }
            Order::Freeze { epoch, slot } => Fields { kind: Kind::Freeze, epoch, slot, ..none },
            Order::Drop { epoch, slot, freeze } => {
                Fields { kind: Kind::Drop, epoch, slot, name: freeze, ..none }
            }
            Order::MembersSettled { epoch } => Fields { kind: Kind::MembersSettled, epoch, ..none },
            Order::FoundMaster { map } => Fields { kind: Kind::FoundMaster, data: map, ..none },
            Order::Govern { command } => Fields { kind: Kind::Govern, data: command, ..none },
            Order::SetDate { ahead } => {
                Fields { kind: Kind::SetDate, next: ahead.cast_unsigned(), ..none }
            }
            Order::AddLane { lane } => Fields { kind: Kind::AddLane, group: lane, ..none },
            Order::Raise { epoch, version } => {
                Fields { kind: Kind::Raise, epoch, version: version.0, ..none }
            }
        }
    }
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
            Message::LinkBroken { node } => {
                Fields { kind: Kind::LinkBroken, name: Index(node.0), ..none }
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
            Message::DoneByHand { command } => {
                Fields { kind: Kind::DoneByHand, data: command, ..none }
            }
        }
    }
}

impl Fields<'_> {
    fn encode(&self, kind: FrameKind, out: &mut Vec<u8>) {
        let mut encoder = FrameEncoder::default();
        let run = |run: &SlotRun| schema::Run::new(run.first, run.last, run.group.0);
        let gained: Vec<_> = self.gained.iter().map(run).collect();
        let lost: Vec<_> = self.lost.iter().map(run).collect();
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
        };
        let root = schema::Step::create(body, &args);
        encoder.finish(kind, root, out);
    }
}

/// Reads an order; nothing if it is of a kind that is not known here.
///
/// # Errors
/// If the frame is no order, breaks the schema, or names what is no slot, or more runs than there are slots.
pub fn parse_order<'a>(frame: &Frame<'a>) -> Result<Option<Order<'a>>, WireError> {
    use schema::Kind;
    let step = verified_root::<schema::Step<'_>>(frame.body_of(FrameKind::Order)?)?;
    let (epoch, name, slot) = (step.epoch(), Index(step.name()), slot_of(&step)?);
    let data = step.data().map_or(&[][..], |data| data.bytes());
    Ok(Some(match step.kind() {
        Kind::BeginEpoch => Order::BeginEpoch {
            epoch,
            gained: runs_of(step.gained())?,
            lost: runs_of(step.lost())?,
        },
        Kind::Adopt => Order::Adopt {
            epoch,
            born: step.next(),
            owned: runs_of(step.gained())?,
            lost: runs_of(step.lost())?,
        },
        Kind::Expect => Order::Expect { slots: runs_of(step.gained())? },
        Kind::Thaw => Order::Thaw { slot, freeze: name },
        Kind::Piece => Order::Piece { epoch, bytes: data },
        Kind::Serve => Order::Serve { epoch, slot, arrival: name },
        Kind::RestartArrival => Order::RestartArrival { epoch, slot, arrival: name },
        Kind::Freeze => Order::Freeze { epoch, slot },
        Kind::Drop => Order::Drop { epoch, slot, freeze: name },
        Kind::MembersSettled => Order::MembersSettled { epoch },
        Kind::Govern => Order::Govern { command: data },
        Kind::FoundMaster => Order::FoundMaster { map: data },
        Kind::SetDate => Order::SetDate { ahead: step.next().cast_signed() },
        Kind::AddLane => Order::AddLane { lane: GroupId(step.group()) },
        Kind::Raise => Order::Raise { epoch, version: ClusterVersion(step.version()) },
        _ => return Ok(None),
    }))
}

/// Reads a message; nothing if it is of a kind that is not known here.
///
/// # Errors
/// As for [`parse_order`].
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
        Kind::LinkBroken => Message::LinkBroken { node: NodeId(name.0) },
        Kind::DiskHasRoom => Message::DiskHasRoom { node: NodeId(name.0) },
        Kind::DiskFull => Message::DiskFull { node: NodeId(name.0) },
        Kind::DoneByHand => Message::DoneByHand { command: data },
        _ => return Ok(None),
    }))
}

fn slot_of(step: &schema::Step<'_>) -> Result<Slot, WireError> {
    let number = step.slot();
    Slot::new(number).ok_or(WireError::SlotRange { first: number, last: number })
}

fn runs_of(runs: Option<flatbuffers::Vector<'_, schema::Run>>) -> Result<Vec<SlotRun>, WireError> {
    let Some(runs) = runs else { return Ok(Vec::new()) };
    let (count, max) = (runs.len(), usize::from(SLOT_COUNT));
    if count > max {
        return Err(WireError::TooMany { what: "runs of slots", count, max });
    }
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
    use sunstar_base::AlignedBuf;

    use super::*;

    fn run(first: u16, last: u16, group: u32) -> SlotRun {
        SlotRun { first, last, group: GroupId(group) }
    }

    #[test]
    fn what_is_written_is_read() {
        let (slot, name) = (Slot::new(7).expect("a slot"), Index(11));
        let (gained, lost) = (vec![run(0, 3, 2), run(9, 9, 3)], vec![run(4, 8, 1)]);
        let orders = [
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
            Order::FoundMaster { map: b"map" },
            Order::AddLane { lane: GroupId(5).with_lane(1) },
            Order::Raise { epoch: 3, version: ClusterVersion::SECOND },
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
        let messages = [
            Message::TransitionWanted { group, epoch: 3 },
            Message::Transition { epoch: 3, gained, lost: lost.clone() },
            Message::Pull { epoch: 3, group, slot, arrival: name, next: 2, room: 5 },
            Message::RoomWanted { epoch: 3, slot, arrival: name, bytes: 5 },
            Message::DiskFull { node: NodeId(6) },
            Message::DiskHasRoom { node: NodeId(6) },
            Message::LinkBroken { node: NodeId(6) },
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
