//! Detects when a transaction that batches several clients' commands pushes to a key and then reads it.
//!
//! A client blocked on the key must pop between the two, so the key's group rejects such a batch
//! (`blocking/awaited_keys.rs`). The group is only sent the batch's writes, so the read is sent as a no-op write.

use std::collections::BTreeSet;

use sunstar_base::call::call_of;
use sunstar_commands::Id;

use super::run::RehearsalRun;
use crate::calls::{Args, Outcome};

/// The keys that a transaction running at the gateway may have pushed elements to, and has not read since.
#[derive(Default)]
pub(super) struct PushedKeys(BTreeSet<Vec<u8>>);

impl PushedKeys {
    /// Remembers the keys that a command may push to, and records a later read of one as a no-op write, so the commit
    /// sees it. `is_planned`: a write is sent to the commit as it is, and needs no such record.
    pub(super) fn track_command_keys(
        &mut self,
        run: &mut RehearsalRun,
        args: Args<'_>,
        is_planned: bool,
    ) -> Outcome {
        let reads = args.command.is_read();
        for key in args.keys().filter(|_| reads || !is_planned) {
            if self.0.remove(key) {
                run.fetch_and_mark_used(0, &[key])?;
                // The commit lists only writes, so record this read as a no-op write, which always replies 0.
                let request = call_of([&b"PEXPIREAT"[..], key, b"0", b"GT"]);
                run.record_write(&[key], &request, b":0\r\n", false)?;
            }
        }
        if !reads && may_add_elements(args.id()) && run.groups.link.0.borrow().has_multiple_clients
        {
            self.0.extend(args.keys().map(<[u8]>::to_vec));
        }
        Ok(())
    }
}

/// Returns whether a write can give elements to a list, a sorted set or a stream.
const fn may_add_elements(id: Id) -> bool {
    matches!(id, Id::List(_) | Id::SortedSet(_) | Id::Stream(_) | Id::Geo(_))
        || matches!(id, Id::COPY | Id::MOVE | Id::RENAME | Id::RENAMENX | Id::RESTORE | Id::SORT)
}
