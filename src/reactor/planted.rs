//! Bugs planted in the reactor, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// What waits for a batch to be durable leaves when that is issued.
    ReleasedWhenIssued,
    /// A snapshot counts when its first piece is on the disk.
    SnapshotDoneTooSoon,
    /// A read is answered as soon as it is confirmed.
    ReadBeforeApplied,
    /// Writes are taken although the disk is full.
    WritesWhenFull,
    /// Leaders' entries use up the room that is kept for votes.
    ReserveUsedUp,
    /// Hashes of states are not compared.
    StatesNotCompared,
    /// A quarantined replica serves reads.
    QuarantinedServes,
    /// A damaged snapshot is taken for none.
    LostSnapshotIgnored,
    /// Answers of a replaced member's old disk count.
    AnyIncarnationCounts,
    /// A replica with a blank disk is sure that it never voted.
    BlankDiskVotes,
    /// A waiting client is given the answer to another leader's entry in the place of its own.
    SettledByIndex,
    /// A leader that is none any more says that what it proposed will not happen.
    StepDownSettles,
    /// A replica reads what it has applied and asks nobody.
    ReadsUnasked,
    /// A shard map is gone by before it is durable.
    MapUnkept,
    /// A change of users is answered before a majority of every group has stored it.
    UsersAnsweredEarly,
    /// A node that reaches no majority trusts its table of users.
    UsersTrustedAlone,
    /// A new leader goes on from what its own wall clock shows.
    StampsWallClock,
    /// After an outage of all members log time is what the wall clocks show.
    OutageSetsClock,
    /// A group takes the next epoch before it has done all of the last one.
    EpochBeginsTooSoon,
    /// A slot's old owner drops it before the new one serves it.
    DropsBeforeTaken,
    /// What changed in a slot while it was read out is not sent.
    SkipsLastRound,
    /// What two leaders say to each other goes by the link between them, or not at all.
    NothingPassedOn,
    /// Two leaders of one group keep their lanes although they do not reach each other.
    LanesStayApart,
    /// A frozen slot is fetched only while its new owner has room.
    FrozenAwaitsMemory,
    /// Slots are asked for, and so frozen, although the new owner's disks are full.
    FreezesForFullDisk,
    /// A group without room refuses writes to slots that another group still serves for it.
    FullOwnerHidesSlots,
    /// Groups ask the shard master for every epoch, although it forgets them.
    EpochsOneByOne,
    /// A slot is asked only of the owner that the map named before.
    NothingOffered,
    /// A slot stays frozen although its taker has refused it.
    NeverThaws,
    /// A taker that has passed a slot on says that it never had it.
    PassedOnIsRefused,
    /// A taker that awaits a slot again accepts a freeze that it has refused.
    RefusedIsTaken,
    /// After a lost majority, groups serve whatever slots their survivors remember.
    RecoveryKeepsOwners,
    /// A quarantined replica with the newest log neither leads nor lets another.
    QuarantinedWithholdsLog,
    /// A node promises the same memory to each of its groups.
    RoomPromisedTwice,
    /// Images are kept however much of the state has been overwritten since.
    ImagesOutgrowRoom,
    /// With full memory, a delete is refused with the writes that share its frame.
    FullMemoryRefusesFrames,
    /// A lane's log lets go of what the state has, durably or not.
    LaneForgetsTooSoon,
    /// Time is the replica's, not the leader's.
    OwnTime,
    /// A key is gone when the replica's clock says so, not the log.
    ExpiresByOwnClock,
    /// Keys that are due go some hundreds an entry, and no entry is made sooner for them.
    DueKeysPileUp,
}
