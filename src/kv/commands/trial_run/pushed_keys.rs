//! Detects when a gateway's trial run of several clients' calls reads a key after pushing to it.
//!
//! A client blocked on the key must be served in between, so a group rejects a shared commit plan that pushes to the
//! key and uses it again (`blocking/awaited_keys.rs`). A plan lists only writes, so the read is recorded as a no-op write.

use std::collections::BTreeSet;

use sunstar_base::call::call_of;
use sunstar_commands::Id;

use super::run::Trial;
use crate::calls::{Args, Outcome};

/// The keys that a trial run may have pushed elements to, and has not read since.
#[derive(Default)]
pub(super) struct PushedKeys(BTreeSet<Vec<u8>>);

impl PushedKeys {
    /// Tracks the keys of a command that is about to run. `is_planned`: if it writes, the commit replays it unchanged.
    pub(super) fn track(&mut self, run: &mut Trial, args: Args<'_>, is_planned: bool) -> Outcome {
        let reads = args.command.is_read();
        for key in args.keys().filter(|_| reads || !is_planned) {
            if self.0.remove(key) {
                run.fetch_and_mark_used(0, &[key])?;
                // `PEXPIREAT key 0 GT` is a write that never has an effect, so its reply is always 0.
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
