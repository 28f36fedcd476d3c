//! Commands that an operator has replicas skip, because executing them ends the process.
//!
//! A committed entry cannot be taken back, and a group that cannot apply it decides nothing more. So the instruction to
//! skip comes from outside, as a setting of every node. Only the one command is skipped: others of its entry may have
//! been answered. Its session remembers the refusal, so a copy in a later entry is not executed either.
//!
//! A replica without the setting aborts as before, and so never gets to another state. One that has
//! skipped the command writes a snapshot and sends that in place of the entry (`storage::skipped`),
//! so later members need no setting.

use std::fmt;
use std::str::FromStr;

use sunstar_base::checksum::crc32c;
use sunstar_base::{GroupId, Index, WallTime};

/// Names one command of one group's log. Its text ends in a checksum, so that a typing error names no other command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedCommandId {
    pub(crate) entry: EntryId,
    /// The command's position in the entry; for an atomic batch, that of its first command.
    pub(crate) position: u32,
    /// The nonce of the cross-group transaction that the command was to finish. Nodes retry such commands automatically.
    pub(crate) transaction: Option<u64>,
}

/// Identifies an entry by its index. A multi-leader group uses the index in the merged order of all its logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryId {
    pub group: GroupId,
    pub index: Index,
    /// The entry's timestamp, which distinguishes equal indices in different clusters or after a forced recovery.
    pub timestamp: WallTime,
}

/// The error for a text that is no [`LoggedCommandId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not the ID of a command: copy it whole from the log of a node that aborted")]
pub struct ParseCommandIdError(String);

#[derive(Default)]
pub(crate) struct CommandSkipList {
    commands: Vec<LoggedCommandId>,
    /// The commands from `--skip-commands` not yet known to be covered by a local snapshot (see `storage::skipped`).
    pub not_yet_in_snapshot: Vec<LoggedCommandId>,
}

impl CommandSkipList {
    pub(crate) fn new(commands: &[LoggedCommandId]) -> Self {
        Self { commands: commands.to_vec(), not_yet_in_snapshot: commands.to_vec() }
    }

    pub(crate) fn in_log_entry(&self, entry: EntryId) -> impl Iterator<Item = LoggedCommandId> {
        self.commands.iter().copied().filter(move |command| command.entry == entry)
    }

    /// Whether an operator has told replicas to skip a command that would finish the transaction with the ID `nonce`.
    pub(crate) fn skips_end_of_transaction(&self, nonce: u64) -> bool {
        self.commands.iter().any(|command| command.transaction == Some(nonce))
    }
}

impl LoggedCommandId {
    /// Returns this command ID without its transaction ID. An operator who skips the result skips only that one
    /// command, so nodes can still finish the transaction that it belongs to.
    #[must_use]
    pub const fn without_transaction(self) -> Self {
        Self { transaction: None, ..self }
    }

    fn checksum(&self) -> u32 {
        let EntryId { group, index, timestamp } = self.entry;
        let nonce = self.transaction.unwrap_or(0);
        let words = [group.0.into(), index.0, self.position.into(), timestamp.0, nonce];
        crc32c(words.map(u64::to_le_bytes).as_flattened())
    }

    fn parse(text: &str) -> Option<Self> {
        let (fields, checksum) = text.rsplit_once('-')?;
        let mut fields = fields.splitn(5, '-');
        let (group, index) = (fields.next()?.parse().ok()?, Index(fields.next()?.parse().ok()?));
        let position = fields.next()?.parse().ok()?;
        let timestamp = WallTime(u64::from_str_radix(fields.next()?, 16).ok()?);
        let transaction = fields.next().map(|it| u64::from_str_radix(it, 16)).transpose().ok()?;
        let id = Self { entry: EntryId { group, index, timestamp }, position, transaction };
        (u32::from_str_radix(checksum, 16) == Ok(id.checksum())).then_some(id)
    }
}

/// Formats the ID without allocating, because it is written when a process crashes.
impl fmt::Display for LoggedCommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let EntryId { group, index, timestamp } = self.entry;
        write!(f, "{group}-{}-{}-{:x}", index.0, self.position, timestamp.0)?;
        if let Some(nonce) = self.transaction {
            write!(f, "-{nonce:x}")?;
        }
        write!(f, "-{:08x}", self.checksum())
    }
}

impl FromStr for LoggedCommandId {
    type Err = ParseCommandIdError;

    fn from_str(text: &str) -> Result<Self, ParseCommandIdError> {
        Self::parse(text).ok_or_else(|| ParseCommandIdError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_round_trips_and_typos_are_rejected() {
        let timestamp = WallTime(1_800_000_000_000_000);
        let entry = EntryId { group: GroupId(12), index: Index(4_711), timestamp };
        for transaction in [None, Some(0xfeed_f00d)] {
            let id = LoggedCommandId { entry, position: 30, transaction };
            let text = id.to_string();
            assert_eq!(text.parse(), Ok(id));
            for at in 0..text.len() {
                let (before, after) = (&text[..at], &text[at + 1..]);
                let typed = "0123456789abcdefg-.".chars().map(|it| format!("{before}{it}{after}"));
                for typed in typed.chain([before.to_owned(), format!("{before}{after}")]) {
                    assert!(LoggedCommandId::parse(&typed).is_none_or(|it| it == id), "{typed}");
                }
            }
        }
    }
}
