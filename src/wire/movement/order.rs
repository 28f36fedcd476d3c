//! Orders in a group's log.

use sunstar_base::{ClusterVersion, GroupId, Index, Slot};

use super::{Fields, groups_of, runs_of, slot_of};
use crate::WireError;
use crate::error::verified_root;
use crate::frame::{Frame, FrameKind, scan_trusted};
use crate::generated::movement as schema;
use crate::map::SlotRun;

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
    /// A new table of users, unless that version is taken. In the meta group only.
    SetUsers {
        /// One more than that of the table that it was made from.
        version: u64,
        /// See `schema/users.md`.
        table: &'a [u8],
    },
    /// The shard master begins. In the meta group only.
    FoundMaster {
        /// The map of the first epoch: see `schema/map.fbs`.
        map: &'a [u8],
        /// Whether later leaders are to give the new cluster a policy, and if so whether that balances.
        balances: Option<bool>,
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
    /// Keys go, unless they have changed since they were chosen.
    Evict {
        /// See `schema/values.md`.
        victims: &'a [u8],
    },
    /// Another lane takes part in what the group's state is made of. The only order of its entry.
    AddLane {
        /// Which.
        lane: GroupId,
    },
    /// The log may have lost entries before this one: `recover-quorum` wrote it.
    Recovered {
        /// The groups of which, the operator says, no replica is left.
        abandoned: Vec<GroupId>,
    },
    /// No slot changes its state until `Settle`.
    Halt {
        /// Of the census that asks for it.
        round: u64,
    },
    /// A halt ends.
    Settle(Award),
    /// A census has an outcome, and an epoch begins. In the meta group only.
    Reconcile {
        /// Which.
        epoch: u64,
        /// The newest map that any node has: see `schema/map.fbs`.
        map: &'a [u8],
        /// The groups to forget.
        abandoned: Vec<GroupId>,
        /// The slots that may lack writes.
        doubted: Vec<SlotRun>,
        /// The slots that begin empty.
        emptied: Vec<SlotRun>,
        /// The slots of transactions that may be left in part.
        torn: Vec<SlotRun>,
    },
}

/// What a census leaves to one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Award {
    /// The epoch that the group goes on from.
    pub epoch: u64,
    /// The census.
    pub round: u64,
    /// The entry that halted the group for it.
    pub halt: Index,
    /// All slots that it is to serve.
    pub slots: Vec<SlotRun>,
}

impl Award {
    pub(super) fn fields(&self, kind: schema::Kind) -> Fields<'_> {
        let Self { epoch, round: next, halt: name, slots: ref gained } = *self;
        Fields { kind, epoch, name, next, gained, ..Fields::default() }
    }

    pub(super) fn of(step: &schema::Step<'_>) -> Result<Self, WireError> {
        let (epoch, round, halt) = (step.epoch(), step.next(), Index(step.name()));
        Ok(Self { epoch, round, halt, slots: runs_of(step.gained())? })
    }
}

impl Order<'_> {
    /// An eviction without victims. From cluster version 6 on, its entry removes no keys that are due either.
    pub const PASS_TIME: Order<'static> = Order::Evict { victims: &[] };

    /// Whether an entry with this payload is [`Self::PASS_TIME`].
    pub fn only_passes_time(payload: &[u8]) -> bool {
        matches!(Self::short(payload), Some(Order::Evict { victims: [] }))
    }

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
        let start = out.len();
        self.fields().encode(FrameKind::Order, out);
        let frame = &out[start..];
        if matches!(
            self,
            Order::Raise { .. } | Order::SetDate { .. } | Order::Evict { victims: [] }
        ) {
            assert!(frame.len() <= SHORT_BYTES_MAX, "`short` would overlook {self:?}");
        }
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
            Order::Recovered { abandoned: ref groups } => {
                Fields { kind: Kind::Recovered, groups, ..none }
            }
            Order::Halt { round } => Fields { kind: Kind::Halt, next: round, ..none },
            Order::Settle(ref award) => award.fields(Kind::Settle),
            Order::Reconcile {
                epoch,
                map: data,
                ref abandoned,
                ref doubted,
                ref emptied,
                ref torn,
            } => {
                let (groups, gained, lost) = (abandoned, doubted, emptied);
                Fields { kind: Kind::Reconcile, epoch, data, groups, gained, lost, torn, ..none }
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
            Order::SetUsers { version, table } => {
                Fields { kind: Kind::SetUsers, next: version, data: table, ..none }
            }
            Order::FoundMaster { map, balances } => {
                let next = balances.map_or(0, |balances| 1 + u64::from(balances));
                Fields { kind: Kind::FoundMaster, data: map, next, ..none }
            }
            Order::Govern { command } => Fields { kind: Kind::Govern, data: command, ..none },
            Order::SetDate { ahead } => {
                Fields { kind: Kind::SetDate, next: ahead.cast_unsigned(), ..none }
            }
            Order::Evict { victims } => Fields { kind: Kind::Evict, data: victims, ..none },
            Order::AddLane { lane } => Fields { kind: Kind::AddLane, group: lane, ..none },
            Order::Raise { epoch, version } => {
                Fields { kind: Kind::Raise, epoch, version: version.0, ..none }
            }
        }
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
        Kind::Recovered => Order::Recovered { abandoned: groups_of(&step)? },
        Kind::Halt => Order::Halt { round: step.next() },
        Kind::Settle => Order::Settle(Award::of(&step)?),
        Kind::Reconcile => Order::Reconcile {
            epoch,
            map: data,
            abandoned: groups_of(&step)?,
            doubted: runs_of(step.gained())?,
            emptied: runs_of(step.lost())?,
            torn: runs_of(step.torn())?,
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
        Kind::SetUsers => Order::SetUsers { version: step.next(), table: data },
        Kind::FoundMaster => {
            Order::FoundMaster { map: data, balances: step.next().checked_sub(1).map(|it| it > 0) }
        }
        Kind::SetDate => Order::SetDate { ahead: step.next().cast_signed() },
        Kind::Evict => Order::Evict { victims: data },
        Kind::AddLane => Order::AddLane { lane: GroupId(step.group()) },
        Kind::Raise => Order::Raise { epoch, version: ClusterVersion(step.version()) },
        _ => return Ok(None),
    }))
}
