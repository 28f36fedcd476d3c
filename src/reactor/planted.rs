//! Bugs planted in the reactor, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// Messages that wait for a batch to be durable leave as soon as it is issued.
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
    /// A follower ignores that its leader remembers more acknowledgements than its disk has.
    RollbackUnnoticed,
    /// A waiting client is given the answer to another leader's entry in the place of its own.
    SettledByIndex,
    /// A deposed leader tells clients that the entries which it proposed will not be applied.
    StepDownSettles,
    /// A replica answers reads from what it has applied, without a read index.
    ReadsUnasked,
    /// A core goes by a shard map before it is durable.
    MapUnkept,
    /// A change of users is answered before a majority of every group has stored it.
    UsersAnsweredEarly,
    /// A node that reaches no majority trusts its table of users.
    UsersTrustedAlone,
    /// A node is not ready while a group without slots lacks a leader.
    IdleGroupBlocksReadiness,
    /// A new leader goes on from what its own wall clock shows.
    StampsWallClock,
    /// After an outage of all members log time is what the wall clocks show.
    OutageSetsClock,
    /// A group takes the next epoch before it has done all of the last one.
    EpochBeginsTooSoon,
    /// A slot's old owner drops it before the new one serves it.
    DropsBeforeTaken,
    /// The changes to a slot during its export are not sent.
    SkipsLastRound,
    /// Messages between two leaders go by the direct link, or not at all.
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
    /// A lane's log drops entries that the state has applied, even if no snapshot covers them.
    LaneForgetsTooSoon,
    /// A replica applies entries without commands at its own wall clock, not at the leader's
    /// timestamp.
    OwnTime,
    /// A key is gone when the replica's clock says so, not the log.
    ExpiresByOwnClock,
    /// Each entry removes only some hundred due keys, and no extra entry is proposed for the rest.
    DueKeysPileUp,
    /// Reads that have waited for a beat get no round until something else wakes their group.
    BeatForgetsReads,
}
