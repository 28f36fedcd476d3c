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
    /// A replica whose snapshot file is missing starts with what its log still holds.
    MissingSnapshotIgnored,
    /// Responses count even if a member sends them from a data directory (incarnation) that has been replaced.
    AnyIncarnationCounts,
    /// A replica with a blank disk wrongly assumes that it never voted.
    BlankDiskVotes,
    /// A follower ignores the leader's evidence that its disk has lost entries that it once acknowledged.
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
    /// A node cut off from the majority keeps using its ACL users, although they may be outdated.
    UsersTrustedAlone,
    /// A node reports that it is not ready while a group without slots lacks a leader.
    IdleGroupBlocksReadiness,
    /// A new leader timestamps entries from its own wall clock, instead of continuing the group's clock.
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
    /// A new owner that is out of memory stops fetching a slot, even if the old owner has already stopped serving it.
    FrozenAwaitsMemory,
    /// A destination group with full disks still requests migrating slots, so their source stops serving them.
    FreezesForFullDisk,
    /// A slot's new owner, when out of memory or disk, rejects writes that it should redirect to the old owner.
    FullOwnerHidesSlots,
    /// A lagging group asks for each missed shard map in turn instead of the newest, although old maps are discarded.
    EpochsOneByOne,
    /// A slot is requested only from its previous owner in the map; other holders do not offer it.
    NothingOffered,
    /// A slot stays frozen although the destination group has refused it.
    NeverThaws,
    /// A group that received a slot, and then migrated it to another group, claims that it never received the slot.
    PassedOnIsRefused,
    /// A group refuses a migrating slot, is later assigned it again, and then imports the outdated first copy.
    RefusedIsTaken,
    /// After a forced recovery from a lost quorum, groups serve the slots that their surviving replicas last knew of.
    RecoveryKeepsOwners,
    /// Bug: a diverged replica that has the newest log neither becomes leader nor lets another replica be elected.
    QuarantinedWithholdsLog,
    /// A node promises the same memory to each of its groups.
    RoomPromisedTwice,
    /// Copy-on-write images are never dropped, however much memory they retain.
    ImagesOutgrowRoom,
    /// With full memory, a delete is refused with the writes that share its frame.
    FullMemoryRefusesFrames,
    /// A multi-leader group's Raft log discards entries once they are applied, before a snapshot includes them.
    LaneForgetsTooSoon,
    /// A replica applies entries without commands at its own wall clock, not at the leader's
    /// timestamp.
    OwnTime,
    /// Keys expire by the replica's local clock instead of by log time.
    ExpiresByOwnClock,
    /// Each log entry removes only a few hundred expired keys, and no extra entry is proposed to remove the rest.
    DueKeysPileUp,
    /// Reads that were held back for batching do not request a read index until another event wakes their group.
    BeatForgetsReads,
}
