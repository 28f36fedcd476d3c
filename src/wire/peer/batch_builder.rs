//! Building a batch, message by message.

use flatbuffers::{UnionWIPOffset, WIPOffset};
use sunstar_base::limits::PEER_FRAME_BODY_MAX;
use sunstar_base::{Bytes, GroupId, Index, Term};
use sunstar_raft::{Entry, MessageBody, Refusal, Standing};

use super::packed::{AcknowledgementRow, AppendRow, ClockRow, EntryRow};
use super::{
    ChunkAck, PeerBody, PeerClock, PeerVersions, SnapshotChunk, StateHashMessage, UsersMessage,
    encode_entry_kind, entry_kind_number,
};
use crate::flat::{Field, append_flat_frame};
use crate::frame::{FrameEncoder, FrameKind, HEADER_LEN};
use crate::generated::peer::{
    self as schema, AdminReplyArgs, AdminRequestArgs, AppendRejectArgs, HeartbeatArgs,
    HeartbeatResponseArgs, MapArgs, MovementArgs, PreVoteArgs, PreVoteResponseArgs, ProposeArgs,
    ProposeResponseArgs, PubSubArgs, ReadIndexArgs, ReadIndexResponseArgs, RoomArgs,
    SnapshotAckArgs, SnapshotChunkArgs, SurveyArgs, SurveyResponseArgs, TimeoutNowArgs, UsersArgs,
    VoteArgs, VoteResponseArgs, WhereaboutsArgs, WhoLeadsArgs,
};

/// A message body's union tag, and the offset of its table.
type EncodedBody = (schema::Body, WIPOffset<UnionWIPOffset>);

/// Collects one event-loop turn's messages for one peer core, in reused buffers.
#[derive(Default)]
pub struct PeerBatchBuilder {
    /// The encoded headers of the `Append` messages.
    appends: Vec<AppendRow>,
    /// The entry headers of all `appends`, concatenated.
    entries: Vec<EntryRow>,
    /// The payload of each of `entries`. They are first copied when the frame is written.
    payloads: Vec<Bytes>,
    payload_bytes: usize,
    acknowledgements: Vec<AcknowledgementRow>,
    clocks: Vec<ClockRow>,
    /// Encodes the batch's messages, except for Raft appends and their acknowledgements, which are kept separately.
    encoder: FrameEncoder,
    /// The offsets of the messages in `encoder`; empty between frames.
    messages: Vec<WIPOffset<schema::Message<'static>>>,
    cluster_versions: PeerVersions,
    users_version: u64,
}

impl PeerBatchBuilder {
    /// A builder with no messages.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the cluster versions that later frames report.
    pub fn set_cluster_versions(&mut self, versions: PeerVersions) {
        self.cluster_versions = versions;
    }

    /// Sets the version of the ACL user table that later frames report.
    pub fn set_users_version(&mut self, version: u64) {
        self.users_version = version;
    }

    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.messages.len() + self.appends.len() + self.acknowledgements.len()
    }

    /// Whether there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.clocks.is_empty()
    }

    /// Returns a close upper bound on the size of the frame's body.
    pub fn size_bound(&self) -> usize {
        let packed = size_of_val(&self.appends[..])
            + size_of_val(&self.entries[..])
            + size_of_val(&self.acknowledgements[..])
            + size_of_val(&self.clocks[..])
            + self.payload_bytes;
        packed + self.encoder.body_length() + size_of_val(&self.messages[..]) + BATCH_OVERHEAD
    }

    /// Whether a message with `entries` entries of `payload_bytes` bytes in all, or a snapshot chunk
    /// of as many, still fits the frame.
    pub fn fits(&self, entries: usize, payload_bytes: usize) -> bool {
        let message = MESSAGE_OVERHEAD_MAX + entries * ENTRY_OVERHEAD + payload_bytes;
        self.size_bound() + message <= PEER_FRAME_BODY_MAX
    }

    /// Adds a message.
    ///
    /// # Panics
    /// If the body is `Unknown`, which is never sent.
    pub fn push(&mut self, group: GroupId, term: Term, body: &PeerBody<'_>) {
        if let PeerBody::Raft(body) = body {
            return self.push_raft(group, term, body);
        }
        let body = encode_body(&mut self.encoder, body);
        self.push_table(group, term, body);
    }

    /// Adds a message of Raft. The payloads of an append are shared until the frame is finished.
    pub fn push_raft(&mut self, group: GroupId, term: Term, body: &MessageBody) {
        match *body {
            MessageBody::Append { previous_index, previous_term, commit_index, ref entries } => {
                for Entry { term, timestamp, kind, payload, .. } in entries {
                    let length = u32::try_from(payload.len()).expect("an entry fits a frame");
                    let kind = encode_entry_kind(*kind, payload);
                    self.entries.push(schema::EntryHead::new(term.0, timestamp.0, length, kind).0);
                    self.payload_bytes += payload.len();
                    self.payloads.push(payload.clone());
                }
                let count = u32::try_from(entries.len()).expect("a frame's entries");
                let (previous, commit) = (previous_index.0, commit_index.0);
                let row =
                    schema::Entries::new(term.0, previous, previous_term.0, commit, group.0, count);
                self.appends.push(row.0);
            }
            MessageBody::AppendResponse { match_index: Index(index), provisional, partial } => {
                let (provisional, partial) = (provisional.into(), partial.into());
                let row =
                    schema::Acknowledgement::new(term.0, index, group.0, provisional, partial);
                self.acknowledgements.push(row.0);
            }
            _ => {
                let body = encode_raft_body(&mut self.encoder, body);
                self.push_table(group, term, body);
            }
        }
    }

    fn push_table(&mut self, group: GroupId, term: Term, (body_type, body): EncodedBody) {
        let args =
            schema::MessageArgs { group: group.0, term: term.0, body_type, body: Some(body) };
        self.messages.push(schema::Message::create(self.encoder.body(), &args));
    }

    /// Adds a sample of this node's clocks.
    pub fn push_clock(&mut self, clock: PeerClock) {
        let PeerClock { group, log_time, wall_time, monotonic_time } = clock;
        let log_time = log_time.unwrap_or_default();
        self.clocks.push(schema::Clock::new(log_time.0, wall_time.0, monotonic_time.0, group.0).0);
    }

    /// Appends the frame to `out` if there is anything to send, and clears the builder.
    ///
    /// # Panics
    /// If the frame is larger than a peer accepts (see `fits`).
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        let length = self.size_bound();
        assert!(length <= PEER_FRAME_BODY_MAX, "a batch of {length} bytes");
        let body_start = out.len() + HEADER_LEN;
        if self.messages.is_empty() {
            self.finish_appends_and_acks(out);
        } else {
            self.finish_mixed_batch(out);
        }
        // Check the estimate on every frame. Otherwise an underestimate would show only when a peer rejects a full frame.
        let written = out.len() - body_start;
        assert!(written <= length, "a batch of {written} bytes was estimated at {length}");
        self.appends.clear();
        self.entries.clear();
        self.payloads.clear();
        self.payload_bytes = 0;
        self.acknowledgements.clear();
        self.clocks.clear();
    }

    fn finish_appends_and_acks(&self, out: &mut Vec<u8>) {
        let clocks = &self.clocks;
        let fields = [
            Field::from_bytes(&[]),
            Field::from_structs(&self.appends),
            Field::from_structs(&self.entries),
            Field::ChunkedBytes(&self.payloads),
            Field::from_structs(&self.acknowledgements),
            Field::U8(self.cluster_versions.newest_supported.0),
            Field::U8(self.cluster_versions.in_force.0),
            if clocks.is_empty() { Field::Absent } else { Field::from_structs(clocks) },
            if self.users_version == 0 { Field::Absent } else { Field::U64(self.users_version) },
        ];
        append_flat_frame(FrameKind::PeerBatch, &fields, out);
    }

    fn finish_mixed_batch(&mut self, out: &mut Vec<u8>) {
        let payloads = Some(match &self.payloads[..] {
            [only] => self.encoder.add_bytes(only),
            parts => {
                self.encoder.add_bytes(&parts.iter().map(|it| &**it).collect::<Vec<_>>().concat())
            }
        });
        let body = self.encoder.body();
        let appends = self.appends.iter().copied().map(schema::Entries);
        let entries = self.entries.iter().copied().map(schema::EntryHead);
        let acknowledgements = self.acknowledgements.iter().copied().map(schema::Acknowledgement);
        let clocks = self.clocks.iter().copied().map(schema::Clock);
        let args = schema::PeerBatchArgs {
            messages: Some(body.create_vector(&self.messages)),
            appends: Some(body.create_vector_from_iter(appends)),
            entries: Some(body.create_vector_from_iter(entries)),
            payloads,
            acknowledgements: Some(body.create_vector_from_iter(acknowledgements)),
            knows: self.cluster_versions.newest_supported.0,
            in_force: self.cluster_versions.in_force.0,
            clocks: (clocks.len() > 0).then(|| body.create_vector_from_iter(clocks)),
            users: self.users_version,
        };
        let root = schema::PeerBatch::create(body, &args);
        self.encoder.finish(FrameKind::PeerBatch, root, out);
        self.messages.clear();
    }
}

/// Writes the table `$name` as the body of a message.
macro_rules! table {
    ($encoder:ident, $name:ident, $args:expr) => {{
        let args = $args;
        (schema::Body::$name, schema::$name::create($encoder.body(), &args).as_union_value())
    }};
}

/// Encodes a message of Raft other than an append or its acknowledgement.
fn encode_raft_body(to: &mut FrameEncoder, body: &MessageBody) -> EncodedBody {
    match *body {
        MessageBody::PreVote { last_index, last_term } => {
            table!(to, PreVote, PreVoteArgs { last_index: last_index.0, last_term: last_term.0 })
        }
        MessageBody::PreVoteResponse { granted } => {
            table!(to, PreVoteResponse, PreVoteResponseArgs { granted })
        }
        MessageBody::Vote { last_index, last_term, transfer } => {
            table!(
                to,
                Vote,
                VoteArgs { last_index: last_index.0, last_term: last_term.0, transfer }
            )
        }
        MessageBody::VoteResponse { granted } => {
            table!(to, VoteResponse, VoteResponseArgs { granted })
        }
        MessageBody::AppendReject { rejected_index, hint_index, hint_term, provisional } => {
            let rejected_index = rejected_index.0;
            let (hint_index, hint_term) = (hint_index.0, hint_term.0);
            let args = AppendRejectArgs { rejected_index, hint_index, hint_term, provisional };
            table!(to, AppendReject, args)
        }
        MessageBody::Heartbeat { commit_index, round } => {
            table!(to, Heartbeat, HeartbeatArgs { commit_index: commit_index.0, round })
        }
        MessageBody::HeartbeatResponse { round, commit_index, promised, clock, provisional } => {
            let (commit_index, promised, clock) = (commit_index.0, promised.0, clock.0);
            let args = HeartbeatResponseArgs { round, commit_index, promised, clock, provisional };
            table!(to, HeartbeatResponse, args)
        }
        MessageBody::ReadIndex { request } => table!(to, ReadIndex, ReadIndexArgs { request }),
        MessageBody::ReadIndexResponse { request, index } => {
            let (known, index) = (index.is_some(), index.unwrap_or_default().0);
            table!(to, ReadIndexResponse, ReadIndexResponseArgs { request, index, known })
        }
        MessageBody::TimeoutNow => table!(to, TimeoutNow, TimeoutNowArgs {}),
        MessageBody::WhoLeads => table!(to, WhoLeads, WhoLeadsArgs {}),
        MessageBody::Propose { request, kind, ref payload } => {
            let kind = schema::EntryKind(entry_kind_number(kind));
            let payload = Some(to.add_bytes(payload));
            table!(to, Propose, ProposeArgs { request, kind, payload })
        }
        MessageBody::ProposeResponse { request, result } => {
            let (Term(term), Index(index)) = result.unwrap_or_default();
            let (reason, leader) = match result {
                Ok(_) => (0, None),
                Err(Refusal::NotLeader { leader }) => (1, leader),
                Err(Refusal::Overloaded) => (2, None),
                Err(Refusal::NotReady) => (3, None),
                Err(Refusal::UnderWay) => (4, None),
                Err(Refusal::NoChange) => (5, None),
                Err(Refusal::Invalid) => (6, None),
            };
            let (refusal, leader) = (schema::Refusal(reason), leader.unwrap_or_default().0);
            let args = ProposeResponseArgs { request, term, index, refusal, leader };
            table!(to, ProposeResponse, args)
        }
        MessageBody::Survey { request } => table!(to, Survey, SurveyArgs { request }),
        MessageBody::SurveyResponse { request, standing: Standing { certain, blank, last } } => {
            let (Term(last_term), Index(last_index)) = last.unwrap_or_default();
            let leads = last.is_some();
            let args = SurveyResponseArgs { request, certain, blank, leads, last_term, last_index };
            table!(to, SurveyResponse, args)
        }
        MessageBody::Append { .. } | MessageBody::AppendResponse { .. } => {
            unreachable!("encoded by others")
        }
    }
}

fn encode_body(to: &mut FrameEncoder, body: &PeerBody<'_>) -> EncodedBody {
    match *body {
        PeerBody::Whereabouts { committed, leader, configuration } => {
            let (Term(committed_term), Index(committed_index)) = committed;
            let (leader, configuration) = (leader.0, Some(to.add_bytes(configuration)));
            let args = WhereaboutsArgs { committed_term, committed_index, leader, configuration };
            table!(to, Whereabouts, args)
        }
        PeerBody::AdminRequest { request, body } => {
            table!(to, AdminRequest, AdminRequestArgs { request, body: Some(to.add_bytes(body)) })
        }
        PeerBody::AdminReply { request, body } => {
            table!(to, AdminReply, AdminReplyArgs { request, body: Some(to.add_bytes(body)) })
        }
        PeerBody::Users(UsersMessage { held, applied, stored, asks, table }) => {
            let body = Some(to.add_bytes(table));
            table!(to, Users, UsersArgs { held, applied, stored, asks, body })
        }
        PeerBody::Room(message) => {
            let ranks = message.eviction_ranks().map(|ranks| to.add_bytes(ranks));
            table!(to, Room, RoomArgs { ranks, ..message.flatbuffer_args() })
        }
        PeerBody::PubSub(body) => {
            table!(to, PubSub, PubSubArgs { body: Some(to.add_bytes(body)) })
        }
        PeerBody::Map { epoch, body } => {
            table!(to, Map, MapArgs { epoch, body: Some(to.add_bytes(body)) })
        }
        PeerBody::Movement { body, sender: GroupId(sender), sent } => {
            table!(to, Movement, MovementArgs { body: Some(to.add_bytes(body)), sender, sent })
        }
        PeerBody::SnapshotChunk(SnapshotChunk {
            transfer_id: transfer,
            index,
            term,
            offset,
            is_last: last,
            data,
        }) => {
            let (index, term, data) = (index.0, term.0, Some(to.add_bytes(data)));
            table!(
                to,
                SnapshotChunk,
                SnapshotChunkArgs { transfer, index, term, offset, last, data }
            )
        }
        PeerBody::SnapshotAck(ChunkAck { transfer_id: transfer, next_offset, failed }) => {
            table!(to, SnapshotAck, SnapshotAckArgs { transfer, next_offset, failed })
        }
        PeerBody::State(message) => table!(to, State, state_hash_message_args(message)),
        PeerBody::Raft(_) => unreachable!("encoded by `push_raft`"),
        PeerBody::Unknown => panic!("a message of unknown kind to send"),
    }
}

fn state_hash_message_args(message: StateHashMessage) -> schema::StateArgs {
    use schema::StateTopic as Topic;
    let (topic, index, hash) = match message {
        StateHashMessage::Ask { index } => (Topic::Ask, index, 0),
        StateHashMessage::Answer { index, hash } => (Topic::Answer, index, hash),
        StateHashMessage::Quarantined { index } => (Topic::Quarantined, index, 0),
        StateHashMessage::Verdict { index, hash } => (Topic::Verdict, index, hash),
        StateHashMessage::Undecided { index, hash } => (Topic::Undecided, index, hash),
        StateHashMessage::Wants => (Topic::Wants, Index::ZERO, 0),
    };
    schema::StateArgs { topic, index: index.0, hash }
}

/// The maximum overhead of a batch's root table and vectors.
const BATCH_OVERHEAD: usize = 160;

/// The maximum size of a message with its vtables, excluding entries and data.
const MESSAGE_OVERHEAD_MAX: usize = 256;

/// Bytes of an entry beside its payload.
const ENTRY_OVERHEAD: usize = size_of::<EntryRow>();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::sample_append;

    #[test]
    fn a_payload_is_shared_until_its_frame_is_finished() {
        let (mut builder, append) = (PeerBatchBuilder::new(), sample_append(&[&[7; 99]]));
        builder.push_raft(GroupId(1), Term(1), &append);
        let MessageBody::Append { entries, .. } = append else { panic!("no append") };
        assert_eq!(builder.payloads[0].as_ptr(), entries[0].payload.as_ptr());
        builder.finish(&mut Vec::new());
        assert_eq!((builder.payloads.len(), builder.size_bound()), (0, BATCH_OVERHEAD));
    }
}
