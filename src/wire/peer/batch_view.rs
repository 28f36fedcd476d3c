//! A batch, read in place.

use flatbuffers::{ForwardsUOffset, Vector, VectorIter};
use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, Micros, NodeId, Term, Time, WallTime};
use sunstar_raft::{MessageBody, Refusal, Standing};

use super::packed::{ClockRow, PackedMessages};
use super::{
    ChunkAck, PeerBody, PeerClock, PeerMessage, PeerVersions, SnapshotChunk, StateHashMessage,
    UsersMessage, entry_kind_from_number,
};
use crate::WireError;
use crate::error::verify_flatbuffer;
use crate::flat::FlatTable;
use crate::frame::{Frame, FrameKind};
use crate::generated::peer::{self as schema, Body, Message, ProposeResponse};

type TableVector<'a, T> = Vector<'a, ForwardsUOffset<T>>;
type TableVectorIter<'a, T> = VectorIter<'a, ForwardsUOffset<T>>;

/// A parsed batch of peer messages.
#[derive(Clone)]
pub struct PeerBatchView<'a> {
    packed: PackedMessages<'a>,
    /// The messages other than appends and acknowledgements, if any.
    tables: Option<TableVector<'a, Message<'a>>>,
    cluster_versions: PeerVersions,
    users_version: u64,
    clocks: &'a [ClockRow],
}

impl<'a> PeerBatchView<'a> {
    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.packed.len() + self.tables.map_or(0, |tables| tables.len())
    }

    /// Whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the cluster versions that the sender reports.
    pub const fn cluster_versions(&self) -> PeerVersions {
        self.cluster_versions
    }

    /// The version of the table of users that the sender has.
    pub const fn users_version(&self) -> u64 {
        self.users_version
    }

    /// The messages: appends, acknowledgements, then all others, each in the order in which they were added.
    pub fn messages(&self) -> PeerMessageIter<'a> {
        let other_messages = self.tables.map(|tables| tables.iter());
        PeerMessageIter { appends_and_acks: self.packed.clone(), other_messages }
    }

    /// Returns the sending node's clock readings per group. The caller must handle the batch's messages first.
    pub fn clocks(&self) -> impl Iterator<Item = PeerClock> + use<'a> {
        self.clocks.iter().map(|&row| {
            let row = schema::Clock(row);
            let log_time = Some(WallTime(row.log_time())).filter(|&time| time > WallTime(0));
            let (wall_time, monotonic_time) = (WallTime(row.wall()), Time(row.clock()));
            PeerClock { group: GroupId(row.group()), log_time, wall_time, monotonic_time }
        })
    }
}

/// The messages of a batch, in order.
#[derive(Clone)]
pub struct PeerMessageIter<'a> {
    appends_and_acks: PackedMessages<'a>,
    other_messages: Option<TableVectorIter<'a, Message<'a>>>,
}

impl<'a> Iterator for PeerMessageIter<'a> {
    type Item = PeerMessage<'a>;

    fn next(&mut self) -> Option<PeerMessage<'a>> {
        self.appends_and_acks.next().or_else(|| {
            let message = self.other_messages.as_mut()?.next()?;
            let (group, term) = (GroupId(message.group()), Term(message.term()));
            Some(PeerMessage { group, term, body: parse_body(&message).expect(MISSING_BODY_PANIC) })
        })
    }
}

fn bytes_or_empty(bytes: Option<Vector<'_, u8>>) -> &[u8] {
    bytes.map_or(&[], |bytes| bytes.bytes())
}

/// Parses a batch of peer messages.
///
/// # Errors
/// If the frame is of another kind or malformed, or its payloads add up to more than its size.
pub fn parse_peer_batch<'a>(frame: &Frame<'a>) -> Result<PeerBatchView<'a>, WireError> {
    let body = frame.body_if_kind_matches(FrameKind::PeerBatch)?;
    let batch = FlatTable::root(body)?;
    let packed = PackedMessages::parse(&batch)?;
    // Releases that know only cluster version 1 omit the version fields, which then read as 0.
    let version = |field| batch.u8(field).map(|it| ClusterVersion(it).max(ClusterVersion::FIRST));
    let cluster_versions = PeerVersions {
        newest_supported: version(schema::PeerBatch::VT_KNOWS)?,
        in_force: version(schema::PeerBatch::VT_IN_FORCE)?,
    };
    let users_version = batch.u64(schema::PeerBatch::VT_USERS)?;
    let offsets = batch.required_vector::<{ size_of::<u32>() }>(schema::PeerBatch::VT_MESSAGES)?;
    let clocks = batch.vector(schema::PeerBatch::VT_CLOCKS)?.unwrap_or_default();
    if offsets.is_empty() {
        return Ok(PeerBatchView { packed, tables: None, cluster_versions, users_version, clocks });
    }
    let messages = verify_flatbuffer::<schema::PeerBatch<'_>>(body)?.messages();
    check_payloads(messages, body.len())?;
    Ok(PeerBatchView { packed, tables: Some(messages), cluster_versions, users_version, clocks })
}

/// Checks that the proposals' payloads add up to no more than the frame's size. A crafted frame could point many
/// proposals at the same bytes, and each would get its own copy in memory.
fn check_payloads(messages: TableVector<'_, Message<'_>>, present: usize) -> Result<(), WireError> {
    let proposals = messages.iter().filter_map(|message| message.body_as_propose());
    let claimed = proposals.map(|propose| bytes_or_empty(propose.payload()).len()).sum();
    if claimed <= present { Ok(()) } else { Err(WireError::DataLength { claimed, present }) }
}

/// The panic message for a missing union value, which verification rules out.
const MISSING_BODY_PANIC: &str = "the verifier requires the body that its type names";

/// Parses the body of a message, or returns `None` if the body that its type names is missing.
fn parse_body<'a>(message: &Message<'a>) -> Option<PeerBody<'a>> {
    Some(PeerBody::Raft(match message.body_type() {
        Body::PreVote => {
            let vote = message.body_as_pre_vote()?;
            let (last_index, last_term) = (Index(vote.last_index()), Term(vote.last_term()));
            MessageBody::PreVote { last_index, last_term }
        }
        Body::PreVoteResponse => {
            MessageBody::PreVoteResponse { granted: message.body_as_pre_vote_response()?.granted() }
        }
        Body::Vote => {
            let vote = message.body_as_vote()?;
            let (last_index, last_term) = (Index(vote.last_index()), Term(vote.last_term()));
            MessageBody::Vote { last_index, last_term, transfer: vote.transfer() }
        }
        Body::VoteResponse => {
            MessageBody::VoteResponse { granted: message.body_as_vote_response()?.granted() }
        }
        Body::AppendReject => {
            let reject = message.body_as_append_reject()?;
            MessageBody::AppendReject {
                rejected_index: Index(reject.rejected_index()),
                hint_index: Index(reject.hint_index()),
                hint_term: Term(reject.hint_term()),
                provisional: reject.provisional(),
            }
        }
        Body::Heartbeat => {
            let heartbeat = message.body_as_heartbeat()?;
            let commit_index = Index(heartbeat.commit_index());
            MessageBody::Heartbeat { commit_index, round: heartbeat.round() }
        }
        Body::HeartbeatResponse => {
            let response = message.body_as_heartbeat_response()?;
            let commit_index = Index(response.commit_index());
            let (round, promised) = (response.round(), Micros(response.promised()));
            let (clock, provisional) = (Time(response.clock()), response.provisional());
            MessageBody::HeartbeatResponse { round, commit_index, promised, clock, provisional }
        }
        Body::ReadIndex => {
            MessageBody::ReadIndex { request: message.body_as_read_index()?.request() }
        }
        Body::ReadIndexResponse => {
            let response = message.body_as_read_index_response()?;
            let index = response.known().then(|| Index(response.index()));
            MessageBody::ReadIndexResponse { request: response.request(), index }
        }
        Body::Survey => MessageBody::Survey { request: message.body_as_survey()?.request() },
        Body::SurveyResponse => parse_survey_response(&message.body_as_survey_response()?),
        Body::TimeoutNow => MessageBody::TimeoutNow,
        Body::WhoLeads => MessageBody::WhoLeads,
        Body::Propose => {
            let propose = message.body_as_propose()?;
            let Some(kind) = entry_kind_from_number(propose.kind().0) else {
                return Some(PeerBody::Unknown);
            };
            let payload = Bytes::copy_of(bytes_or_empty(propose.payload()));
            MessageBody::Propose { request: propose.request(), kind, payload }
        }
        Body::ProposeResponse => {
            let response = message.body_as_propose_response()?;
            let result = parse_propose_result(&response);
            MessageBody::ProposeResponse { request: response.request(), result }
        }
        _ => return parse_non_raft_body(message),
    }))
}

/// Parses a node-level message, as opposed to a message of Raft itself.
fn parse_non_raft_body<'a>(message: &Message<'a>) -> Option<PeerBody<'a>> {
    Some(match message.body_type() {
        Body::SnapshotChunk => parse_snapshot_chunk(&message.body_as_snapshot_chunk()?),
        Body::SnapshotAck => {
            let ack = message.body_as_snapshot_ack()?;
            let (transfer, next_offset) = (ack.transfer(), ack.next_offset());
            PeerBody::SnapshotAck(ChunkAck {
                transfer_id: transfer,
                next_offset,
                failed: ack.failed(),
            })
        }
        Body::Whereabouts => {
            let location = message.body_as_whereabouts()?;
            let committed = (Term(location.committed_term()), Index(location.committed_index()));
            let (leader, configuration) =
                (NodeId(location.leader()), bytes_or_empty(location.configuration()));
            PeerBody::Whereabouts { committed, leader, configuration }
        }
        Body::AdminRequest => {
            let admin = message.body_as_admin_request()?;
            PeerBody::AdminRequest { request: admin.request(), body: bytes_or_empty(admin.body()) }
        }
        Body::AdminReply => {
            let reply = message.body_as_admin_reply()?;
            PeerBody::AdminReply { request: reply.request(), body: bytes_or_empty(reply.body()) }
        }
        Body::Users => {
            let users = message.body_as_users()?;
            let (held, applied, stored) = (users.held(), users.applied(), users.stored());
            let (asks, table) = (users.asks(), bytes_or_empty(users.body()));
            PeerBody::Users(UsersMessage { held, applied, stored, asks, table })
        }
        Body::PubSub => PeerBody::PubSub(bytes_or_empty(message.body_as_pub_sub()?.body())),
        Body::Map => {
            let map = message.body_as_map()?;
            PeerBody::Map { epoch: map.epoch(), body: bytes_or_empty(map.body()) }
        }
        Body::Movement => {
            let movement = message.body_as_movement()?;
            let (sender, sent) = (GroupId(movement.sender()), movement.sent());
            PeerBody::Movement { body: bytes_or_empty(movement.body()), sender, sent }
        }
        Body::Room => super::MemoryMessage::decode(&message.body_as_room()?)
            .map_or(PeerBody::Unknown, PeerBody::Room),
        Body::State => parse_state_hash_message(&message.body_as_state()?),
        _ => PeerBody::Unknown,
    })
}

fn parse_survey_response(response: &schema::SurveyResponse<'_>) -> MessageBody {
    let last = (Term(response.last_term()), Index(response.last_index()));
    let (request, certain, blank) = (response.request(), response.certain(), response.blank());
    let last = response.leads().then_some(last);
    MessageBody::SurveyResponse { request, standing: Standing { certain, blank, last } }
}

fn parse_state_hash_message<'a>(table: &schema::State<'_>) -> PeerBody<'a> {
    use schema::StateTopic as Topic;
    let (index, hash) = (Index(table.index()), table.hash());
    PeerBody::State(match table.topic() {
        Topic::Ask => StateHashMessage::Ask { index },
        Topic::Answer => StateHashMessage::Answer { index, hash },
        Topic::Quarantined => StateHashMessage::Quarantined { index },
        Topic::Verdict => StateHashMessage::Verdict { index, hash },
        Topic::Undecided => StateHashMessage::Undecided { index, hash },
        Topic::Wants => StateHashMessage::Wants,
        // The message subtype is unknown, because a newer release sent it.
        _ => return PeerBody::Unknown,
    })
}

fn parse_propose_result(response: &ProposeResponse<'_>) -> Result<(Term, Index), Refusal> {
    let leader = Some(NodeId(response.leader())).filter(|&node| node != NodeId(0));
    Err(match response.refusal().0 {
        0 => return Ok((Term(response.term()), Index(response.index()))),
        1 => Refusal::NotLeader { leader },
        2 => Refusal::Overloaded,
        3 => Refusal::NotReady,
        4 => Refusal::UnderWay,
        5 => Refusal::NoChange,
        // This includes the reasons of newer nodes.
        _ => Refusal::Invalid,
    })
}

fn parse_snapshot_chunk<'a>(chunk: &schema::SnapshotChunk<'a>) -> PeerBody<'a> {
    PeerBody::SnapshotChunk(SnapshotChunk {
        transfer_id: chunk.transfer(),
        index: Index(chunk.index()),
        term: Term(chunk.term()),
        offset: chunk.offset(),
        is_last: chunk.last(),
        data: bytes_or_empty(chunk.data()),
    })
}
