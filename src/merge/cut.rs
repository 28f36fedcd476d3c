//! One moment of the merged order, as a snapshot names it. Format: `schema/snapshot.md`.

use std::collections::BTreeMap;

use sunstar_base::{Bytes, GroupId, Index, Term, WallTime};

use super::{Content, Entry};

/// Bytes of the numbers before the lanes, and of those of each lane.
const HEAD_BYTES: usize = 16;
const POINT_BYTES: usize = 32;

/// One moment of the merged order: how far each lane is merged there.
///
/// A snapshot of the state holds the cut at which it was taken, and the logs of all lanes go on behind it. Two
/// lanes at different moments would lose what lies between, or have it happen twice.
///
/// It is a function of the place alone: all replicas have the same one there, whatever reached them when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// Entries merged until then.
    pub index: Index,
    /// The lane with the highest id that ever took part.
    pub newest: GroupId,
    /// Those that take part: at least one.
    pub lanes: BTreeMap<GroupId, Point>,
}

/// The last entry of a lane that is merged: what a snapshot of the lane's log says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Point {
    /// Its index; 0 before the first.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// Its timestamp.
    pub timestamp: WallTime,
    /// The nodes that hold the lane at that entry, encoded; empty where the log has not named any.
    pub configuration: Bytes,
}

impl Cut {
    /// The moment before the first entry of a group with these lanes, which all have the configuration that they
    /// began with.
    ///
    /// # Panics
    /// If there are none.
    pub fn first(lanes: impl IntoIterator<Item = GroupId>) -> Self {
        let lanes: BTreeMap<_, _> =
            lanes.into_iter().map(|lane| (lane, Point::default())).collect();
        let (&newest, _) = lanes.last_key_value().expect("nothing is merged without lanes");
        Self { index: Index::ZERO, newest, lanes }
    }
}

/// Why bytes are no moment of a merged order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CutError {
    /// They end too early, or go on too long.
    #[error("the places of a group's lanes have a wrong length")]
    Length,
    /// There are none, or they are not in order.
    #[error("the places of a group's lanes are not in order")]
    Lanes,
}

impl Cut {
    /// As a snapshot has it.
    pub fn encode(&self) -> Vec<u8> {
        let count = u32::try_from(self.lanes.len()).expect("lanes are few");
        let mut out = Vec::with_capacity(HEAD_BYTES + self.lanes.len() * POINT_BYTES);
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

    /// Reads what a snapshot has.
    ///
    /// # Errors
    /// If the bytes are nothing of the kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, CutError> {
        let (head, mut rest) = bytes.split_at_checked(HEAD_BYTES).ok_or(CutError::Length)?;
        let (count, mut lanes) = (word(head, 12), BTreeMap::new());
        for _ in 0..count {
            let (point, behind) = rest.split_at_checked(POINT_BYTES).ok_or(CutError::Length)?;
            let length = word(point, 4) as usize;
            let (configuration, behind) =
                behind.split_at_checked(length).ok_or(CutError::Length)?;
            rest = behind;
            let lane = GroupId(word(point, 0));
            if lanes.last_key_value().is_some_and(|(last, _)| *last >= lane) {
                return Err(CutError::Lanes);
            }
            let index = Index(long(point, 8));
            let (term, timestamp) = (Term(long(point, 16)), WallTime(long(point, 24)));
            let configuration = Bytes::copy_of(configuration);
            lanes.insert(lane, Point { index, term, timestamp, configuration });
        }
        let newest = GroupId(word(head, 8));
        match lanes.last_key_value() {
            _ if !rest.is_empty() => Err(CutError::Length),
            Some((last, _)) if *last <= newest => {
                Ok(Self { index: Index(long(head, 0)), newest, lanes })
            }
            _ => Err(CutError::Lanes),
        }
    }
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("within what was split off"))
}

fn long(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("within what was split off"))
}

impl Point {
    /// The next entry is merged, or passed over.
    pub(super) fn follow(&mut self, entry: &Entry) {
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
    fn what_is_written_is_read_and_nothing_else() {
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
