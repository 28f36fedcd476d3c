//! A snapshot's header: its group, its place in the log, and the members there.

use std::ops::Range;

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, CoreId, GroupId, Incarnation, Index, NodeId, Term, WallTime};

use super::{SnapshotError, WORD};
use crate::Identity;
use crate::field::{put, u16_at, u32_at, u64_at};

/// What a snapshot is of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// Who made it. An installed one may come from another node.
    pub identity: Identity,
    /// The group.
    pub group: GroupId,
    /// The last entry it covers.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// That entry's time stamp.
    pub timestamp: WallTime,
    /// The voters at that entry.
    pub voters: Vec<NodeId>,
    /// The voters that a change under way replaces; empty otherwise.
    pub outgoing: Vec<NodeId>,
    /// The learners at that entry.
    pub learners: Vec<NodeId>,
    /// The voters to be, while they catch up; empty otherwise.
    pub voters_next: Vec<NodeId>,
    /// Which incarnation of a member counts, for those of which it is said.
    pub incarnations: Vec<(NodeId, Incarnation)>,
    /// Of a group with several lanes: the moment of their merged order. Opaque here; empty of other groups.
    pub cut: Vec<u8>,
}

pub(super) fn encode_header(header: &SnapshotHeader) -> Vec<u8> {
    // The log is trimmed once a snapshot is written, long before anybody reads it.
    assert!(header.cut.len() <= CUT_BYTES_MAX, "a cut of {} bytes", header.cut.len());
    let members = [&header.voters, &header.outgoing, &header.learners, &header.voters_next];
    let count: usize = members.iter().map(|list| list.len()).sum();
    let mut bytes = vec![0; HEADER_BYTES + (count + 2 * header.incarnations.len()) * WORD];
    put(&mut bytes, AT_MAGIC, MAGIC);
    let version = if header.cut.is_empty() { VERSION } else { VERSION_WITH_CUT };
    put(&mut bytes, AT_VERSION, &version.to_le_bytes());
    put(&mut bytes, AT_CLUSTER, &header.identity.cluster.0.to_le_bytes());
    put(&mut bytes, AT_NODE, &header.identity.node.0.to_le_bytes());
    put(&mut bytes, AT_INCARNATION, &header.identity.incarnation.0.to_le_bytes());
    put(&mut bytes, AT_INDEX, &header.index.0.to_le_bytes());
    put(&mut bytes, AT_TERM, &header.term.0.to_le_bytes());
    put(&mut bytes, AT_TIMESTAMP, &header.timestamp.0.to_le_bytes());
    put(&mut bytes, AT_GROUP, &header.group.0.to_le_bytes());
    put(&mut bytes, AT_CORE, &header.identity.core.0.to_le_bytes());
    for (list, at) in members.iter().zip(AT_COUNTS) {
        let count = u16::try_from(list.len()).expect("a group has few members");
        put(&mut bytes, at, &count.to_le_bytes());
    }
    for (position, node) in members.into_iter().flatten().enumerate() {
        put(&mut bytes, HEADER_BYTES + position * WORD, &node.0.to_le_bytes());
    }
    let known = u16::try_from(header.incarnations.len()).expect("a group has few members");
    put(&mut bytes, AT_INCARNATIONS, &known.to_le_bytes());
    for (position, (node, incarnation)) in header.incarnations.iter().enumerate() {
        let at = HEADER_BYTES + (count + 2 * position) * WORD;
        put(&mut bytes, at, &node.0.to_le_bytes());
        put(&mut bytes, at + WORD, &incarnation.0.to_le_bytes());
    }
    if !header.cut.is_empty() {
        bytes.extend_from_slice(&(header.cut.len() as u64).to_le_bytes());
        bytes.extend_from_slice(&header.cut);
        bytes.resize(bytes.len().next_multiple_of(WORD), 0);
    }
    let crc = crc32c(&bytes[CHECKED_FROM..]);
    put(&mut bytes, AT_CRC, &crc.to_le_bytes());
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
    let (found, expected) = (u32_at(fixed, AT_VERSION), VERSION_WITH_CUT);
    if found != expected && found != VERSION {
        return Err(SnapshotError::Version { found, expected });
    }
    let counts = AT_COUNTS.map(|at| usize::from(u16_at(fixed, at)));
    let (members, known) =
        (counts.iter().sum::<usize>(), usize::from(u16_at(fixed, AT_INCARNATIONS)));
    let nodes_end = HEADER_BYTES + (members + 2 * known) * WORD;
    let cut = if found == VERSION { 0..0 } else { cut_behind(bytes, nodes_end)? };
    let end = cut.end.next_multiple_of(WORD).max(nodes_end);
    let header = bytes.get(..end).ok_or(SnapshotError::Truncated { offset: 0 })?;
    if crc32c(&header[CHECKED_FROM..]) != u32_at(header, AT_CRC) {
        return Err(SnapshotError::Damaged { offset: 0 });
    }
    let mut nodes =
        header[HEADER_BYTES..nodes_end].chunks_exact(WORD).map(|node| NodeId(u64_at(node, 0)));
    let [voters, outgoing, learners, voters_next] =
        counts.map(|count| nodes.by_ref().take(count).collect());
    let pairs = header[HEADER_BYTES + members * WORD..nodes_end].chunks_exact(2 * WORD);
    let incarnations =
        pairs.map(|pair| (NodeId(u64_at(pair, 0)), Incarnation(u64_at(pair, WORD)))).collect();
    let header = SnapshotHeader {
        identity: Identity {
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
        outgoing,
        learners,
        voters_next,
        incarnations,
        cut: header[cut].to_vec(),
    };
    Ok((header, end))
}

/// Where the moment of the lanes' merged order stands, behind the nodes and its length.
fn cut_behind(bytes: &[u8], nodes_end: usize) -> Result<Range<usize>, SnapshotError> {
    let begins = nodes_end + WORD;
    let length = bytes.get(nodes_end..begins).ok_or(SnapshotError::Truncated { offset: 0 })?;
    let length = usize::try_from(u64_at(length, 0)).ok().filter(|&length| length <= CUT_BYTES_MAX);
    Ok(begins..begins + length.ok_or(SnapshotError::Damaged { offset: 0 })?)
}

const MAGIC: &[u8; 8] = b"SUNSTSNP";
/// Of a group with one lane.
const VERSION: u32 = 1;
/// Of one with several: what follows the nodes is of it alone.
const VERSION_WITH_CUT: u32 = 2;
/// More lanes and nodes than there are: a length that is damaged must not pass for bytes that are yet to come.
const CUT_BYTES_MAX: usize = 16 << 20;

const AT_MAGIC: usize = 0;
const AT_VERSION: usize = 8;
pub(super) const AT_CRC: usize = 12;
/// The checksum covers everything after itself, the members included.
pub(super) const CHECKED_FROM: usize = 16;
const AT_CLUSTER: usize = 16;
const AT_NODE: usize = 24;
const AT_INCARNATION: usize = 32;
const AT_INDEX: usize = 40;
const AT_TERM: usize = 48;
const AT_TIMESTAMP: usize = 56;
const AT_GROUP: usize = 64;
const AT_CORE: usize = 68;
const AT_COUNTS: [usize; 4] = [70, 72, 74, 76];
const AT_INCARNATIONS: usize = 78;
pub(super) const HEADER_BYTES: usize = 80;
