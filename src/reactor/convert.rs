//! Converts Raft's entries to the log's records, and clients' operations to the state machine's commands. Those
//! crates do not know each other.

pub mod map;

use sunstar_kv as kv;
use sunstar_raft as raft;
use sunstar_wal as wal;
use sunstar_wire::client::{self as wire_client, FLAG_EXPECT_ABSENT, OperationKind};
use sunstar_wire::peer::{encode_entry_kind, entry_kind_from_number};

pub(crate) fn entry_to_record(entry: raft::Entry) -> wal::EntryRecord {
    let raft::Entry { term, index, timestamp, kind, payload } = entry;
    wal::EntryRecord { term, index, timestamp, kind: encode_entry_kind(kind, &payload), payload }
}

/// Converts a log record to a Raft entry; `None` if its kind is unknown, which makes recovery fail.
pub(crate) fn record_to_entry(record: wal::EntryRecord) -> Option<raft::Entry> {
    let wal::EntryRecord { term, index, timestamp, kind, payload } = record;
    Some(raft::Entry { term, index, timestamp, kind: entry_kind_from_number(kind)?, payload })
}

/// The state machine's command for a client's write; `None` if its kind is not known here.
pub(crate) fn to_kv_command<'a>(operation: &wire_client::Operation<'a>) -> Option<kv::Command<'a>> {
    let (key, value) = (operation.key, operation.value);
    let expected = || (operation.flags & FLAG_EXPECT_ABSENT == 0).then_some(operation.expected);
    let command = match operation.kind {
        OperationKind::Put => kv::Operation::Put { key, value },
        OperationKind::Append => kv::Operation::Append { key, value },
        OperationKind::Delete => kv::Operation::Delete { key },
        OperationKind::CompareAndSet => {
            kv::Operation::CompareAndSet { key, expected: expected(), value }
        }
        OperationKind::Increment => {
            kv::Operation::Increment { key, delta: i64::from_le_bytes(value.try_into().ok()?) }
        }
        OperationKind::Compare => kv::Operation::Compare { key, expected: expected() },
        OperationKind::Call => kv::Operation::Call { slot: operation.slot()?, args: value },
        OperationKind::Get | OperationKind::Unknown(_) => return None,
    };
    Some(kv::Command { sequence: operation.sequence, operation: command })
}

pub(crate) fn answer_to_wire(answer: &kv::Answer) -> wire_client::Answer {
    let kv::LogPosition { index, within_entry: position } = answer.log_position;
    let status = status_to_wire(answer.status);
    wire_client::Answer { status, number: answer.number, index, position }
}

pub(crate) fn status_to_wire(status: kv::Status) -> wire_client::Status {
    match status {
        kv::Status::Ok => wire_client::Status::Ok,
        kv::Status::NotFound => wire_client::Status::NotFound,
        kv::Status::CompareFailed => wire_client::Status::CompareFailed,
        kv::Status::WrongSlot => wire_client::Status::WrongSlot,
        kv::Status::WrongType => wire_client::Status::WrongType,
        kv::Status::NotANumber => wire_client::Status::NotANumber,
        kv::Status::Overflow => wire_client::Status::Overflow,
        kv::Status::ValueTooLarge => wire_client::Status::ValueTooLarge,
        kv::Status::Forgotten => wire_client::Status::Forgotten,
        kv::Status::WindowExceeded => wire_client::Status::WindowExceeded,
        kv::Status::UnknownCommand => wire_client::Status::UnknownCommand,
        kv::Status::Aborted => wire_client::Status::Aborted,
        kv::Status::MemoryFull => wire_client::Status::MemoryFull,
        kv::Status::Restoring => wire_client::Status::Restoring,
    }
}
