//! The allowance frame, which limits how large a log entry may make its group's state. Format: `schema/README.md`.

use sunstar_base::NodeId;

use crate::frame::{Frame, FrameKind, append_frame_with, last_frame_of_kind};

const FIXED_FIELDS_BYTES: usize = 12;

/// The bytes that one group member's memory reservation takes in the encoded frame.
const RESERVATION_RECORD_BYTES: usize = 4;

/// The mantissa bits with which a node's memory size is encoded.
const MANTISSA_BITS: u32 = 8;

/// The flag bits of a log entry's memory limit, in order: commands over the limit are rejected; a `maxmemory` limit
/// follows; keys without a TTL count against it; keys with a TTL do.
const REJECTS_OVER_LIMIT_FLAG: u8 = 1;
const HAS_DATA_LIMIT_FLAG: u8 = 2;
const COUNTS_KEYS_WITHOUT_TTL_FLAG: u8 = 4;
const COUNTS_KEYS_WITH_TTL_FLAG: u8 = 8;

/// Two more flags: commands that exceed `maxmemory` wait rather than fail, and applying the log entry extends the
/// leases of the key locks that client pipelines hold.
const DEFER_OVER_DATA_LIMIT_FLAG: u8 = 16;
const RENEWS_LOCKS_FLAG: u8 = 32;

/// The flag for [`AllowanceView::is_unopposed`].
const UNOPPOSED_FLAG: u8 = 64;

/// The handling of a command that would grow the group's state beyond the memory limit in its log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnMemoryFull {
    /// The command is deferred, and its client resends it.
    Defer,
    /// Like `Defer`, but also extends the key locks that pipelines hold, so that they do not expire during a wait for
    /// memory, which may take seconds. Since cluster version 6.
    DeferAndRenewLocks,
    /// The command is rejected, because some member cannot reserve more memory.
    Reject,
}

/// The `maxmemory` limit on a group's data while one log entry is applied. Since cluster version 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaxmemoryLimit {
    /// The limit in bytes on the keys that count towards `maxmemory`, plus the growth from one command.
    pub bytes_max: u64,
    /// Whether keys without a TTL count against the limit.
    pub counts_keys_without_ttl: bool,
    /// Whether keys with a TTL count against the limit.
    pub counts_keys_with_ttl: bool,
    /// Whether a command that exceeds the limit is rejected rather than deferred.
    pub is_hard: bool,
}

/// A log entry's limit on the growth of its group's state, parsed in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowanceView<'a> {
    /// The most memory, in bytes, that the group's state machine may use after this log entry's commands.
    pub bytes_max: u64,
    /// How a command that would exceed `bytes_max` is handled.
    pub on_full: OnMemoryFull,
    /// The limit from `maxmemory`, if that is set.
    pub maxmemory: Option<MaxmemoryLimit>,
    /// Whether no member has offered less than the proposer asked for, so that it could have had more.
    pub is_unopposed: bool,
    /// The group's only leader, which has proposed the entry. Older programs, and leaders with long IDs, leave it out.
    pub proposer: Option<NodeId>,
    reservations: &'a [u8],
}

impl<'a> AllowanceView<'a> {
    /// Parses how large a log entry may make its group's state, from the last `Allowance` frame in the entry's payload.
    #[inline]
    pub fn from_entry(payload: &'a [u8]) -> Option<Self> {
        Self::parse(&last_frame_of_kind(payload, FrameKind::Allowance)?)
    }

    /// Parses the frame that says how large a log entry may grow the state machine; `None` if it is too short.
    #[inline]
    pub fn parse(frame: &Frame<'a>) -> Option<Self> {
        let (fixed, mut reservations) = frame.body.split_first_chunk::<FIXED_FIELDS_BYTES>()?;
        let (bytes_max, has) = (u64::from_le_bytes(*fixed.first_chunk()?), |it| fixed[8] & it != 0);
        let mut maxmemory = None;
        if has(HAS_DATA_LIMIT_FLAG) {
            let bytes_max;
            (bytes_max, reservations) = reservations.split_first_chunk()?;
            maxmemory = Some(MaxmemoryLimit {
                bytes_max: u64::from_le_bytes(*bytes_max),
                counts_keys_without_ttl: has(COUNTS_KEYS_WITHOUT_TTL_FLAG),
                counts_keys_with_ttl: has(COUNTS_KEYS_WITH_TTL_FLAG),
                is_hard: !has(DEFER_OVER_DATA_LIMIT_FLAG),
            });
        }
        let on_full = match (has(REJECTS_OVER_LIMIT_FLAG), has(RENEWS_LOCKS_FLAG)) {
            (true, _) => OnMemoryFull::Reject,
            (false, true) => OnMemoryFull::DeferAndRenewLocks,
            (false, false) => OnMemoryFull::Defer,
        };
        let proposer = u32::from_le_bytes([fixed[9], fixed[10], fixed[11], 0]);
        Some(Self {
            proposer: (proposer != 0).then_some(NodeId(proposer.into())),
            bytes_max,
            on_full,
            maxmemory,
            is_unopposed: has(UNOPPOSED_FLAG),
            reservations,
        })
    }

    /// Returns `node`'s memory limit at the time of its reservation, or `None` if it reserved no memory. The
    /// compact encoding rounds the value down by less than 0.4 %.
    pub fn node_memory_limit(&self, node: NodeId) -> Option<u64> {
        let name = short_node_id(node);
        let members = self.reservations.as_chunks::<RESERVATION_RECORD_BYTES>().0;
        let &[.., fraction, exponent] = members.iter().find(|it| it[..2] == name)?;
        let mantissa = 1 << MANTISSA_BITS | u128::from(fraction);
        u64::try_from(mantissa << (exponent % 64) >> MANTISSA_BITS).ok()
    }
}

/// Appends an `Allowance` frame, which limits how large a log entry may make the state machine. `out` must end at a
/// frame boundary. `members`: the nodes that have reserved that much memory, each with its memory limit.
pub fn encode_allowance(
    bytes_max: u64,
    on_full: OnMemoryFull,
    data: Option<MaxmemoryLimit>,
    members: impl Iterator<Item = (NodeId, u64)>,
    out: &mut Vec<u8>,
) {
    encode_allowance_with(bytes_max, false, None, on_full, data, members, out);
}

/// Like [`encode_allowance`], and sets [`AllowanceView::is_unopposed`] and [`AllowanceView::proposer`].
pub fn encode_allowance_with(
    bytes_max: u64,
    is_unopposed: bool,
    proposer: Option<NodeId>,
    on_full: OnMemoryFull,
    data: Option<MaxmemoryLimit>,
    members: impl Iterator<Item = (NodeId, u64)>,
    out: &mut Vec<u8>,
) {
    append_frame_with(FrameKind::Allowance, out, |out| {
        out.extend_from_slice(&bytes_max.to_le_bytes());
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let data_flags = data.map_or(0, |it| {
            HAS_DATA_LIMIT_FLAG
                | flag(COUNTS_KEYS_WITHOUT_TTL_FLAG, it.counts_keys_without_ttl)
                | flag(COUNTS_KEYS_WITH_TTL_FLAG, it.counts_keys_with_ttl)
                | flag(DEFER_OVER_DATA_LIMIT_FLAG, !it.is_hard)
        });
        let full_flags = match on_full {
            OnMemoryFull::Defer => 0,
            OnMemoryFull::DeferAndRenewLocks => RENEWS_LOCKS_FLAG,
            OnMemoryFull::Reject => REJECTS_OVER_LIMIT_FLAG,
        };
        let flags = full_flags | data_flags | flag(UNOPPOSED_FLAG, is_unopposed);
        let [low, middle, high, ..] =
            proposer.map(|it| it.0).filter(|id| id >> 24 == 0).unwrap_or(0).to_le_bytes();
        out.extend_from_slice(&[flags, low, middle, high]);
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

    use super::OnMemoryFull::{Defer, DeferAndRenewLocks, Reject};
    use super::*;
    use crate::frame::append_frame;
    use crate::tests::encode_aligned;

    const SAMPLE_SOFT_LIMIT: MaxmemoryLimit = MaxmemoryLimit {
        bytes_max: 9,
        counts_keys_without_ttl: true,
        counts_keys_with_ttl: true,
        is_hard: false,
    };

    #[test]
    fn the_last_allowance_in_an_entry_applies_and_lists_its_members() {
        let members = [(NodeId(1), 512 << 20), (NodeId(70_000), 3_000_000_001), (NodeId(3), 1)];
        let mut payload = Vec::new();
        append_frame(FrameKind::Write, b"commands", &mut payload);
        assert_eq!(AllowanceView::from_entry(&AlignedBuf::copy_of(&payload)), None);
        encode_allowance(5, Defer, None, empty(), &mut payload);
        let data =
            Some(MaxmemoryLimit { bytes_max: 7, counts_keys_with_ttl: false, ..SAMPLE_SOFT_LIMIT });
        encode_allowance(u64::MAX, Reject, data, members.into_iter(), &mut payload);
        append_frame(FrameKind::Write, b"more", &mut payload);
        let payload = AlignedBuf::copy_of(&payload);
        let read = AllowanceView::from_entry(&payload).expect("it has one");
        let fields = (read.bytes_max, read.on_full, read.maxmemory);
        assert_eq!(fields, (u64::MAX, Reject, data));
        for (node, memory) in members {
            let decoded = read.node_memory_limit(node).expect("it is a sponsor");
            assert!((memory - memory / 256..=memory).contains(&decoded), "{decoded} for {memory}");
        }
        assert_eq!(read.node_memory_limit(NodeId(2)), None);
    }

    #[test]
    fn the_bytes_are_those_of_the_schema() {
        let members = || once((NodeId(3), 3 << 29));
        let frame = encode_aligned(|out| encode_allowance(0x0102, Reject, None, members(), out));
        assert_eq!(frame[4], 66);
        assert_eq!(frame[16..], [2, 1, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 3, 0, 128, 30]);
        let data = Some(MaxmemoryLimit { is_hard: true, ..SAMPLE_SOFT_LIMIT });
        let frame = encode_aligned(|out| encode_allowance(1, Defer, data, members(), out));
        assert_eq!(frame[24..40], [14, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 3, 0, 128, 30]);
        let data = Some(SAMPLE_SOFT_LIMIT);
        let frame =
            encode_aligned(|out| encode_allowance(1, DeferAndRenewLocks, data, empty(), out));
        assert_eq!(frame[24], 62);
        for (node, bytes, read) in
            [(0x03_0201, [64, 1, 2, 3], true), (0x100_0001, [64, 0, 0, 0], false)]
        {
            let node = Some(NodeId(node));
            let frame = encode_aligned(|out| {
                encode_allowance_with(1, true, node, Defer, None, empty(), out);
            });
            assert_eq!(frame[24..28], bytes);
            assert_eq!(
                AllowanceView::from_entry(&frame).map(|it| it.proposer),
                Some(node.filter(|_| read))
            );
        }
    }
}
