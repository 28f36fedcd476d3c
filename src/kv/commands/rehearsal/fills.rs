//! Shows the groups when a shared rehearsal reads a key that it may have filled for a blocked client.
//!
//! That client must be served before a later call uses the key, so a group refuses a shared plan that fills such a key and uses it
//! again (`blocking/owed.rs`). But a plan has only writes. So the read is recorded as a write that changes nothing.

use std::collections::BTreeSet;

use sunstar_base::call::call_of;
use sunstar_commands::Id;

use super::run::Run;
use crate::calls::{Args, Outcome};

/// The keys that a run may have filled, and has not read since.
#[derive(Default)]
pub(super) struct Fills(BTreeSet<Vec<u8>>);

impl Fills {
    /// Takes note of a command that is about to run. `is_planned`: it goes into the plan as it is, unless it only reads.
    pub(super) fn note(&mut self, run: &mut Run, args: Args<'_>, is_planned: bool) -> Outcome {
        let reads = args.command.reads();
        for key in args.keys().filter(|_| reads || !is_planned) {
            if self.0.remove(key) {
                run.meet(0, &[key])?;
                // `GT` refuses the epoch for every key, so the reply is always 0.
                let request = call_of([&b"PEXPIREAT"[..], key, b"0", b"GT"]);
                run.record(&[key], &request, b":0\r\n", false)?;
            }
        }
        if !reads && may_fill(args.id()) && run.groups.link.0.borrow().is_shared {
            self.0.extend(args.keys().map(<[u8]>::to_vec));
        }
        Ok(())
    }
}

/// Whether a write can give elements to a list, a sorted set or a stream.
const fn may_fill(id: Id) -> bool {
    matches!(id, Id::List(_) | Id::SortedSet(_) | Id::Stream(_) | Id::Geo(_))
        || matches!(id, Id::COPY | Id::MOVE | Id::RENAME | Id::RENAMENX | Id::RESTORE | Id::SORT)
}
