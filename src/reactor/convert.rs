//! Converts between Raft's entries and messages, the log's records, and the wire's views. Those
//! crates do not know each other.

pub mod map;

use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, NodeId, WallTime};
use sunstar_kv as kv;
use sunstar_raft::{self as raft, Configuration, EntryKind, MessageBody, Refusal, Standing};
use sunstar_wal as wal;
use sunstar_wire::client as wire_client;
use sunstar_wire::client::{FLAG_EXPECT_ABSENT, OperationKind};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{
    AppendHead, Entries, PeerBatchBuilder, PeerBody, PeerMessage, PeerRefusal, SharedEntry,
};

use crate::messages::chunk::{ChunkAck, SnapshotChunk};
use crate::messages::location::GroupLocation;

pub(crate) fn entry_to_record(entry: raft::Entry) -> wal::EntryRecord {
    let raft::Entry { term, index, timestamp, kind, payload } = entry;
    wal::EntryRecord { term, index, timestamp, kind: encode_entry_kind(kind, &payload), payload }
}

/// Converts a log record to a Raft entry; `None` if its kind is unknown, which makes recovery fail.
pub(crate) fn record_to_entry(record: wal::EntryRecord) -> Option<raft::Entry> {
    let wal::EntryRecord { term, index, timestamp, kind, payload } = record;
    Some(raft::Entry { term, index, timestamp, kind: entry_kind_from_number(kind)?, payload })
}

/// Returns the byte that encodes an entry's kind on disk and on the wire. Each cluster version's upgrade entry has its
/// own code, so that a release without that version fails on it, instead of accepting or skipping it.
fn encode_entry_kind(kind: EntryKind, payload: &[u8]) -> u8 {
    let raised =
        Some(payload).filter(|_| kind == EntryKind::Command).and_then(Order::new_cluster_version);
    raised.map_or(entry_kind_number(kind), upgrade_entry_kind)
}

/// Returns the kind number of an entry that upgrades its group to `version`, which is at least 2.
const fn upgrade_entry_kind(version: ClusterVersion) -> u8 {
    version.0 + 1
}

/// The highest number of a log entry kind that this release can decode.
const ENTRY_KIND_MAX: u8 = upgrade_entry_kind(ClusterVersion::NEWEST);

/// The numbers of `EntryKind` in `schema/peer.fbs` and `schema/log.md`.
pub(crate) fn entry_kind_number(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Command => 0,
        EntryKind::Noop => 1,
        EntryKind::Configuration => 2,
    }
}

fn entry_kind_from_number(number: u8) -> Option<EntryKind> {
    match number {
        0 | 3..=ENTRY_KIND_MAX => Some(EntryKind::Command),
        1 => Some(EntryKind::Noop),
        2 => Some(EntryKind::Configuration),
        _ => None,
    }
}

pub(crate) fn push_message(batch: &mut PeerBatchBuilder, group: GroupId, message: &raft::Message) {
    use {MessageBody as Raft, PeerBody as Wire};
    let term = message.term;
    let body = match &message.body {
        &Raft::Append { previous_index, previous_term, commit_index, ref entries } => {
            let head = AppendHead { previous_index, previous_term, commit_index };
            batch.push_shared_append(group, term, head, entries.iter().map(entry_to_wire));
            return;
        }
        &Raft::PreVote { last_index, last_term } => Wire::PreVote { last_index, last_term },
        Raft::PreVoteResponse { granted } => Wire::PreVoteResponse { granted: *granted },
        Raft::Vote { last_index, last_term, transfer } => {
            Wire::Vote { last_index: *last_index, last_term: *last_term, transfer: *transfer }
        }
        Raft::VoteResponse { granted } => Wire::VoteResponse { granted: *granted },
        &Raft::AppendResponse { match_index, provisional, partial } => {
            Wire::AppendResponse { match_index, provisional, partial }
        }
        &Raft::AppendReject { rejected_index, hint_index, hint_term, provisional } => {
            Wire::AppendReject { rejected_index, hint_index, hint_term, provisional }
        }
        &Raft::Heartbeat { commit_index, round } => Wire::Heartbeat { commit_index, round },
        &Raft::HeartbeatResponse { round, commit_index, promised, clock, provisional } => {
            Wire::HeartbeatResponse { round, commit_index, promised, clock, provisional }
        }
        Raft::ReadIndex { request } => Wire::ReadIndex { request: *request },
        &Raft::ReadIndexResponse { request, index } => Wire::ReadIndexResponse { request, index },
        Raft::TimeoutNow => Wire::TimeoutNow,
        Raft::WhoLeads => Wire::WhoLeads,
        Raft::Propose { request, kind, payload } => {
            Wire::Propose { request: *request, kind: entry_kind_number(*kind), payload }
        }
        Raft::ProposeResponse { request, result } => {
            Wire::ProposeResponse { request: *request, result: result.map_err(refusal_to_wire) }
        }
        &Raft::Survey { request } => Wire::Survey { request },
        &Raft::SurveyResponse { request, standing: Standing { certain, blank, last } } => {
            Wire::SurveyResponse { request, certain, blank, last_entry: last }
        }
    };
    batch.push(group, term, &body);
}

fn entry_to_wire(entry: &raft::Entry) -> SharedEntry {
    let (kind, payload) = (encode_entry_kind(entry.kind, &entry.payload), entry.payload.clone());
    SharedEntry { term: entry.term, timestamp: entry.timestamp.0, kind, payload }
}

/// Converts a refusal to its wire form, with the reason codes of `schema/peer.fbs`.
fn refusal_to_wire(refusal: Refusal) -> PeerRefusal {
    let (reason, leader) = match refusal {
        Refusal::NotLeader { leader } => (1, leader),
        Refusal::Overloaded => (2, None),
        Refusal::NotReady => (3, None),
        Refusal::UnderWay => (4, None),
        Refusal::NoChange => (5, None),
        Refusal::Invalid => (6, None),
    };
    PeerRefusal { reason, leader }
}

/// Converts a refusal from the wire. A newer node's reason that is unknown here counts as
/// `Invalid`.
fn refusal_from_wire(refusal: PeerRefusal) -> Refusal {
    match refusal.reason {
        1 => Refusal::NotLeader { leader: refusal.leader },
        2 => Refusal::Overloaded,
        3 => Refusal::NotReady,
        4 => Refusal::UnderWay,
        5 => Refusal::NoChange,
        _ => Refusal::Invalid,
    }
}

/// A peer's message, sorted by the part of the reactor that handles it.
pub(crate) enum IncomingMessage<'a> {
    Raft(raft::Message),
    SnapshotChunk(SnapshotChunk<'a>),
    SnapshotAck(ChunkAck),
    GroupLocation(GroupLocation),
    /// A peer message that is passed to its handler unconverted, in the wire format.
    RawWireMessage(PeerBody<'a>),
}

/// Converts a peer's message; `None` if the message or one of its entries is of an unknown kind, or
/// an entry's index overflows.
pub(crate) fn from_wire(
    from: NodeId,
    to: NodeId,
    message: PeerMessage<'_>,
) -> Option<IncomingMessage<'_>> {
    use {MessageBody as Raft, PeerBody as Wire};
    let term = message.term;
    let body = match message.body {
        Wire::SnapshotChunk { transfer, index, term, offset, last, data } => {
            let chunk =
                SnapshotChunk { transfer_id: transfer, index, term, offset, is_last: last, data };
            return Some(IncomingMessage::SnapshotChunk(chunk));
        }
        Wire::SnapshotAck { transfer, next_offset, failed } => {
            return Some(IncomingMessage::SnapshotAck(ChunkAck {
                transfer_id: transfer,
                next_offset,
                failed,
            }));
        }
        Wire::Whereabouts { committed, leader, configuration } => {
            let configuration = Configuration::decode(configuration).ok()?;
            let location = GroupLocation { committed, configuration, term, leader };
            return Some(IncomingMessage::GroupLocation(location));
        }
        body @ (Wire::AdminRequest { .. }
        | Wire::AdminReply { .. }
        | Wire::State(_)
        | Wire::Room(_)
        | Wire::Users(_)
        | Wire::PubSub(_)
        | Wire::Map { .. }
        | Wire::Movement { .. }) => return Some(IncomingMessage::RawWireMessage(body)),
        Wire::Unknown { .. } => return None,
        Wire::Append { previous_index, previous_term, commit_index, entries } => {
            let entries = copy_entries_from_frame(previous_index, entries)?;
            Raft::Append { previous_index, previous_term, commit_index, entries }
        }
        Wire::PreVote { last_index, last_term } => Raft::PreVote { last_index, last_term },
        Wire::PreVoteResponse { granted } => Raft::PreVoteResponse { granted },
        Wire::Vote { last_index, last_term, transfer } => {
            Raft::Vote { last_index, last_term, transfer }
        }
        Wire::VoteResponse { granted } => Raft::VoteResponse { granted },
        Wire::AppendResponse { match_index, provisional, partial } => {
            Raft::AppendResponse { match_index, provisional, partial }
        }
        Wire::AppendReject { rejected_index, hint_index, hint_term, provisional } => {
            Raft::AppendReject { rejected_index, hint_index, hint_term, provisional }
        }
        Wire::Heartbeat { commit_index, round } => Raft::Heartbeat { commit_index, round },
        Wire::HeartbeatResponse { round, commit_index, promised, clock, provisional } => {
            Raft::HeartbeatResponse { round, commit_index, promised, clock, provisional }
        }
        Wire::ReadIndex { request } => Raft::ReadIndex { request },
        Wire::ReadIndexResponse { request, index } => Raft::ReadIndexResponse { request, index },
        Wire::TimeoutNow => Raft::TimeoutNow,
        Wire::WhoLeads => Raft::WhoLeads,
        Wire::Propose { request, kind, payload } => {
            let payload = Bytes::copy_of(payload);
            Raft::Propose { request, kind: entry_kind_from_number(kind)?, payload }
        }
        Wire::ProposeResponse { request, result } => {
            Raft::ProposeResponse { request, result: result.map_err(refusal_from_wire) }
        }
        Wire::Survey { request } => Raft::Survey { request },
        Wire::SurveyResponse { request, certain, blank, last_entry: last } => {
            Raft::SurveyResponse { request, standing: Standing { certain, blank, last } }
        }
    };
    Some(IncomingMessage::Raft(raft::Message { from, to, term, body }))
}

/// Copies an append's entries out of the frame. This is a follower's only copy: the log and the
/// state machine share it.
fn copy_entries_from_frame(previous_index: Index, view: Entries<'_>) -> Option<Vec<raft::Entry>> {
    let mut index = previous_index;
    let mut entries = Vec::with_capacity(view.len());
    for entry in view {
        index = Index(index.0.checked_add(1)?);
        let (term, timestamp) = (entry.term, WallTime(entry.timestamp));
        let (kind, payload) = (entry_kind_from_number(entry.kind)?, Bytes::copy_of(entry.payload));
        entries.push(raft::Entry { term, index, timestamp, kind, payload });
    }
    Some(entries)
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
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{AlignedBuf, Term};
    use sunstar_wire::frame::scan_trusted;
    use sunstar_wire::peer::{AppendHead, PeerBatchBuilder, PeerEntry, parse_peer_batch};

    use super::*;

    /// Whether decoding accepts an append of one entry after index `previous`.
    fn can_decode_append_after(previous: u64) -> bool {
        let (previous_index, term) = (Index(previous), Term(1));
        let head = AppendHead { previous_index, previous_term: term, commit_index: Index(0) };
        let entry = PeerEntry { term, timestamp: 0, kind: 0, payload: b"x" };
        let mut builder = PeerBatchBuilder::new();
        builder.push_append(GroupId(1), term, head, [entry].into_iter());
        let mut frame = Vec::new();
        builder.finish(&mut frame);
        let frame = AlignedBuf::copy_of(&frame);
        let frame = scan_trusted(&frame).expect("of our own encoding");
        let batch = parse_peer_batch(&frame).expect("of our own encoding");
        let message = batch.messages().next().expect("one");
        from_wire(NodeId(2), NodeId(1), message).is_some()
    }

    #[test]
    fn an_append_whose_index_overflows_is_rejected() {
        assert!(can_decode_append_after(0) && can_decode_append_after(u64::MAX - 1));
        assert!(!can_decode_append_after(u64::MAX));
    }
}
