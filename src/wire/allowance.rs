//! The allowance frame, which limits how large a log entry may make its group's state. Format: `schema/README.md`.

use sunstar_base::NodeId;

use crate::frame::{Frame, FrameKind, append_with, last_of_kind};

const FIXED_FIELDS_BYTES: usize = 12;

/// The encoded size of the record of one member that has reserved memory.
const RESERVATION_BYTES: usize = 4;

/// The mantissa bits with which a node's memory size is encoded.
const MANTISSA_BITS: u32 = 8;

/// The flag bits of a log entry's memory limit, in order: commands over the limit are rejected; a `maxmemory` limit
/// follows; keys without a TTL count against it; keys with a TTL do.
const REJECTS_OVER_LIMIT: u8 = 1;
const HAS_DATA_LIMIT: u8 = 2;
const COUNTS_PERSISTENT_KEYS: u8 = 4;
const COUNTS_EXPIRING_KEYS: u8 = 8;

/// More flag bits: commands over `maxmemory` are deferred; the log entry renews the key locks of pipelines.
const DEFER_OVER_DATA_LIMIT: u8 = 16;
const RENEWS_LOCKS: u8 = 32;

/// The handling of a command that would grow the group's state beyond the memory limit in its log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnMemoryFull {
    /// The command is deferred, and its client resends it.
    Defer,
    /// Like `Defer`, and the log entry also renews pipelines' key locks, because the wait for memory may take seconds.
    /// Since cluster version 6.
    DeferWithLocks,
    /// The command is rejected, because some member cannot reserve more memory.
    Reject,
}

/// The `maxmemory` limit on a group's data while one log entry is applied. Since cluster version 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaxmemoryLimit {
    /// The limit in bytes on the keys that count towards `maxmemory`, plus the growth from one command.
    pub bytes_max: u64,
    /// Whether keys without a TTL count against the limit.
    pub counts_persistent: bool,
    /// Whether keys with a TTL count against the limit.
    pub counts_expiring: bool,
    /// Whether a command that exceeds the limit is rejected rather than deferred.
    pub is_hard: bool,
}

/// A log entry's limit on the growth of its group's state, parsed in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrowthLimitView<'a> {
    /// The size in bytes to which the log entry's commands may grow the group's state.
    pub bytes_max: u64,
    /// How a command that would exceed `bytes_max` is handled.
    pub on_full: OnMemoryFull,
    /// The limit from `maxmemory`, if that is set.
    pub maxmemory: Option<MaxmemoryLimit>,
    reservations: &'a [u8],
}

impl<'a> GrowthLimitView<'a> {
    /// Parses the last state growth limit (`Allowance` frame) in a log entry's payload.
    #[inline]
    pub fn from_entry(payload: &'a [u8]) -> Option<Self> {
        Self::parse(&last_of_kind(payload, FrameKind::Allowance)?)
    }

    /// Parses an `Allowance` frame, which limits the state's growth; `None` if it is too short.
    #[inline]
    pub fn parse(frame: &Frame<'a>) -> Option<Self> {
        let (fixed, mut reservations) = frame.body.split_first_chunk::<FIXED_FIELDS_BYTES>()?;
        let (bytes_max, has) = (u64::from_le_bytes(*fixed.first_chunk()?), |it| fixed[8] & it != 0);
        let mut maxmemory = None;
        if has(HAS_DATA_LIMIT) {
            let bytes_max;
            (bytes_max, reservations) = reservations.split_first_chunk()?;
            maxmemory = Some(MaxmemoryLimit {
                bytes_max: u64::from_le_bytes(*bytes_max),
                counts_persistent: has(COUNTS_PERSISTENT_KEYS),
                counts_expiring: has(COUNTS_EXPIRING_KEYS),
                is_hard: !has(DEFER_OVER_DATA_LIMIT),
            });
        }
        let on_full = match (has(REJECTS_OVER_LIMIT), has(RENEWS_LOCKS)) {
            (true, _) => OnMemoryFull::Reject,
            (false, true) => OnMemoryFull::DeferWithLocks,
            (false, false) => OnMemoryFull::Defer,
        };
        Some(Self { bytes_max, on_full, maxmemory, reservations })
    }

    /// Returns the `--memory` that `node` had when it reserved memory, rounded down by under 1/256; `None` if it
    /// reserved none.
    pub fn node_memory(&self, node: NodeId) -> Option<u64> {
        let name = short_node_id(node);
        let members = self.reservations.as_chunks::<RESERVATION_BYTES>().0;
        let &[.., fraction, exponent] = members.iter().find(|it| it[..2] == name)?;
        let mantissa = 1 << MANTISSA_BITS | u128::from(fraction);
        u64::try_from(mantissa << (exponent % 64) >> MANTISSA_BITS).ok()
    }
}

/// Appends a growth limit (`Allowance` frame) to `out`, which holds whole frames only.
///
/// `members`: the nodes that have reserved the memory, each with its `--memory`.
pub fn encode_allowance(
    bytes_max: u64,
    on_full: OnMemoryFull,
    data: Option<MaxmemoryLimit>,
    members: impl Iterator<Item = (NodeId, u64)>,
    out: &mut Vec<u8>,
) {
    append_with(FrameKind::Allowance, out, |out| {
        out.extend_from_slice(&bytes_max.to_le_bytes());
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let data_flags = data.map_or(0, |it| {
            HAS_DATA_LIMIT
                | flag(COUNTS_PERSISTENT_KEYS, it.counts_persistent)
                | flag(COUNTS_EXPIRING_KEYS, it.counts_expiring)
                | flag(DEFER_OVER_DATA_LIMIT, !it.is_hard)
        });
        let full_flags = match on_full {
            OnMemoryFull::Defer => 0,
            OnMemoryFull::DeferWithLocks => RENEWS_LOCKS,
            OnMemoryFull::Reject => REJECTS_OVER_LIMIT,
        };
        out.extend_from_slice(&[full_flags | data_flags, 0, 0, 0]);
        out.extend(data.into_iter().flat_map(|it| it.bytes_max.to_le_bytes()));
        for (node, memory) in members {
            let exponent = memory.max(1).ilog2();
            let mantissa = u128::from(memory) << MANTISSA_BITS >> exponent;
            out.extend_from_slice(&short_node_id(node));
            out.extend_from_slice(&[mantissa.to_le_bytes()[0], exponent.to_le_bytes()[0]]);
        }
    });
}

fn short_node_id(node: NodeId) -> [u8; 2] {
    let bytes = node.0.to_le_bytes();
    bytes.as_chunks::<2>().0.iter().fold([0; 2], |name, it| [name[0] ^ it[0], name[1] ^ it[1]])
}

#[cfg(test)]
mod tests {
    use std::iter::{empty, once};

    use sunstar_base::AlignedBuf;

    use super::*;
    use crate::frame::append_frame;
    use crate::tests::encode_aligned;

    const SOFT_LIMIT: MaxmemoryLimit = MaxmemoryLimit {
        bytes_max: 9,
        counts_persistent: true,
        counts_expiring: true,
        is_hard: false,
    };

    #[test]
    fn the_last_allowance_of_an_entry_counts_and_names_its_sponsors() {
        let members = [(NodeId(1), 512 << 20), (NodeId(70_000), 3_000_000_001), (NodeId(3), 1)];
        let mut payload = Vec::new();
        append_frame(FrameKind::Write, b"commands", &mut payload);
        assert_eq!(GrowthLimitView::from_entry(&AlignedBuf::copy_of(&payload)), None);
        encode_allowance(5, OnMemoryFull::Defer, None, empty(), &mut payload);
        let data = Some(MaxmemoryLimit { bytes_max: 7, counts_expiring: false, ..SOFT_LIMIT });
        encode_allowance(u64::MAX, OnMemoryFull::Reject, data, members.into_iter(), &mut payload);
        append_frame(FrameKind::Write, b"more", &mut payload);
        let payload = AlignedBuf::copy_of(&payload);
        let read = GrowthLimitView::from_entry(&payload).expect("it has one");
        let fields = (read.bytes_max, read.on_full, read.maxmemory);
        assert_eq!(fields, (u64::MAX, OnMemoryFull::Reject, data));
        for (node, memory) in members {
            let decoded = read.node_memory(node).expect("it is a sponsor");
            assert!((memory - memory / 256..=memory).contains(&decoded), "{decoded} for {memory}");
        }
        assert_eq!(read.node_memory(NodeId(2)), None);
    }

    #[test]
    fn the_bytes_are_those_of_the_schema() {
        let members = || once((NodeId(3), 3 << 29));
        let frame = encode_aligned(|out| {
            encode_allowance(0x0102, OnMemoryFull::Reject, None, members(), out);
        });
        assert_eq!(frame[4], 66);
        assert_eq!(frame[16..], [2, 1, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 3, 0, 128, 30]);
        let data = Some(MaxmemoryLimit { is_hard: true, ..SOFT_LIMIT });
        let frame =
            encode_aligned(|out| encode_allowance(1, OnMemoryFull::Defer, data, members(), out));
        assert_eq!(frame[24..40], [14, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 3, 0, 128, 30]);
        let data = Some(SOFT_LIMIT);
        let frame = encode_aligned(|out| {
            encode_allowance(1, OnMemoryFull::DeferWithLocks, data, empty(), out);
        });
        assert_eq!(frame[24], 62);
    }
}
