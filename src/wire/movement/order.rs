//! Internal commands (*orders*) in a group's log.

use sunstar_base::{ClusterVersion, GroupId, Index, Slot};

use super::{AllFields, parse_groups, parse_ranges, parse_slot};
use crate::WireError;
use crate::error::verify_flatbuffer;
use crate::frame::{Frame, FrameKind, scan_trusted};
use crate::generated::movement as schema;
use crate::map::SlotRun;

/// The maximum bytes of a log entry that only raises the cluster version, sets the wall time offset or advances time.
const SMALL_ENTRY_BYTES_MAX: usize = 128;

/// An internal command in a group's log, which a server rather than a client has proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order<'a> {
    /// Advances the group to the next shard map epoch.
    BeginEpoch {
        /// The new shard map epoch.
        epoch: u64,
        /// The slots that the group gains, with their source groups.
        gained_slots: Vec<SlotRun>,
        /// The slots that the group loses, with their destination groups.
        lost_slots: Vec<SlotRun>,
    },
    /// Moves the group directly to a later epoch, regardless of skipped epochs and unfinished migrations.
    Adopt {
        /// The new shard map epoch.
        epoch: u64,
        /// The shard map epoch in which the group was created.
        group_creation_epoch: u64,
        /// All slots that the group will own, each with the group that probably has it now (0 if that is unknown).
        owned_slots: Vec<SlotRun>,
        /// The other slots that the group holds or awaits, with their new owners.
        lost_slots: Vec<SlotRun>,
    },
    /// Corrects the source groups of slots that this group awaits.
    Expect {
        /// The slots, with their actual source groups.
        slots: Vec<SlotRun>,
    },
    /// Serves a frozen slot again, because the destination group has permanently refused it.
    Thaw {
        /// The migrating slot.
        slot: Slot,
        /// The index of the log entry that froze the slot (stopped serving it) for this migration.
        freeze_index: Index,
    },
    /// Stores a piece of an incoming slot.
    Piece {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The encoded piece (`schema/slot.md`).
        bytes: &'a [u8],
    },
    /// Starts serving a slot that has been fully received.
    Serve {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
    },
    /// Discards the received part of a slot, and restarts its transfer.
    RestartArrival {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The log index that identifies this transfer of the slot.
        transfer: Index,
    },
    /// Stops serving an outgoing slot.
    Freeze {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
    },
    /// Deletes a slot that its destination group now serves.
    Drop {
        /// The shard map epoch of the migration.
        epoch: u64,
        /// The migrating slot.
        slot: Slot,
        /// The index of the log entry that froze the slot (stopped serving it) for this migration.
        freeze_index: Index,
    },
    /// Records that the group's membership matches the shard map of this epoch.
    MembersSettled {
        /// The shard map epoch whose membership change the group has completed.
        epoch: u64,
    },
    /// A command for the shard master. It appears only in the log of group 0, which stores the shard map.
    Govern {
        /// The encoded command (`schema/map.fbs`); empty for a mere query.
        command: &'a [u8],
    },
    /// Installs a new table of ACL users, unless its version exists already. In the meta group only.
    SetUsers {
        /// The new version: one more than that of the table that was edited.
        version: u64,
        /// The encoded table (`schema/users.md`).
        table: &'a [u8],
    },
    /// Initializes the shard master. In the meta group only.
    FoundMaster {
        /// The map of the first epoch: see `schema/map.fbs`.
        map: &'a [u8],
        /// Whether the new cluster's placement policy, which later leaders set, rebalances; `None` to set no policy.
        auto_rebalance: Option<bool>,
    },
    /// Upgrades the group to cluster version `version`, from the next log entry on. Ignored if the shard map is
    /// no longer at `epoch`. It is the only command in its entry.
    Raise {
        /// The current shard map epoch if this entry is in the shard master's log; 0 in any other group's log.
        epoch: u64,
        /// The new cluster version.
        version: ClusterVersion,
    },
    /// Sets the offset from the group's log time to wall time.
    SetDate {
        /// The microseconds by which wall time is ahead of the log entries' timestamps; may be negative.
        offset_micros: i64,
    },
    /// Evicts keys, unless they have changed since they were chosen.
    Evict {
        /// The encoded keys to evict (`schema/values.md`).
        victims: &'a [u8],
    },
    /// Removes old revisions from the histories of feeds (`schema/feeds.md`).
    Trim {
        /// The bytes of memory to free.
        bytes: u64,
    },
    /// Adds a lane (a further Raft log) from which the group's state is built. It is the only command in its entry.
    AddLane {
        /// The lane (additional Raft log) to add.
        lane: GroupId,
    },
    /// A marker written by `recover-quorum`: the log may have lost entries before this one.
    Recovered {
        /// The groups that the operator has declared to have no replica left.
        lost_groups: Vec<GroupId>,
    },
    /// Stops the group's slot migrations after a lost quorum, until a `Settle` entry says which slots it owns.
    Halt {
        /// The number of the recovery attempt, after a lost quorum, for which slot migrations are paused.
        round: u64,
    },
    /// Assigns the group its slots after disaster recovery, and resumes the migrations that `Halt` stopped.
    Settle(SlotAssignment),
    /// Records the result of a disaster recovery, and starts a new epoch. In the meta group only.
    Reconcile {
        /// The shard map epoch that begins after the disaster recovery.
        epoch: u64,
        /// The newest shard map that any node has: see `schema/map.fbs`.
        map: &'a [u8],
        /// The lost groups, which are removed from the map.
        lost_groups: Vec<GroupId>,
        /// The slots that may have lost writes.
        suspect_slots: Vec<SlotRun>,
        /// The slots that restart without data after the disaster recovery.
        emptied_slots: Vec<SlotRun>,
        /// The slots of transactions that may be only partly applied.
        torn_slots: Vec<SlotRun>,
    },
}

/// The slots that a disaster recovery assigns to one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotAssignment {
    /// The shard map epoch from which the group resumes after disaster recovery.
    pub epoch: u64,
    /// The round of disaster recovery that made this assignment.
    pub round: u64,
    /// The index of the log entry that halted the group's slot migrations for this round of disaster recovery.
    pub migration_halt_log_index: Index,
    /// All slots that the group must serve.
    pub slots: Vec<SlotRun>,
}

impl SlotAssignment {
    pub(super) fn to_wire_fields(&self, kind: schema::Kind) -> AllFields<'_> {
        let Self { epoch, round: next, migration_halt_log_index: name, slots: ref gained } = *self;
        AllFields { kind, epoch, name, next, gained, ..AllFields::default() }
    }

    pub(super) fn decode(step: &schema::Step<'_>) -> Result<Self, WireError> {
        let (epoch, round, migration_halt_log_index) =
            (step.epoch(), step.next(), Index(step.name()));
        Ok(Self { epoch, round, migration_halt_log_index, slots: parse_ranges(step.gained())? })
    }
}

impl Order<'_> {
    /// A no-op (an eviction of no keys) whose log entry only advances the group's clock by its timestamp. Since cluster
    /// version 6, that entry removes no expired keys either.
    pub const ADVANCE_TIME: Order<'static> = Order::Evict { victims: &[] };

    /// Whether an entry with this payload is [`Self::ADVANCE_TIME`].
    pub fn is_advance_time_entry(payload: &[u8]) -> bool {
        matches!(Self::parse_small_entry(payload), Some(Order::Evict { victims: [] }))
    }

    /// Returns the cluster version to which an entry with this payload raises its group, if any. Cheap for most entries.
    pub fn new_cluster_version(payload: &[u8]) -> Option<ClusterVersion> {
        let Order::Raise { version, .. } = Self::parse_small_entry(payload)? else { return None };
        Some(version)
    }

    /// If `payload` is a `SetDate` command, returns its offset in µs, which converts log timestamps to wall-clock time.
    pub fn wall_time_offset(payload: &[u8]) -> Option<i64> {
        let order = Self::parse_small_entry(payload)?;
        if let Order::SetDate { offset_micros } = order { Some(offset_micros) } else { None }
    }

    fn parse_small_entry(payload: &[u8]) -> Option<Order<'_>> {
        let frame = (payload.len() <= SMALL_ENTRY_BYTES_MAX).then(|| scan_trusted(payload))??;
        (frame.kind == FrameKind::Order).then(|| parse_order(&frame).ok()?)?
    }

    /// Returns the command's frame.
    pub fn to_frame(&self) -> Vec<u8> {
        let mut frame = Vec::new();
        self.encode(&mut frame);
        frame
    }

    /// Appends the command's frame to `out`, which holds whole frames only.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        self.to_wire_fields().encode(FrameKind::Order, out);
        let is_small = out.len() - start <= SMALL_ENTRY_BYTES_MAX;
        if let Order::Raise { .. } | Order::SetDate { .. } | Order::Evict { victims: [] } = self {
            assert!(is_small, "`parse_small_entry` would overlook {self:?}");
        }
    }

    fn to_wire_fields(&self) -> AllFields<'_> {
        use schema::Kind;
        let none = AllFields::default();
        match *self {
            Order::BeginEpoch { epoch, gained_slots: ref gained, lost_slots: ref lost } => {
                AllFields { kind: Kind::BeginEpoch, epoch, gained, lost, ..none }
            }
            Order::Adopt { epoch, group_creation_epoch, ref owned_slots, lost_slots: ref lost } => {
                let (next, gained) = (group_creation_epoch, owned_slots);
                AllFields { kind: Kind::Adopt, epoch, next, gained, lost, ..none }
            }
            Order::Recovered { lost_groups: ref groups } => {
                AllFields { kind: Kind::Recovered, groups, ..none }
            }
            Order::Halt { round } => AllFields { kind: Kind::Halt, next: round, ..none },
            Order::Settle(ref assignment) => assignment.to_wire_fields(Kind::Settle),
            Order::Reconcile {
                epoch,
                map: data,
                lost_groups: ref groups,
                suspect_slots: ref gained,
                emptied_slots: ref lost,
                torn_slots: ref torn,
            } => {
                AllFields { kind: Kind::Reconcile, epoch, data, groups, gained, lost, torn, ..none }
            }
            Order::Expect { ref slots } => AllFields { kind: Kind::Expect, gained: slots, ..none },
            Order::Thaw { slot, freeze_index } => {
                AllFields { kind: Kind::Thaw, slot, name: freeze_index, ..none }
            }
            Order::Piece { epoch, bytes } => {
                AllFields { kind: Kind::Piece, epoch, data: bytes, ..none }
            }
            Order::Serve { epoch, slot, transfer } => {
                AllFields { kind: Kind::Serve, epoch, slot, name: transfer, ..none }
            }
            Order::RestartArrival { epoch, slot, transfer: transfer_id } => {
                AllFields { kind: Kind::RestartArrival, epoch, slot, name: transfer_id, ..none }
            }
            Order::Freeze { epoch, slot } => AllFields { kind: Kind::Freeze, epoch, slot, ..none },
            Order::Drop { epoch, slot, freeze_index } => {
                AllFields { kind: Kind::Drop, epoch, slot, name: freeze_index, ..none }
            }
            Order::MembersSettled { epoch } => {
                AllFields { kind: Kind::MembersSettled, epoch, ..none }
            }
            Order::SetUsers { version, table } => {
                AllFields { kind: Kind::SetUsers, next: version, data: table, ..none }
            }
            Order::FoundMaster { map, auto_rebalance } => {
                let next = auto_rebalance.map_or(0, |auto_rebalance| 1 + u64::from(auto_rebalance));
                AllFields { kind: Kind::FoundMaster, data: map, next, ..none }
            }
            Order::Govern { command } => AllFields { kind: Kind::Govern, data: command, ..none },
            Order::SetDate { offset_micros } => {
                AllFields { kind: Kind::SetDate, next: offset_micros.cast_unsigned(), ..none }
            }
            Order::Evict { victims } => AllFields { kind: Kind::Evict, data: victims, ..none },
            Order::Trim { bytes } => AllFields { kind: Kind::Trim, next: bytes, ..none },
            Order::AddLane { lane } => AllFields { kind: Kind::AddLane, group: lane, ..none },
            Order::Raise { epoch, version } => {
                AllFields { kind: Kind::Raise, epoch, version: version.0, ..none }
            }
        }
    }
}

/// Parses an `Order` frame; `None` if the command's kind is unknown.
///
/// # Errors
/// If the frame is of another kind or malformed, or has an invalid slot or too many slot ranges.
pub fn parse_order<'a>(frame: &Frame<'a>) -> Result<Option<Order<'a>>, WireError> {
    use schema::Kind;
    let step =
        verify_flatbuffer::<schema::Step<'_>>(frame.body_if_kind_matches(FrameKind::Order)?)?;
    let (epoch, name, slot) = (step.epoch(), Index(step.name()), parse_slot(&step)?);
    let data = step.data().map_or(&[][..], |data| data.bytes());
    let next = step.next();
    let (gained, lost) = (|| parse_ranges(step.gained()), || parse_ranges(step.lost()));
    Ok(Some(match step.kind() {
        Kind::BeginEpoch => {
            Order::BeginEpoch { epoch, gained_slots: gained()?, lost_slots: lost()? }
        }
        Kind::Adopt => {
            let (owned_slots, lost_slots) = (gained()?, lost()?);
            Order::Adopt { epoch, group_creation_epoch: next, owned_slots, lost_slots }
        }
        Kind::Recovered => Order::Recovered { lost_groups: parse_groups(&step)? },
        Kind::Halt => Order::Halt { round: next },
        Kind::Settle => Order::Settle(SlotAssignment::decode(&step)?),
        Kind::Reconcile => Order::Reconcile {
            epoch,
            map: data,
            lost_groups: parse_groups(&step)?,
            suspect_slots: gained()?,
            emptied_slots: lost()?,
            torn_slots: parse_ranges(step.torn())?,
        },
        Kind::Expect => Order::Expect { slots: gained()? },
        Kind::Thaw => Order::Thaw { slot, freeze_index: name },
        Kind::Piece => Order::Piece { epoch, bytes: data },
        Kind::Serve => Order::Serve { epoch, slot, transfer: name },
        Kind::RestartArrival => Order::RestartArrival { epoch, slot, transfer: name },
        Kind::Freeze => Order::Freeze { epoch, slot },
        Kind::Drop => Order::Drop { epoch, slot, freeze_index: name },
        Kind::MembersSettled => Order::MembersSettled { epoch },
        Kind::Govern => Order::Govern { command: data },
        Kind::SetUsers => Order::SetUsers { version: next, table: data },
        Kind::FoundMaster => {
            Order::FoundMaster { map: data, auto_rebalance: next.checked_sub(1).map(|it| it > 0) }
        }
        Kind::SetDate => Order::SetDate { offset_micros: next.cast_signed() },
        Kind::Evict => Order::Evict { victims: data },
        Kind::Trim => Order::Trim { bytes: next },
        Kind::AddLane => Order::AddLane { lane: GroupId(step.group()) },
        Kind::Raise => Order::Raise { epoch, version: ClusterVersion(step.version()) },
        _ => return Ok(None),
    }))
}
