//! What the user writes.

use sunstar_base::WallTime;

/// Any error of a state machine's own.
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
    /// # Errors
    /// If the record cannot be understood. The server then stops with [`Reason::Restore`](crate::Reason::Restore).
    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError>;
}

/// Where a command stands in its group's history. It is the same on every member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The number of the command: 1 for the group's first, without gaps.
    pub index: u64,
    /// The leader's wall clock when it logged the command. It never falls, so a machine can use it as its clock.
    pub time: WallTime,
}
