//! Bugs planted in the reactor, for the tests to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// Messages that must wait for a log write to be durable are sent as soon as the write is issued.
    ReleasedWhenIssued,
    /// A snapshot counts as complete when its first chunk is on disk.
    SnapshotDoneTooSoon,
    /// A read is answered as soon as its read index is confirmed, before that index is applied.
    ReadBeforeApplied,
    /// Writes are accepted although the disk is full.
    WritesWhenFull,
    /// Entries from leaders use up the log space that is reserved for votes.
    ReserveUsedUp,
    /// Replicas do not compare the hashes of their state machines.
    StatesNotCompared,
    /// A quarantined replica serves reads.
    QuarantinedServes,
    /// A damaged snapshot is treated as if no snapshot existed.
    LostSnapshotIgnored,
    /// Responses from an old incarnation of a replaced member are counted.
    AnyIncarnationCounts,
    /// A replica with a blank disk wrongly assumes that it never voted.
    BlankDiskVotes,
    /// A follower ignores that its leader remembers more acknowledgements than its disk has.
    RollbackUnnoticed,
    /// A client whose entry was overwritten by another leader's gets the result of that other entry.
    SettledByIndex,
    /// A deposed leader tells clients that the entries which it proposed will not be applied.
    StepDownSettles,
    /// A replica answers reads from what it has applied, without a read index.
    ReadsUnasked,
    /// A core adopts a shard map before it is durable.
    MapUnkept,
    /// A change of users is answered before a majority of every group has stored it.
    UsersAnsweredEarly,
    /// A node that reaches no majority trusts its user table.
    UsersTrustedAlone,
    /// A node reports that it is not ready while a group without slots lacks a leader.
    IdleGroupBlocksReadiness,
    /// A new leader takes log time from its own wall clock.
    StampsWallClock,
    /// After all members were down, the clock for entry timestamps is simply set to the wall clock.
    OutageSetsClock,
    /// A group begins the next epoch before it has finished the slot moves of the previous one.
    EpochBeginsTooSoon,
    /// A slot's old owner drops it before the new one serves it.
    DropsBeforeTaken,
    /// The changes to a slot during its export are not sent.
    SkipsLastRound,
    /// Messages between two leaders are never relayed when their direct link is broken.
    NothingPassedOn,
    /// Two leaders of a multi-leader group both keep leading their logs, although they cannot reach each other.
    LanesStayApart,
    /// A frozen slot is fetched only while its new owner has free memory.
    FrozenAwaitsMemory,
    /// Slots are asked for, and so frozen, although the new owner's disks are full.
    FreezesForFullDisk,
    /// A group that is out of memory or disk rejects writes to slots that it has not imported yet, without a redirect.
    FullOwnerHidesSlots,
    /// Groups request every shard map epoch in turn, although the shard master discards old ones.
    EpochsOneByOne,
    /// A slot is requested only from its previous owner in the map; other holders do not offer it.
    NothingOffered,
    /// A slot stays frozen although the destination group has refused it.
    NeverThaws,
    /// A destination group that has since moved a slot on claims that it never received the slot.
    PassedOnIsRefused,
    /// A group that is assigned a slot again imports a stale frozen copy of it, which it had refused earlier.
    RefusedIsTaken,
    /// After a forced recovery from a lost quorum, groups serve the slots that their surviving replicas last knew of.
    RecoveryKeepsOwners,
    /// A quarantined replica with the newest log neither becomes leader nor lets another replica be elected.
    QuarantinedWithholdsLog,
    /// A node promises the same memory to each of its groups.
    RoomPromisedTwice,
    /// Copy-on-write images are never dropped, however much memory they retain.
    ImagesOutgrowRoom,
    /// With full memory, a delete is refused with the writes that share its frame.
    FullMemoryRefusesFrames,
    /// A lane's log drops entries that the state has applied, even if no snapshot covers them.
    LaneForgetsTooSoon,
    /// A replica applies entries without commands at its own wall clock, not at the leader's
    /// timestamp.
    OwnTime,
    /// Keys expire by the replica's local clock instead of by log time.
    ExpiresByOwnClock,
    /// Each entry removes only some hundred due keys, and no extra entry is proposed for the rest.
    DueKeysPileUp,
    /// Reads delayed for the batching tick get no read-index round until another event wakes their group.
    BeatForgetsReads,
}
