//! The frame by which an entry says how large it may make its group's state. Format: `schema/README.md`.

use sunstar_base::NodeId;

use crate::frame::{Frame, FrameKind, append_written, last_of_kind};

/// Bytes of the fields before the sponsors.
const FIXED: usize = 12;

/// Bytes of one sponsor.
const SPONSOR: usize = 4;

/// Bits of a sponsor's memory that are kept behind the highest one.
const FRACTION_BITS: u32 = 8;

/// Flags: a command that needs more is refused; a limit on data follows; keys without an expiry count against it; others do.
const FINAL: u8 = 1;
const LIMITED: u8 = 2;
const COUNTS_LASTING: u8 = 4;
const COUNTS_EXPIRING: u8 = 8;

/// Flags: a command beyond the limit on data is put off; the entry renews the locks of pipelines.
const DATA_PUT_OFF: u8 = 16;
const RENEWS_LOCKS: u8 = 32;

/// What becomes of a command that exceeds its entry's allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    /// It is put off, and its client sends it again.
    PutOff,
    /// It is put off, perhaps for seconds, so the entry renews the locks of pipelines. From cluster version 6 on.
    PutOffWithLocks,
    /// It is refused, because some member has no more to give.
    Refused,
}

/// What `maxmemory` leaves to an entry, from cluster version 6 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataBound {
    /// What the keys that count and the growth of one command may come to.
    pub bytes_max: u64,
    /// Whether keys without an expiry count.
    pub counts_lasting: bool,
    /// Whether the other keys count too.
    pub counts_expiring: bool,
    /// Whether a command that exceeds the bound is refused. Otherwise it is put off.
    pub is_final: bool,
}

/// An entry's allowance, read in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowanceView<'a> {
    /// The size that the entry's commands may give the state.
    pub bytes_max: u64,
    /// What becomes of a command that needs more.
    pub excess: Excess,
    /// `None` without `maxmemory`.
    pub data: Option<DataBound>,
    sponsors: &'a [u8],
}

impl<'a> AllowanceView<'a> {
    /// The allowance of the entry with this payload: the last one in it.
    #[inline]
    pub fn of_entry(payload: &'a [u8]) -> Option<Self> {
        Self::of(&last_of_kind(payload, FrameKind::Allowance)?)
    }

    /// What a frame of this kind says; nothing if it is too short.
    #[inline]
    pub fn of(frame: &Frame<'a>) -> Option<Self> {
        let (fixed, mut sponsors) = frame.body.split_first_chunk::<FIXED>()?;
        let (bytes_max, has) = (u64::from_le_bytes(*fixed.first_chunk()?), |it| fixed[8] & it != 0);
        let mut data = None;
        if has(LIMITED) {
            let bytes_max;
            (bytes_max, sponsors) = sponsors.split_first_chunk()?;
            data = Some(DataBound {
                bytes_max: u64::from_le_bytes(*bytes_max),
                counts_lasting: has(COUNTS_LASTING),
                counts_expiring: has(COUNTS_EXPIRING),
                is_final: !has(DATA_PUT_OFF),
            });
        }
        let excess = match (has(FINAL), has(RENEWS_LOCKS)) {
            (true, _) => Excess::Refused,
            (false, true) => Excess::PutOffWithLocks,
            (false, false) => Excess::PutOff,
        };
        Some(Self { bytes_max, excess, data, sponsors })
    }

    /// If `node` had reserved the room: its `--memory` then, rounded down by less than a 256th.
    pub fn memory_of(&self, node: NodeId) -> Option<u64> {
        let name = name_of(node);
        let sponsors = self.sponsors.as_chunks::<SPONSOR>().0;
        let &[.., fraction, exponent] = sponsors.iter().find(|it| it[..2] == name)?;
        let mantissa = 1 << FRACTION_BITS | u128::from(fraction);
        u64::try_from(mantissa << (exponent % 64) >> FRACTION_BITS).ok()
    }
}

/// Appends an allowance's frame to `out`, which holds whole frames only.
///
/// `sponsors`: the members that have reserved the room, each with its `--memory`.
pub fn encode_allowance(
    bytes_max: u64,
    excess: Excess,
    data: Option<DataBound>,
    sponsors: impl Iterator<Item = (NodeId, u64)>,
    out: &mut Vec<u8>,
) {
    append_written(FrameKind::Allowance, out, |out| {
        out.extend_from_slice(&bytes_max.to_le_bytes());
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        let of_data = data.map_or(0, |it| {
            LIMITED
                | flag(COUNTS_LASTING, it.counts_lasting)
                | flag(COUNTS_EXPIRING, it.counts_expiring)
                | flag(DATA_PUT_OFF, !it.is_final)
        });
        let of_excess = match excess {
            Excess::PutOff => 0,
            Excess::PutOffWithLocks => RENEWS_LOCKS,
            Excess::Refused => FINAL,
        };
        out.extend_from_slice(&[of_excess | of_data, 0, 0, 0]);
        out.extend(data.into_iter().flat_map(|it| it.bytes_max.to_le_bytes()));
        for (node, memory) in sponsors {
            let exponent = memory.max(1).ilog2();
            let mantissa = u128::from(memory) << FRACTION_BITS >> exponent;
            out.extend_from_slice(&name_of(node));
            out.extend_from_slice(&[mantissa.to_le_bytes()[0], exponent.to_le_bytes()[0]]);
        }
    });
}

fn name_of(node: NodeId) -> [u8; 2] {
    let bytes = node.0.to_le_bytes();
    bytes.as_chunks::<2>().0.iter().fold([0; 2], |name, it| [name[0] ^ it[0], name[1] ^ it[1]])
}

#[cfg(test)]
mod tests {
    use sunstar_base::AlignedBuf;

    use super::*;
    use crate::frame::append_frame;

    #[test]
    fn the_last_allowance_of_an_entry_counts_and_names_its_sponsors() {
        let sponsors = [(NodeId(1), 512 << 20), (NodeId(70_000), 3_000_000_001), (NodeId(3), 1)];
        let mut payload = Vec::new();
        append_frame(FrameKind::Write, b"commands", &mut payload);
        assert_eq!(AllowanceView::of_entry(&AlignedBuf::copy_of(&payload)), None);
        encode_allowance(5, Excess::PutOff, None, std::iter::empty(), &mut payload);
        let data = Some(DataBound {
            bytes_max: 7,
            counts_lasting: true,
            counts_expiring: false,
            is_final: false,
        });
        encode_allowance(u64::MAX, Excess::Refused, data, sponsors.into_iter(), &mut payload);
        append_frame(FrameKind::Write, b"more", &mut payload);
        let payload = AlignedBuf::copy_of(&payload);
        let read = AllowanceView::of_entry(&payload).expect("it has one");
        assert_eq!((read.bytes_max, read.excess, read.data), (u64::MAX, Excess::Refused, data));
        for (node, memory) in sponsors {
            let said = read.memory_of(node).expect("it is a sponsor");
            assert!(said <= memory && said >= memory - memory / 256, "{said} for {memory}");
        }
        assert_eq!(read.memory_of(NodeId(2)), None);
    }

    #[test]
    fn the_bytes_are_those_of_the_schema() {
        let mut frame = Vec::new();
        encode_allowance(
            0x0102,
            Excess::Refused,
            None,
            [(NodeId(3), 3 << 29)].into_iter(),
            &mut frame,
        );
        assert_eq!(frame[4], 66);
        assert_eq!(frame[16..], [2, 1, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 3, 0, 128, 30]);
        let data =
            DataBound { bytes_max: 9, counts_lasting: true, counts_expiring: true, is_final: true };
        frame.clear();
        encode_allowance(
            1,
            Excess::PutOff,
            Some(data),
            [(NodeId(3), 3 << 29)].into_iter(),
            &mut frame,
        );
        assert_eq!(frame[24..40], [14, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 3, 0, 128, 30]);
        let data = Some(DataBound { is_final: false, ..data });
        frame.clear();
        encode_allowance(1, Excess::PutOffWithLocks, data, std::iter::empty(), &mut frame);
        assert_eq!(frame[24], 62);
    }
}
