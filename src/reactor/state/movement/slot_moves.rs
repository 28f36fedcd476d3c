//! A compact map from slots to the source or destination group of their move, and its epoch.

use sunstar_base::{GroupId, SLOT_COUNT, Slot};
use sunstar_wire::map::SlotRun;

/// The group that a slot comes from or goes to, and the epoch of that move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotMove {
    pub group: GroupId,
    pub epoch: u64,
}

/// A map from slots to their [`SlotMove`], stored as ascending slot ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotMoves(Vec<(SlotRun, u64)>);

impl SlotMoves {
    /// Builds the map from ascending slot ranges that all have the same `epoch`.
    pub(super) fn from_ranges(runs: &[SlotRun], epoch: u64) -> Self {
        Self(runs.iter().map(|&run| (run, epoch)).collect())
    }

    pub(super) fn get(&self, slot: Slot) -> Option<SlotMove> {
        let number = slot.number();
        let &(run, epoch) = self.0.get(self.0.partition_point(|(run, _)| run.last < number))?;
        (run.first <= number).then_some(SlotMove { group: run.group, epoch })
    }

    /// Iterates over the slots and their moves, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Slot, SlotMove)> {
        self.0.iter().flat_map(|&(SlotRun { first, last, group }, epoch)| {
            (first..=last).filter_map(Slot::new).map(move |slot| (slot, SlotMove { group, epoch }))
        })
    }

    /// Returns the number of slot ranges.
    pub(super) fn slot_range_count(&self) -> u32 {
        u32::try_from(self.0.len()).expect("runs of distinct slots")
    }

    pub(super) const fn encoded_range_bytes(with_epochs: bool) -> usize {
        if with_epochs { 16 } else { 8 }
    }

    pub(super) fn encode(&self, with_epochs: bool, out: &mut Vec<u8>) {
        for (run, epoch) in &self.0 {
            out.extend_from_slice(&run.first.to_le_bytes());
            out.extend_from_slice(&run.last.to_le_bytes());
            out.extend_from_slice(&run.group.0.to_le_bytes());
            if with_epochs {
                out.extend_from_slice(&epoch.to_le_bytes());
            }
        }
    }

    /// Decodes slot ranges. `epoch` is their common epoch, if they were encoded without one.
    pub(super) fn decode(bytes: &[u8], epoch: Option<u64>) -> Result<Self, StateError> {
        let mut free_from = 0;
        let run = |bytes: &[u8]| {
            let first = u16::from_le_bytes(read_array(bytes, 0));
            let last = u16::from_le_bytes(read_array(bytes, 2));
            if first < free_from || first > last || last >= SLOT_COUNT {
                return Err(StateError::BadRange { first, last });
            }
            free_from = last + 1;
            let run =
                SlotRun { first, last, group: GroupId(u32::from_le_bytes(read_array(bytes, 4))) };
            Ok((run, epoch.unwrap_or_else(|| u64::from_le_bytes(read_array(bytes, 8)))))
        };
        let runs = bytes.chunks_exact(Self::encoded_range_bytes(epoch.is_none()));
        runs.map(run).collect::<Result<_, _>>().map(Self)
    }
}

/// Collects slots into runs. The slots must ascend.
impl FromIterator<(Slot, SlotMove)> for SlotMoves {
    fn from_iter<I: IntoIterator<Item = (Slot, SlotMove)>>(slots: I) -> Self {
        let mut runs: Vec<(SlotRun, u64)> = Vec::new();
        for (slot, SlotMove { group, epoch }) in slots {
            let number = slot.number();
            assert!(runs.last().is_none_or(|(run, _)| run.last < number), "{slot} out of order");
            match runs.last_mut() {
                Some((run, since))
                    if (run.group, *since, run.last + 1) == (group, epoch, number) =>
                {
                    run.last = number;
                }
                _ => runs.push((SlotRun { first: number, last: number, group }, epoch)),
            }
        }
        Self(runs)
    }
}

pub(super) fn read_array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("within what was split off")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StateError {
    /// The encoded state is shorter or longer than its header says.
    #[error("the annex of a group has {0} bytes, which is not what it says of itself")]
    WrongLength(usize),
    /// The encoded state has a format that this program does not know.
    #[error("the annex of a group has format {0}; this version reads formats up to 3")]
    UnknownFormat(u32),
    /// A run of slots is invalid, or does not come after the one before it.
    #[error("the annex of a group has a run of slots {first} to {last}, which cannot be there")]
    BadRange { first: u16, last: u16 },
}
