//! A group's part in the reconciliation that follows `recover-quorum` (`master::reconciling`).
//!
//! ```text
//!                 Recovered: it serves nothing either
//!  moving slots ───────────────────────────────────────▶ halted ── Settle ──▶ moving slots
//!               └─ Halt, for a reconciliation ──────────▶  │ ▲
//!                                                          └─┘ Halt, for another one
//! ```
//!
//! While a group is halted none of its slots changes its state, so what it reports stays true. Its
//! leader reports until it is settled: no halt is forgotten, whoever leads group 0. A `Settle`
//! names the halt that was reported, and so has no effect once another reconciliation has relied on
//! the group.

use sunstar_base::{GroupId, Index};

use super::slot_moves::{StateError, read_array};

/// The format number and header size of a group's encoded migration state while its slot migrations are halted.
const HALTED_STATE_FORMAT: u32 = 3;
const HEADER_BYTES: usize = 25;

/// The replicated record that a group's slot moves are halted, so that no slot changes its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MigrationHalt {
    /// The ID of the shard master's last attempt to reassign slots after a quorum loss that halted this group's slot
    /// moves; 0 before the first.
    pub round: u64,
    /// The log index of the entry that halted the group's slot moves. It serves as the halt's ID.
    pub index: Index,
    /// Whether the group may have lost entries. Its slots may then belong to other groups, so it
    /// serves none.
    pub may_have_lost_entries: bool,
    /// The groups that were declared lost when this group was recovered.
    pub lost_groups: Vec<GroupId>,
}

impl MigrationHalt {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let count = u32::try_from(self.lost_groups.len()).expect("an order names few groups");
        out.extend_from_slice(&HALTED_STATE_FORMAT.to_le_bytes());
        out.extend_from_slice(&self.round.to_le_bytes());
        out.extend_from_slice(&self.index.0.to_le_bytes());
        out.push(self.may_have_lost_entries.into());
        out.extend_from_slice(&count.to_le_bytes());
        out.extend(self.lost_groups.iter().flat_map(|group| group.0.to_le_bytes()));
    }

    /// Decodes the optional prefix of `metadata` that says slot migrations are halted. Also returns the bytes after it.
    pub(super) fn decode(metadata: &[u8]) -> Result<(Option<Self>, &[u8]), StateError> {
        if !metadata.starts_with(&HALTED_STATE_FORMAT.to_le_bytes()) {
            return Ok((None, metadata));
        }
        let wrong = StateError::WrongLength(metadata.len());
        let (header, rest) = metadata.split_at_checked(HEADER_BYTES).ok_or(wrong)?;
        let count = u32::from_le_bytes(read_array(header, 21)) as usize;
        let (groups, rest) = rest.split_at_checked(count * 4).ok_or(wrong)?;
        let group = |at| GroupId(u32::from_le_bytes(read_array(groups, at * 4)));
        let halt = Self {
            round: u64::from_le_bytes(read_array(header, 4)),
            index: Index(u64::from_le_bytes(read_array(header, 12))),
            may_have_lost_entries: header[20] != 0,
            lost_groups: (0..count).map(group).collect(),
        };
        Ok((Some(halt), rest))
    }
}
