//! Converts commands and outcomes into history records for consistency checking.

use sunstar_base::Time;
use sunstar_history::{self as history, Operation, Status};

use super::command::Command;
use super::outcome::{Applied, Completion, Effect, Evidence, Outcome, Place, Rejection};

impl Command<'_> {
    /// Returns the history record of this command's invocation.
    ///
    /// # Panics
    /// For `Call` and `CallSlot`, which histories cannot represent.
    pub fn begun(&self, client: u64, invoked: Time) -> history::Begun {
        let (key, operation) = (self.key().to_vec(), self.history_operation());
        history::Begun { client, key, operation, invoked }
    }

    fn history_operation(&self) -> Operation {
        match *self {
            Self::Get { .. } => Operation::Get,
            Self::Put { value, .. } => Operation::Put { value: value.to_vec() },
            Self::Append { value, .. } => Operation::Append { value: value.to_vec() },
            Self::Delete { .. } => Operation::Delete,
            Self::CompareAndSet { expected, value, .. } => Operation::CompareAndSet {
                expected: expected.map(<[u8]>::to_vec),
                value: value.to_vec(),
            },
            Self::Increment { delta, .. } => Operation::Increment { delta },
            Self::Compare { expected, .. } => {
                Operation::Compare { expected: expected.map(<[u8]>::to_vec) }
            }
            Self::Call { .. } | Self::CallSlot { .. } => panic!("a call is recorded in no history"),
        }
    }
}

impl Completion<'_> {
    /// Returns the history record of this completed command, whose invocation is `begun`.
    ///
    /// Read `completed` from the clock after taking the completion, and `invoked` before submitting. An interval that
    /// is too short implies a false real-time order between commands.
    pub fn record(&self, begun: history::Begun, completed: Time) -> history::Record {
        let Evidence { session, sequence, place, atomic } = self.evidence;
        let outcome = match failure_reason(&self.outcome) {
            Some(reason) if atomic => history::Outcome::Rejected { reason },
            _ => to_history_outcome(&self.outcome, place, begun.operation.is_read()),
        };
        begun.ended(session, sequence, completed, outcome)
    }
}

/// Returns why a command failed, if it did. A failed comparison in an atomic batch says nothing about the stored value:
/// it may have seen an earlier write of the same batch, which was then rolled back.
fn failure_reason(outcome: &Outcome<'_>) -> Option<String> {
    match outcome {
        Outcome::Applied(Applied { effect: Effect::CompareFailed, .. }) => {
            Some("the key holds something else".to_owned())
        }
        Outcome::Rejected(reason) => Some(reason.to_string()),
        _ => None,
    }
}

/// Converts a command's outcome for the linearizability checker. A failure caused by the key's value is recorded as
/// executed, because it has a log position and tells the checker something about that value.
fn to_history_outcome(outcome: &Outcome<'_>, place: Place, is_read: bool) -> history::Outcome {
    let answer = |status, number, value| {
        let place =
            history::Place { group: place.group, index: place.index, position: place.position };
        history::Outcome::Applied(history::Answer { status, number, value, place })
    };
    match *outcome {
        Outcome::Applied(Applied { effect, number, value, .. }) => match effect {
            Effect::Done => answer(Status::Done, number, is_read.then(|| value.to_vec())),
            Effect::NotFound => answer(Status::NotFound, number, None),
            Effect::CompareFailed => answer(Status::CompareFailed, number, None),
        },
        Outcome::Rejected(Rejection::NotANumber) => answer(Status::NotANumber, 0, None),
        Outcome::Rejected(Rejection::Overflow) => answer(Status::Overflow, 0, None),
        Outcome::Rejected(Rejection::ValueTooLarge) => answer(Status::ValueTooLarge, 0, None),
        Outcome::Rejected(reason) => history::Outcome::Rejected { reason: reason.to_string() },
        Outcome::Unknown(cause) => history::Outcome::Unknown { reason: cause.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{GroupId, Index, Sequence, SessionId};

    use super::*;

    fn history_record(command: Command<'_>, outcome: Outcome<'_>) -> history::Record {
        let place = Place { group: GroupId(1), index: Index(7), position: 2 };
        let (session, sequence) = (SessionId(5), Sequence(3));
        let evidence = Evidence { session, sequence, place, atomic: false };
        let completion = Completion { ticket: 0, outcome, evidence };
        completion.record(command.begun(4, Time(10)), Time(20))
    }

    #[test]
    fn a_record_keeps_session_sequence_and_log_position() {
        let place = Place { group: GroupId(1), index: Index(7), position: 2 };
        let applied = Applied { effect: Effect::Done, number: 3, value: b"", place };
        let record =
            history_record(Command::Append { key: b"k", value: b"abc" }, Outcome::Applied(applied));
        assert_eq!((record.client, record.key.as_slice()), (4, &b"k"[..]));
        assert_eq!((record.session, record.sequence), (SessionId(5), Sequence(3)));
        assert_eq!((record.invoked, record.completed), (Time(10), Time(20)));
        let answer = record.answer().expect("applied");
        assert_eq!((answer.number, &answer.value), (3, &None));
        let place = history::Place { group: GroupId(1), index: Index(7), position: 2 };
        assert_eq!(answer.place, place);
    }

    #[test]
    fn an_empty_value_is_not_an_absent_one() {
        let place = Place::default();
        let applied = |effect| Outcome::Applied(Applied { effect, number: 0, value: b"", place });
        let found = history_record(Command::Get { key: b"k" }, applied(Effect::Done));
        assert_eq!(found.answer().expect("applied").value, Some(Vec::new()));
        let absent = history_record(Command::Get { key: b"k" }, applied(Effect::NotFound));
        assert_eq!(absent.answer().expect("applied").value, None);
    }

    #[test]
    fn value_errors_are_answers_but_unexecuted_commands_are_not() {
        let increment = Command::Increment { key: b"k", delta: 1 };
        let refused = history_record(increment, Outcome::Rejected(Rejection::Overflow));
        assert_eq!(refused.answer().expect("executed").status, Status::Overflow);
        let rejected = history_record(increment, Outcome::Rejected(Rejection::DiskFull));
        assert_eq!(rejected.answer(), None);
        assert!(!rejected.is_open());
    }
}
