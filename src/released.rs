//! Re-exports items that have moved out of `sunstar::base` under their old names, for compatibility. Add nothing here.

pub use sunstar_txn::traces;

pub mod cross {
    pub use sunstar_txn::encoding::{
        bytes_of, slots_of, take, take_argument, take_slot, take_word,
    };
    pub use sunstar_txn::{
        Answer, CLAIMED_MAX, CROSS, EACH, NO_FENCE, RUNS, STRAYED, Step, Transaction, Unfinished,
        WITHIN,
    };
}

pub mod held_runs {
    pub use sunstar_txn::SlotRanges as Runs;
}

pub mod stake {
    pub use sunstar_base::locked_key::{LockedKey as Stake, bytes_of, locked_keys_of as stakes_of};
}

macro_rules! released_bugs {
    ($($name:ident)+) => {
        /// The deliberate bugs for testing that release 9cf6eb69 had.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mistake {
            $($name,)+
        }

        impl Mistake {
            /// Every planted bug in this enum.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

released_bugs! {
    AcksOutOfOrder DurableUptoOfIssued NoClosingBatch SaltReused RunReused RecycledTooSoon
    GivenUpTooSoon TrimsTooFar PreambleWithoutVotes PreambleWithoutResets PreambleWithoutDoubts
    HeaderUnchecked PayloadUnchecked SaltUnchecked ChainUnchecked DamageCutOff HolesIgnored
    ResetForgotten CopiesForgotten CopyReplaces FooterUnchecked ReleasedWhenIssued
    SnapshotDoneTooSoon ReadBeforeApplied WritesWhenFull ReserveUsedUp StatesNotCompared
    QuarantinedServes LostSnapshotIgnored AnyIncarnationCounts BlankDiskVotes LeavesWithoutDoubt
    SettledByIndex StepDownSettles ReadsUnasked MapUnkept UsersAnsweredEarly UsersTrustedAlone
    StampsWallClock OutageSetsClock EpochBeginsTooSoon DropsBeforeTaken SkipsLastRound
    NothingPassedOn LanesStayApart FrozenAwaitsMemory FreezesForFullDisk FullOwnerHidesSlots
    EpochsOneByOne NothingOffered NeverThaws PassedOnIsRefused RefusedIsTaken RecoveryKeepsOwners
    QuarantinedWithholdsLog RoomPromisedTwice ImagesOutgrowRoom FullMemoryRefusesFrames
    FrontierFromUncommitted FrontierFromPromise AnsweredWhenCommitted TieBrokenByArrival OncePerLane
    CutOfSeveralMoments ReadOfOneLane LaneNotAwaited LaneForgetsTooSoon RetryExecuted
    SnapshotWithoutResults OwnTime RepeatedElsewhere ForgottenExecuted HalfBatch FinalBeforeFrozen
    FrozenRead RestartKeepsContent ExpiresByOwnClock DueKeysPileUp ReadsWhatIsDue SlotSetsClock
    OnceLeftBehind WatchIgnored MarkOutlivesKey VersionsOfOneLog RoundMissesElements
    NewestWaiterFirst WaiterServedTwice EditKeepsVersion ScriptSeededLocally LimitLeavesTrace
    AllowanceIgnored LongCallHoldsCore PieceDropped DoubtForgotten RefusalEndsDoubt ExpiryEndsDoubt
    RetriedAsNew ReplyToAnyFrame AwaitedForgotten ExecutedSentAgain UncertainInvitesRetry
    ReadOvertakesWrite ChangesStayOnCore PoppedForNobody HalfCloseDropsCommands FenceIgnored
    HeldRunsLater DoubtDropsHolds DecisionForgottenEarly ReadsNotCompared ClaimsIgnored
    LapsedClaimEntered AgesIgnored RunNeedsRoom RunDrawsAnew HeldKeysExpire HeldSlotRead
    HeldSlotWritten HeldNeighbourUsed PipelinePassesHold AskingRenewsHold StampMissesRemovals
    KeyspaceIgnoresHolds RunOverHeldSlots HeldRunFrozen BackupIgnoresDecisions MergedRepliesSwapped
}

/// Always returns false, because planted bugs are no part of the product.
pub const fn makes(_: Mistake) -> bool {
    false
}
