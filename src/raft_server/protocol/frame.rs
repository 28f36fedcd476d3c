//! The messages between hosts. Format: `schema/raft-server.md`.

use sunstar_base::{GroupId, Index, NodeId, WallTime};
use sunstar_raft::Message;

use super::codec::{Malformed, PutFields, Reader, VERSION, length_u32};
use super::payload::ProposalId;
use super::roster::{FoundingRecord, Roster, decode_initial_config, encode_initial_config};
use crate::api::config::InitialConfig;
use crate::api::error::Reason;
use crate::api::members::Members;

/// The messages that one host sends to another in one event-loop turn.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub sender: SenderInfo<'a>,
    /// The destination node, or `None` if the sender knows only its address.
    pub to: Option<NodeId>,
    pub messages: Vec<(GroupId, HostMsg<'a>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SenderInfo<'a> {
    pub node: NodeId,
    /// A random id that changes whenever the host restarts.
    pub boot_id: u64,
    pub address: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HostMsg<'a> {
    /// A liveness probe.
    Ping(PingInfo),
    /// The response to a ping.
    Pong(PingInfo),
    /// A part of a large message, which the receiver reassembles.
    Fragment(Fragment<'a>),
    /// Requests a description of the group, and optionally that the sender be added as a member.
    Discover { wants_to_join: bool },
    /// The sender has no state of the group. Carries the configuration with which it would create the group, if any.
    Uninitialized(Option<InitialConfig>),
    /// The group's creation settings and membership, as the sender knows them.
    GroupInfo(Box<GroupInfo>),
    /// The leader's state machine has refused to admit the recipient, with this error.
    JoinVetoed(String),
    /// No server of this group runs on the sender.
    NotRunning,
    /// A message between two members of a group. `unique_id` is the random ID chosen when the group was created.
    Group { unique_id: u64, body: GroupMsg<'a> },
}

/// The sender's clock and health, carried by each ping and pong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PingInfo {
    /// The ping's sequence number, which its pong echoes (see `link`).
    pub sequence: u64,
    pub wall_time: WallTime,
    pub health: HostHealth,
}

/// The conditions that make a host a poor leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostHealth {
    pub is_disk_full: bool,
    /// Whether a write of the host's log has stalled recently.
    pub is_disk_slow: bool,
    /// The peers that do not respond to the host.
    pub unreachable_peers: Vec<NodeId>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fragment<'a> {
    /// The ID that the sender gave to the message that this fragment is part of.
    pub message_id: u64,
    pub message_length: usize,
    pub offset: usize,
    pub bytes: &'a [u8],
}

/// A member's description of its group (creation settings and membership), sent to a host that looks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupInfo {
    pub founding_record: FoundingRecord,
    pub roster: Roster,
    /// Whether the group may have held an election.
    pub may_have_held_election: bool,
    /// Whether the membership is settled: each of the group's Raft logs has the requested voters and a leader that the
    /// sender follows.
    pub has_converged: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GroupMsg<'a> {
    /// A Raft message for one of the group's logs (`lane`).
    Raft { lane: u16, message: Message },
    /// Asks the leader of one of the group's logs (`lane`) to append an entry dated `target_timestamp` or later. The logs are
    /// merged by timestamp, so the sender cannot order the other logs' entries up to that time without it.
    AdvanceLane { lane: u16, target_timestamp: WallTime },
    /// The lane's leader offers a snapshot that ends at `lane_index` in the lane's log, and at `merged_index` in the
    /// merged order of all lanes.
    SnapshotOffer { lane: u16, lane_index: Index, merged_index: Index },
    /// Requests a chunk of the recipient's snapshot and `further_count` after it.
    /// Acknowledges the chunks before. The requester picks a random transfer id.
    FetchChunk { transfer_id: u64, sequence: u64, further_count: u64 },
    /// Answers a fetch. An empty chunk ends the snapshot.
    SnapshotChunk { transfer_id: u64, sequence: u64, bytes: &'a [u8] },
    /// Reports that the sender has fetched `chunk_count` chunks of a snapshot, and will need the log after it.
    FetchProgress { transfer_id: u64, chunk_count: u64 },
    /// Answers a repeated request for a snapshot chunk that is still being read or in flight.
    ChunkPending { transfer_id: u64 },
    /// No further chunk will come, because the snapshot cannot be read (`has_failed`) or the transfer is unknown.
    TransferEnded { transfer_id: u64, has_failed: bool },
    /// The lane's leader reports that every member has its log up to `index`.
    CommonIndex { lane: u16, index: Index },
    /// The leader rejects a membership change that the recipient proposed.
    ChangeDenied { proposal_id: ProposalId, denial: MembershipDenial },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MembershipDenial {
    Veto(String),
    MembersDiffer(Members),
}

impl From<MembershipDenial> for Reason {
    fn from(denial: MembershipDenial) -> Self {
        match denial {
            MembershipDenial::Veto(text) => Self::Vetoed(text),
            MembershipDenial::MembersDiffer(members) => Self::MembersDiffer(members),
        }
    }
}

const KIND_PING: u8 = 1;
const KIND_PONG: u8 = 2;
const KIND_DISCOVER: u8 = 3;
const KIND_UNINITIALIZED: u8 = 4;
const KIND_GROUP_INFO: u8 = 5;
const KIND_NOT_RUNNING: u8 = 6;
const KIND_RAFT: u8 = 7;
const KIND_ADVANCE_LANE: u8 = 8;
const KIND_SNAPSHOT_OFFER: u8 = 9;
const KIND_FETCH_CHUNK: u8 = 10;
const KIND_SNAPSHOT_CHUNK: u8 = 11;
const KIND_FRAGMENT: u8 = 12;
const KIND_CHUNK_PENDING: u8 = 13;
const KIND_CHANGE_DENIED: u8 = 14;
const KIND_FETCH_PROGRESS: u8 = 15;
const KIND_TRANSFER_ENDED: u8 = 16;
const KIND_COMMON_INDEX: u8 = 17;
const KIND_JOIN_VETOED: u8 = 18;

impl<'a> Frame<'a> {
    pub(crate) fn encode_head(sender: &SenderInfo<'_>, to: Option<NodeId>, out: &mut Vec<u8>) {
        out.push(VERSION);
        out.put_u64(sender.node.0);
        out.put_u64(sender.boot_id);
        out.put_bytes(sender.address.as_bytes());
        out.put_u64(to.map_or(0, |to| to.0));
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        reader.check_version()?;
        let (node, boot_id) = (reader.read_node()?, reader.u64()?);
        let sender = SenderInfo { node, boot_id, address: reader.read_address()? };
        let to = Some(NodeId(reader.u64()?)).filter(|to| to.0 != 0);
        Ok(Self { sender, to, messages: Self::decode_messages(reader.0)? })
    }

    pub(crate) fn decode_messages(
        bytes: &'a [u8],
    ) -> Result<Vec<(GroupId, HostMsg<'a>)>, Malformed> {
        let (mut reader, mut messages) = (Reader(bytes), Vec::new());
        while !reader.is_empty() {
            let (kind, group, body) = (reader.u8()?, GroupId(reader.u32()?), reader.read_bytes()?);
            messages.extend(HostMsg::decode(kind, Reader(body))?.map(|message| (group, message)));
        }
        Ok(messages)
    }
}

impl<'a> HostMsg<'a> {
    pub(crate) fn encode(&self, group: GroupId, out: &mut Vec<u8>) {
        out.push(self.kind());
        out.put_u32(group.0);
        out.put_nested(|out| match self {
            Self::NotRunning | Self::Uninitialized(None) => {}
            Self::Ping(info) | Self::Pong(info) => info.encode(out),
            Self::Fragment(piece) => {
                out.put_u64(piece.message_id);
                out.put_u32(length_u32(piece.message_length));
                out.put_u32(length_u32(piece.offset));
                out.extend_from_slice(piece.bytes);
            }
            Self::Discover { wants_to_join } => out.push((*wants_to_join).into()),
            Self::JoinVetoed(text) => out.put_bytes(text.as_bytes()),
            Self::Uninitialized(Some(founding)) => encode_initial_config(founding, out),
            Self::GroupInfo(description) => {
                description.founding_record.encode(out);
                description.roster.encode(out);
                out.extend(
                    [description.may_have_held_election, description.has_converged].map(u8::from),
                );
            }
            Self::Group { unique_id, body } => {
                out.put_u64(*unique_id);
                body.encode(out);
            }
        });
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Ping(_) => KIND_PING,
            Self::Pong(_) => KIND_PONG,
            Self::Fragment(_) => KIND_FRAGMENT,
            Self::Discover { .. } => KIND_DISCOVER,
            Self::Uninitialized(_) => KIND_UNINITIALIZED,
            Self::GroupInfo(_) => KIND_GROUP_INFO,
            Self::NotRunning => KIND_NOT_RUNNING,
            Self::Group { body: GroupMsg::Raft { .. }, .. } => KIND_RAFT,
            Self::Group { body: GroupMsg::AdvanceLane { .. }, .. } => KIND_ADVANCE_LANE,
            Self::Group { body: GroupMsg::SnapshotOffer { .. }, .. } => KIND_SNAPSHOT_OFFER,
            Self::Group { body: GroupMsg::FetchChunk { .. }, .. } => KIND_FETCH_CHUNK,
            Self::Group { body: GroupMsg::SnapshotChunk { .. }, .. } => KIND_SNAPSHOT_CHUNK,
            Self::Group { body: GroupMsg::ChunkPending { .. }, .. } => KIND_CHUNK_PENDING,
            Self::Group { body: GroupMsg::FetchProgress { .. }, .. } => KIND_FETCH_PROGRESS,
            Self::Group { body: GroupMsg::ChangeDenied { .. }, .. } => KIND_CHANGE_DENIED,
            Self::Group { body: GroupMsg::TransferEnded { .. }, .. } => KIND_TRANSFER_ENDED,
            Self::Group { body: GroupMsg::CommonIndex { .. }, .. } => KIND_COMMON_INDEX,
            Self::JoinVetoed(_) => KIND_JOIN_VETOED,
        }
    }

    /// Decodes a message. Returns `None` for an unknown kind, which must be skipped during a rolling upgrade.
    fn decode(kind: u8, mut body: Reader<'a>) -> Result<Option<Self>, Malformed> {
        Ok(Some(match kind {
            KIND_PING => Self::Ping(PingInfo::decode(body)?),
            KIND_PONG => Self::Pong(PingInfo::decode(body)?),
            KIND_FRAGMENT => Self::Fragment(Fragment {
                message_id: body.u64()?,
                message_length: body.u32()? as usize,
                offset: body.u32()? as usize,
                bytes: body.0,
            }),
            KIND_DISCOVER => Self::Discover { wants_to_join: body.read_bool()? },
            KIND_UNINITIALIZED if body.is_empty() => Self::Uninitialized(None),
            KIND_UNINITIALIZED => Self::Uninitialized(Some(decode_initial_config(&mut body)?)),
            KIND_GROUP_INFO => Self::GroupInfo(Box::new(GroupInfo {
                founding_record: FoundingRecord::decode(&mut body)?,
                roster: Roster::decode(&mut body)?,
                may_have_held_election: body.read_bool()?,
                has_converged: body.read_bool()?,
            })),
            KIND_NOT_RUNNING => Self::NotRunning,
            KIND_JOIN_VETOED => {
                Self::JoinVetoed(String::from_utf8_lossy(body.read_bytes()?).into())
            }
            KIND_RAFT..=KIND_SNAPSHOT_CHUNK | KIND_CHUNK_PENDING..=KIND_COMMON_INDEX => {
                Self::Group { unique_id: body.u64()?, body: GroupMsg::decode(kind, body)? }
            }
            _ => return Ok(None),
        }))
    }
}

impl PingInfo {
    fn encode(&self, out: &mut Vec<u8>) {
        let HostHealth { is_disk_full, is_disk_slow, unreachable_peers } = &self.health;
        out.put_u64(self.sequence);
        out.put_u64(self.wall_time.0);
        out.extend([*is_disk_full, *is_disk_slow].map(u8::from));
        out.put_u32(length_u32(unreachable_peers.len()));
        for node in unreachable_peers {
            out.put_u64(node.0);
        }
    }

    fn decode(mut body: Reader<'_>) -> Result<Self, Malformed> {
        let (sequence, wall_time) = (body.u64()?, WallTime(body.u64()?));
        let (is_disk_full, is_disk_slow) = (body.read_bool()?, body.read_bool()?);
        let unreachable_peers =
            (0..body.u32()?).map(|_| body.read_node()).collect::<Result<_, _>>()?;
        let health = HostHealth { is_disk_full, is_disk_slow, unreachable_peers };
        Ok(Self { sequence, wall_time, health })
    }
}

impl<'a> GroupMsg<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Raft { lane, message } => {
                out.put_u16(*lane);
                message.encode(out);
            }
            Self::AdvanceLane { lane, target_timestamp } => {
                out.put_u16(*lane);
                out.put_u64(target_timestamp.0);
            }
            Self::SnapshotOffer { lane, lane_index, merged_index } => {
                out.put_u16(*lane);
                out.put_u64(lane_index.0);
                out.put_u64(merged_index.0);
            }
            Self::FetchChunk { transfer_id, sequence, further_count: 0 }
            | Self::FetchProgress { transfer_id, chunk_count: sequence } => {
                out.put_u64(*transfer_id);
                out.put_u64(*sequence);
            }
            Self::FetchChunk { transfer_id, sequence, further_count } => {
                out.put_u64(*transfer_id);
                out.put_u64(*sequence);
                out.put_u64(*further_count);
            }
            Self::TransferEnded { transfer_id, has_failed } => {
                out.put_u64(*transfer_id);
                out.push((*has_failed).into());
            }
            Self::CommonIndex { lane, index } => {
                out.put_u16(*lane);
                out.put_u64(index.0);
            }
            Self::ChangeDenied { proposal_id, denial } => {
                out.put_u64(proposal_id.proposer_id);
                out.put_u64(proposal_id.attempt);
                out.push(matches!(denial, MembershipDenial::Veto(_)).into());
                match denial {
                    MembershipDenial::Veto(text) => out.put_bytes(text.as_bytes()),
                    MembershipDenial::MembersDiffer(members) => out.put_members(members),
                }
            }
            Self::ChunkPending { transfer_id } => out.put_u64(*transfer_id),
            Self::SnapshotChunk { transfer_id, sequence, bytes } => {
                out.put_u64(*transfer_id);
                out.put_u64(*sequence);
                out.extend_from_slice(bytes);
            }
        }
    }

    fn decode(kind: u8, mut body: Reader<'a>) -> Result<Self, Malformed> {
        Ok(match kind {
            KIND_RAFT => Self::Raft {
                lane: body.u16()?,
                message: Message::decode(body.0).map_err(|_| Malformed::Invalid("Raft message"))?,
            },
            KIND_ADVANCE_LANE => {
                Self::AdvanceLane { lane: body.u16()?, target_timestamp: WallTime(body.u64()?) }
            }
            KIND_SNAPSHOT_OFFER => Self::SnapshotOffer {
                lane: body.u16()?,
                lane_index: Index(body.u64()?),
                merged_index: Index(body.u64()?),
            },
            KIND_FETCH_CHUNK => Self::FetchChunk {
                transfer_id: body.u64()?,
                sequence: body.u64()?,
                further_count: body.trailing_u64()?.unwrap_or(0),
            },
            KIND_TRANSFER_ENDED => {
                Self::TransferEnded { transfer_id: body.u64()?, has_failed: body.read_bool()? }
            }
            KIND_COMMON_INDEX => Self::CommonIndex { lane: body.u16()?, index: Index(body.u64()?) },
            KIND_CHANGE_DENIED => Self::ChangeDenied {
                proposal_id: ProposalId { proposer_id: body.u64()?, attempt: body.u64()? },
                denial: if body.read_bool()? {
                    MembershipDenial::Veto(String::from_utf8_lossy(body.read_bytes()?).into())
                } else {
                    MembershipDenial::MembersDiffer(body.read_members()?)
                },
            },
            KIND_FETCH_PROGRESS => {
                Self::FetchProgress { transfer_id: body.u64()?, chunk_count: body.u64()? }
            }
            KIND_CHUNK_PENDING => Self::ChunkPending { transfer_id: body.u64()? },
            _ => Self::SnapshotChunk {
                transfer_id: body.u64()?,
                sequence: body.u64()?,
                bytes: body.0,
            },
        })
    }
}
