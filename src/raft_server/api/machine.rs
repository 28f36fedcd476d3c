//! The state machine trait that users implement.

use sunstar_base::WallTime;

use super::members::Members;

/// An error returned by a user's state machine.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The state that a group replicates.
///
/// Every member applies the same commands in the same order, so [`apply`](Self::apply) must be deterministic: no clock,
/// no random numbers, no files, and no result that depends on the order of a `HashMap`.
///
/// The methods run on the host's thread, where the other groups of that host wait for them.
pub trait StateMachine: 'static {
    /// What a command returns to the caller that submitted it.
    type Output: 'static;

    /// Executes a command.
    ///
    /// Answer a command that you cannot parse with an error in the output. A panic ends the host on every member, and
    /// again at each restart, because the command is in the log.
    fn apply(&mut self, command: &[u8], position: Position) -> Self::Output;

    /// Returns the present state as a sequence of records, each of any size.
    ///
    /// The server takes a few records at a time and applies further commands in between, so the iterator must own what
    /// it needs. Clone a small state. For a large one, share its parts by `Rc`, or use a persistent collection.
    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static;

    /// Adds one record of a snapshot. The server passes all of them, in order, to a new and empty machine, which
    /// replaces the old one only once it is complete.
    ///
    /// So a member needs memory for two states, and for a log that grows to the size of a snapshot, or further while
    /// a follower fetches one.
    ///
    /// # Errors
    /// If the record cannot be understood. The server then stops with [`Reason::Restore`](crate::Reason::Restore).
    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError>;

    /// Can veto a change of the members, also the admission of a joiner. The leader asks before it logs the change, and
    /// after it has applied all earlier ones. Only the leader asks, so the answer need not be deterministic.
    ///
    /// A vetoed joiner keeps asking. Its calls fail with that reason after `request_timeout`, and `ready` goes on waiting.
    ///
    /// # Errors
    /// Why the change must not happen. Its caller gets [`Reason::Vetoed`](crate::Reason::Vetoed).
    fn check_members(&self, _change: &MemberChange) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called for each membership change, at the same position among the commands on every member. It may change the
    /// state, under the rules of [`apply`](Self::apply). The Raft configuration changes afterwards.
    fn members_changed(&mut self, _change: &MemberChange) {}

    /// The number of rows in the session table. Only `Sessions` implements it.
    #[doc(hidden)]
    fn session_table_rows(&self) -> u64 {
        0
    }
}

/// A state that a server can replicate: any [`StateMachine`], or a disk machine in [`OnDisk`](crate::OnDisk).
/// You do not implement it.
#[expect(private_bounds, reason = "the server knows how to run only these two kinds")]
pub trait Replicated: Sealed + 'static {
    /// What a command returns.
    type Output: 'static;
}

pub(super) trait Sealed {}

impl<M: StateMachine> Sealed for M {}

impl<M: StateMachine> Replicated for M {
    type Output = M::Output;
}

/// One change of a group's members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberChange {
    /// The members before the change.
    pub old: Members,
    /// The members after the change.
    pub new: Members,
    /// The membership version. Increases with each change, possibly with gaps, and across an export and import.
    pub version: u64,
}

/// A command's position in its group's history. It is the same on every member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The number of the command: 1 for the group's first, without gaps.
    pub index: u64,
    /// The group's time when the command was logged. It follows the median of the voters' wall clocks, and never goes
    /// back or stops, so a machine can use it as its clock.
    ///
    /// It counts microseconds since 1970. If most wall clocks were once far ahead, it stays ahead, and runs up to
    /// 0.5 % slow.
    pub time: WallTime,
}
