//! A snapshot's header: its group, its log position, and the membership at that position.

use std::ops::Range;

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, CoreId, GroupId, Incarnation, Index, NodeId, Term, WallTime};

use super::{ALIGNMENT, SnapshotError};
use crate::LogOwner;
use crate::field::{put_at, u16_at, u32_at, u64_at};

/// A snapshot's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The snapshot's creator, which may be another node for an installed snapshot.
    pub creator: LogOwner,
    /// The Raft group whose state the snapshot holds.
    pub group: GroupId,
    /// The index of the last entry that the snapshot covers.
    pub index: Index,
    /// The term of the last covered entry.
    pub term: Term,
    /// The timestamp of the last covered entry.
    pub timestamp: WallTime,
    /// The voters as of the snapshot.
    pub voters: Vec<NodeId>,
    /// The old voters during joint consensus; otherwise empty.
    pub old_voters: Vec<NodeId>,
    /// The learners as of the snapshot.
    pub learners: Vec<NodeId>,
    /// The target voters of a pending membership change, while they catch up; otherwise empty.
    pub voters_next: Vec<NodeId>,
    /// For each member that has one recorded, the ID of its accepted data directory, which changes on reformatting.
    pub incarnations: Vec<(NodeId, Incarnation)>,
    /// How far the snapshot covers each Raft log (lane) of a multi-leader group. Opaque here; empty for other groups.
    pub lane_positions: Vec<u8>,
}

pub(super) fn encode_header(header: &SnapshotHeader) -> Vec<u8> {
    // Check the size now. By the time a reader rejected the snapshot, the log entries that it replaces would be gone.
    let cut_bytes = header.lane_positions.len();
    assert!(cut_bytes <= LANE_POSITIONS_BYTES_MAX, "a cut of {cut_bytes} bytes");
    let members = [&header.voters, &header.old_voters, &header.learners, &header.voters_next];
    let count: usize = members.iter().map(|list| list.len()).sum();
    let mut bytes = vec![0; HEADER_BYTES + (count + 2 * header.incarnations.len()) * ALIGNMENT];
    put_at(&mut bytes, AT_MAGIC, MAGIC);
    let version = if header.lane_positions.is_empty() { VERSION } else { VERSION_MULTI_LANE };
    put_at(&mut bytes, AT_VERSION, &version.to_le_bytes());
    put_at(&mut bytes, AT_CLUSTER, &header.creator.cluster.0.to_le_bytes());
    put_at(&mut bytes, AT_NODE, &header.creator.node.0.to_le_bytes());
    put_at(&mut bytes, AT_INCARNATION, &header.creator.incarnation.0.to_le_bytes());
    put_at(&mut bytes, AT_INDEX, &header.index.0.to_le_bytes());
    put_at(&mut bytes, AT_TERM, &header.term.0.to_le_bytes());
    put_at(&mut bytes, AT_TIMESTAMP, &header.timestamp.0.to_le_bytes());
    put_at(&mut bytes, AT_GROUP, &header.group.0.to_le_bytes());
    put_at(&mut bytes, AT_CORE, &header.creator.core.0.to_le_bytes());
    for (list, at) in members.iter().zip(AT_MEMBER_COUNTS) {
        let count = u16::try_from(list.len()).expect("a group has few members");
        put_at(&mut bytes, at, &count.to_le_bytes());
    }
    for (position, node) in members.into_iter().flatten().enumerate() {
        put_at(&mut bytes, HEADER_BYTES + position * ALIGNMENT, &node.0.to_le_bytes());
    }
    let known = u16::try_from(header.incarnations.len()).expect("a group has few members");
    put_at(&mut bytes, AT_INCARNATION_COUNT, &known.to_le_bytes());
    for (position, (node, incarnation)) in header.incarnations.iter().enumerate() {
        let at = HEADER_BYTES + (count + 2 * position) * ALIGNMENT;
        put_at(&mut bytes, at, &node.0.to_le_bytes());
        put_at(&mut bytes, at + ALIGNMENT, &incarnation.0.to_le_bytes());
    }
    if !header.lane_positions.is_empty() {
        bytes.extend_from_slice(&(header.lane_positions.len() as u64).to_le_bytes());
        bytes.extend_from_slice(&header.lane_positions);
        bytes.resize(bytes.len().next_multiple_of(ALIGNMENT), 0);
    }
    let crc = crc32c(&bytes[CRC_INPUT_START..]);
    put_at(&mut bytes, AT_CRC, &crc.to_le_bytes());
    debug_assert_eq!(decode_header(&bytes), Ok((header.clone(), bytes.len())));
    bytes
}

/// Reads the header; returns it and where the first chunk begins.
pub(super) fn decode_header(bytes: &[u8]) -> Result<(SnapshotHeader, usize), SnapshotError> {
    let magic = &bytes[..bytes.len().min(MAGIC.len())];
    if !MAGIC.starts_with(magic) {
        return Err(SnapshotError::NotASnapshot);
    }
    let fixed = bytes.get(..HEADER_BYTES).ok_or(SnapshotError::Truncated { offset: 0 })?;
    let (found, expected) = (u32_at(fixed, AT_VERSION), VERSION_MULTI_LANE);
    if found != expected && found != VERSION {
        return Err(SnapshotError::UnknownVersion { found, expected });
    }
    let counts = AT_MEMBER_COUNTS.map(|at| usize::from(u16_at(fixed, at)));
    let (members, known) =
        (counts.iter().sum::<usize>(), usize::from(u16_at(fixed, AT_INCARNATION_COUNT)));
    let nodes_end = HEADER_BYTES + (members + 2 * known) * ALIGNMENT;
    let cut = if found == VERSION { 0..0 } else { lane_positions_range(bytes, nodes_end)? };
    let end = cut.end.next_multiple_of(ALIGNMENT).max(nodes_end);
    let header = bytes.get(..end).ok_or(SnapshotError::Truncated { offset: 0 })?;
    if crc32c(&header[CRC_INPUT_START..]) != u32_at(header, AT_CRC) {
        return Err(SnapshotError::Damaged { offset: 0 });
    }
    let (words, _) = header[HEADER_BYTES..nodes_end].as_chunks::<ALIGNMENT>();
    let mut nodes = words.iter().map(|node| NodeId(u64_at(node, 0)));
    let [voters, old_voters, learners, voters_next] =
        counts.map(|count| nodes.by_ref().take(count).collect());
    let pairs = words[members..].as_chunks().0.iter();
    let incarnations =
        pairs.map(|[node, disk]| (NodeId(u64_at(node, 0)), Incarnation(u64_at(disk, 0)))).collect();
    let header = SnapshotHeader {
        creator: LogOwner {
            cluster: ClusterId(u64_at(header, AT_CLUSTER)),
            node: NodeId(u64_at(header, AT_NODE)),
            incarnation: Incarnation(u64_at(header, AT_INCARNATION)),
            core: CoreId(u16_at(header, AT_CORE)),
        },
        group: GroupId(u32_at(header, AT_GROUP)),
        index: Index(u64_at(header, AT_INDEX)),
        term: Term(u64_at(header, AT_TERM)),
        timestamp: WallTime(u64_at(header, AT_TIMESTAMP)),
        voters,
        old_voters,
        learners,
        voters_next,
        incarnations,
        lane_positions: header[cut].to_vec(),
    };
    Ok((header, end))
}

/// Returns where the header stores a multi-leader group's log positions: after the member lists and a length.
fn lane_positions_range(bytes: &[u8], nodes_end: usize) -> Result<Range<usize>, SnapshotError> {
    let begins = nodes_end + ALIGNMENT;
    let length = bytes.get(nodes_end..begins).ok_or(SnapshotError::Truncated { offset: 0 })?;
    let length = usize::try_from(u64_at(length, 0)).ok();
    let length = length.filter(|&length| length <= LANE_POSITIONS_BYTES_MAX);
    Ok(begins..begins + length.ok_or(SnapshotError::Damaged { offset: 0 })?)
}

const MAGIC: &[u8; 8] = b"SUNSTSNP";
/// The snapshot format version for an ordinary group, which has a single Raft log.
const VERSION: u32 = 1;
/// The format version for a multi-lane group, which adds each lane's log position after the member lists.
const VERSION_MULTI_LANE: u32 = 2;
/// A generous size limit for a multi-leader group's encoded log positions. Without it, a corrupt length would make the
/// parser wait for more input.
const LANE_POSITIONS_BYTES_MAX: usize = 16 << 20;

const AT_MAGIC: usize = 0;
const AT_VERSION: usize = 8;
pub(super) const AT_CRC: usize = 12;
/// The offset of the first checksummed byte. The checksum covers the rest of the header and the member lists.
pub(super) const CRC_INPUT_START: usize = 16;
const AT_CLUSTER: usize = 16;
const AT_NODE: usize = 24;
const AT_INCARNATION: usize = 32;
const AT_INDEX: usize = 40;
const AT_TERM: usize = 48;
const AT_TIMESTAMP: usize = 56;
const AT_GROUP: usize = 64;
const AT_CORE: usize = 68;
const AT_MEMBER_COUNTS: [usize; 4] = [70, 72, 74, 76];
const AT_INCARNATION_COUNT: usize = 78;
pub(super) const HEADER_BYTES: usize = 80;
