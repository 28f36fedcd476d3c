//! One command as its client saw it.

use sunstar_base::{GroupId, Index, Sequence, SessionId, Time};

/// One command as its client observed it: the operation, its times and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The ID of the issuing client, unique within a history.
    pub client: u64,
    /// The command's session, or zero if none is known, as for an unlogged read or an unsent command.
    pub session: SessionId,
    /// The command's sequence number in `session`; zero if there is no session.
    pub sequence: Sequence,
    /// The command's key.
    pub key: Vec<u8>,
    /// The requested operation.
    pub operation: Operation,
    /// When the command was submitted to the client. It cannot have executed earlier.
    pub invoked: Time,
    /// When the client reported the outcome. An applied command executed no later. For an unknown outcome, this is only
    /// when the client gave up.
    pub completed: Time,
    /// The outcome that the client reported.
    pub outcome: Outcome,
}

/// An operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Reads the value.
    Get,
    /// Sets the value.
    Put {
        /// The new value.
        value: Vec<u8>,
    },
    /// Appends to the value.
    Append {
        /// The bytes to append.
        value: Vec<u8>,
    },
    /// Removes the key.
    Delete,
    /// Sets the value if the key has the expected value.
    CompareAndSet {
        /// The value that the key must have; `None` means that it must be absent.
        expected: Option<Vec<u8>>,
        /// The new value.
        value: Vec<u8>,
    },
    /// Adds to a decimal number.
    Increment {
        /// The amount to add.
        delta: i64,
    },
    /// A read-only condition: the other commands of its atomic batch run only if the key has the expected value.
    Compare {
        /// The value that the key must have; `None` means that it must be absent.
        expected: Option<Vec<u8>>,
    },
}

/// The outcome of a command, as its client reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command executed exactly once, with this answer.
    Applied(Answer),
    /// The command did not execute and never will.
    Rejected {
        /// A description of the rejection.
        reason: String,
    },
    /// The command executes at most once, at any time after its invocation.
    Unknown {
        /// A description of why the outcome is unknown.
        reason: String,
    },
}

/// The answer to an executed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The command's result code.
    pub status: Status,
    /// Append: the new length. Increment: the sum. Delete: 1 if the key was there. Otherwise 0.
    pub number: i64,
    /// Get: the value found; otherwise `None`.
    pub value: Option<Vec<u8>>,
    /// The command's log position, if the reply included it.
    pub place: Place,
}

/// The result code of an executed command. Only a command with `Done` can have changed its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The command succeeded.
    Done,
    /// Get, delete: the key is absent.
    NotFound,
    /// For a compare or compare-and-set: the key does not have the expected value.
    CompareFailed,
    /// Increment: the value is not a decimal 64-bit integer.
    NotANumber,
    /// Increment: the sum leaves the 64-bit range.
    Overflow,
    /// The value would exceed the limit.
    ValueTooLarge,
}

/// A command's position in its group's log. Writes and reads with a session are ordered by the index and position of
/// their first execution. Other reads follow all writes up to `index`. Group 0 means that the position is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The group that executed the command.
    pub group: GroupId,
    /// The index of the command's log entry or, for a read without a session, the group's applied index.
    pub index: Index,
    /// The command's position within its log entry, from 0; zero for a read without a session.
    pub position: u32,
}

impl Place {
    /// Whether the reply included a log position.
    pub const fn is_known(self) -> bool {
        self.group.0 != 0
    }
}

/// A command in flight: a record without its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begun {
    /// The ID of the issuing client.
    pub client: u64,
    /// The command's key.
    pub key: Vec<u8>,
    /// The requested operation.
    pub operation: Operation,
    /// When the command was submitted to the client.
    pub invoked: Time,
}

impl Begun {
    /// Completes the record with an unknown outcome, because the client or the recording ended first.
    pub fn unanswered(self, completed: Time) -> Record {
        let outcome = Outcome::Unknown { reason: "outstanding when the record ended".to_owned() };
        self.ended(SessionId::default(), Sequence::default(), completed, outcome)
    }

    /// Completes the record with its outcome.
    pub fn ended(
        self,
        session: SessionId,
        sequence: Sequence,
        completed: Time,
        outcome: Outcome,
    ) -> Record {
        let Self { client, key, operation, invoked } = self;
        Record { client, session, sequence, key, operation, invoked, completed, outcome }
    }
}

impl Operation {
    /// Whether the operation is a `Get`.
    pub const fn is_read(&self) -> bool {
        matches!(self, Self::Get)
    }
}

impl Record {
    /// The answer, if there was one.
    pub const fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Applied(answer) => Some(answer),
            Outcome::Rejected { .. } | Outcome::Unknown { .. } => None,
        }
    }

    /// Whether this is a write of unknown outcome.
    pub const fn is_open(&self) -> bool {
        matches!(self.outcome, Outcome::Unknown { .. }) && !self.operation.is_read()
    }

    /// Whether this command was applied and completed before `other` started. Equal times count as concurrent.
    pub const fn precedes(&self, other: &Self) -> bool {
        matches!(self.outcome, Outcome::Applied(_)) && self.completed.0 < other.invoked.0
    }
}
