//! How far a multi-leader group's logs are merged, as stored in a snapshot. Format: `schema/snapshot.md`.

use std::collections::BTreeMap;

use sunstar_base::{Bytes, GroupId, Index, Term, WallTime};

use super::{Content, Entry};

/// The size of the fixed fields that precede the per-lane positions in an encoded `Cut`.
const HEADER_BYTES: usize = 16;
const LANE_POSITION_BYTES: usize = 32;

/// A consistent position in the merged order: the last merged entry of each lane.
///
/// A snapshot stores the cut at which it was taken, and all lanes' logs resume after it. Inconsistent lane positions
/// would lose entries or apply them twice.
///
/// The cut depends only on the merged index, so it is the same on all replicas regardless of arrival order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The total number of entries, from all lanes' logs, in the merged order up to this position.
    pub index: Index,
    /// The highest ID of any lane that has ever been active in the group.
    pub newest: GroupId,
    /// The last merged entry of each active lane. Never empty.
    pub lanes: BTreeMap<GroupId, Point>,
}

/// The last merged entry of one of a multi-leader group's Raft logs (lanes). It is that log's snapshot position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// The index of the lane's last merged entry, or 0 if there is none yet.
    pub index: Index,
    /// The term of the lane's last merged entry.
    pub term: Term,
    /// The timestamp of the lane's last merged entry.
    pub timestamp: WallTime,
    /// The lane's encoded membership as of its last merged entry. Empty if the log has no configuration entry yet.
    pub configuration: Bytes,
}

impl Cut {
    /// Returns the position before any entry, for a group with these lanes in their initial configuration.
    ///
    /// # Panics
    /// If `lanes` is empty.
    pub fn first(lanes: impl IntoIterator<Item = GroupId>) -> Self {
        let lanes: BTreeMap<_, _> =
            lanes.into_iter().map(|lane| (lane, Point::default())).collect();
        let (&newest, _) = lanes.last_key_value().expect("nothing is merged without lanes");
        Self { index: Index::ZERO, newest, lanes }
    }
}

/// Why a snapshot's record of how far each log was merged (a `Cut`) cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CutError {
    /// The input is truncated or has trailing bytes.
    #[error("the places of a group's lanes have a wrong length")]
    Length,
    /// The list of the group's Raft logs (lanes) is empty or not sorted by ID.
    #[error("the places of a group's lanes are not in order")]
    Lanes,
}

impl Cut {
    /// Encodes how far each of the group's Raft logs has been merged, for a snapshot header.
    pub fn encode(&self) -> Vec<u8> {
        let count = u32::try_from(self.lanes.len()).expect("lanes are few");
        let mut out = Vec::with_capacity(HEADER_BYTES + self.lanes.len() * LANE_POSITION_BYTES);
        out.extend_from_slice(&self.index.0.to_le_bytes());
        out.extend_from_slice(&self.newest.0.to_le_bytes());
        out.extend_from_slice(&count.to_le_bytes());
        for (lane, Point { index, term, timestamp, configuration }) in &self.lanes {
            let length = u32::try_from(configuration.len()).expect("a configuration is short");
            out.extend_from_slice(&lane.0.to_le_bytes());
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(&index.0.to_le_bytes());
            out.extend_from_slice(&term.0.to_le_bytes());
            out.extend_from_slice(&timestamp.0.to_le_bytes());
            out.extend_from_slice(configuration);
        }
        out
    }

    /// Decodes the part of a snapshot header that gives the snapshot's position in each of the group's Raft logs.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, CutError> {
        let (head, mut rest) = bytes.split_at_checked(HEADER_BYTES).ok_or(CutError::Length)?;
        let (count, mut lanes) = (u32_at(head, 12), BTreeMap::new());
        for _ in 0..count {
            let (point, behind) =
                rest.split_at_checked(LANE_POSITION_BYTES).ok_or(CutError::Length)?;
            let length = u32_at(point, 4) as usize;
            let (configuration, behind) =
                behind.split_at_checked(length).ok_or(CutError::Length)?;
            rest = behind;
            let lane = GroupId(u32_at(point, 0));
            if lanes.last_key_value().is_some_and(|(last, _)| *last >= lane) {
                return Err(CutError::Lanes);
            }
            let index = Index(u64_at(point, 8));
            let (term, timestamp) = (Term(u64_at(point, 16)), WallTime(u64_at(point, 24)));
            let configuration = Bytes::copy_of(configuration);
            lanes.insert(lane, Point { index, term, timestamp, configuration });
        }
        let newest = GroupId(u32_at(head, 8));
        match lanes.last_key_value() {
            _ if !rest.is_empty() => Err(CutError::Length),
            Some((last, _)) if *last <= newest => {
                Ok(Self { index: Index(u64_at(head, 0)), newest, lanes })
            }
            _ => Err(CutError::Lanes),
        }
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("within what was split off"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("within what was split off"))
}

impl Point {
    /// Advances this position in one Raft log to its next entry, `entry`, which has been merged or skipped.
    pub(super) fn advance_to_entry(&mut self, entry: &Entry) {
        let Entry { index, term, timestamp, content } = entry;
        assert!(*index == self.index.next(), "entry {index} merged after {}", self.index);
        (self.index, self.term, self.timestamp) = (*index, *term, *timestamp);
        if let Content::Configuration(bytes) = content {
            self.configuration = bytes.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_round_trips_and_malformed_input_is_rejected() {
        let point = |index: u64, configuration: &[u8]| Point {
            index: Index(index),
            term: Term(index + 1),
            timestamp: WallTime(index << 40),
            configuration: Bytes::copy_of(configuration),
        };
        let lanes = [(GroupId(5), point(7, b"nodes")), (GroupId(9), point(0, b""))].into();
        let cut = Cut { index: Index(12), newest: GroupId(11), lanes };
        let bytes = cut.encode();
        assert_eq!(Cut::decode(&bytes), Ok(cut.clone()));
        for length in 0..bytes.len() {
            assert_eq!(Cut::decode(&bytes[..length]), Err(CutError::Length), "{length}");
        }
        assert_eq!(Cut::decode(&[&bytes[..], b"x"].concat()), Err(CutError::Length));
        let newest = Cut { newest: GroupId(8), ..cut.clone() };
        assert_eq!(Cut::decode(&newest.encode()), Err(CutError::Lanes), "a lane that is to come");
        let empty = Cut { lanes: BTreeMap::new(), ..cut };
        assert_eq!(Cut::decode(&empty.encode()), Err(CutError::Lanes));
    }
}
