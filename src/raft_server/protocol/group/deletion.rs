//! Removes a stopped group's data, so that a crash leaves all of it or none.
//!
//! A *tombstone* first replaces the snapshot, atomically. Then the logs go, and last the tombstone. That one stays if the
//! group has members beyond its founders: without it, empty founders would found the group again (`seeker`).

use super::desk::Desk;
use super::salvage::stored_after;
use crate::api::config::LANES_MAX;
use crate::api::error::Reason;
use crate::parts::StorageError;
use crate::protocol::context::Context;
use crate::protocol::image::{Contents, Header};
use crate::protocol::jobs::{Job, Loaded, Report};
use crate::protocol::payload::Payload;

pub(super) struct Deletion {
    /// Whether the tombstone stays. Until the group is loaded: whether the caller lets it.
    pub keeps_tombstone: bool,
}

impl Deletion {
    /// Takes the next step. The last one ends with [`Reason::Stopped`].
    pub(super) fn report(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        report: Report,
    ) -> Result<(), Reason> {
        match report {
            Report::Load(Ok(Some(loaded))) => {
                let tombstone = tombstone_of(loaded);
                let (founders, roster) = (&tombstone.charter.founding.members, &tombstone.roster);
                let could_found =
                    roster.is_imported() || founders.voters.contains_key(&context.node());
                self.keeps_tombstone &= could_found && roster.beyond(founders).next().is_some();
                desk.save_header(context, tombstone);
                return Ok(());
            }
            // Deleting is the remedy for data that cannot be read.
            Report::Load(
                Ok(None)
                | Err(Reason::Unreadable(_) | Reason::Storage(StorageError::Damaged { .. })),
            ) => self.keeps_tombstone = false,
            Report::Save(Ok(_)) => {}
            // It is the remedy for a full disk too.
            Report::Save(Err(_)) if context.journal.is_full() && !self.keeps_tombstone => {}
            Report::Load(Err(reason)) | Report::Save(Err(reason)) => return Err(reason),
            Report::Remove(removed) => return removed.and(Err(Reason::Stopped)),
            _ => unreachable!("a deletion has no other jobs"),
        }
        desk.remove_logs(context, LANES_MAX);
        desk.flush(context);
        Ok(())
    }

    pub(super) fn logs_are_gone(
        &self,
        context: &mut Context,
        desk: &mut Desk,
    ) -> Result<(), Reason> {
        if self.keeps_tombstone {
            return Err(Reason::Stopped);
        }
        desk.begin_job(context, |_| Job::Remove);
        Ok(())
    }
}

/// A tombstone has the last roster that the logs lead to.
fn tombstone_of((image, logs): Loaded) -> Header {
    let mut header = Header { contents: Contents::Tombstone, ..image.header };
    for change in
        stored_after(&header, logs).iter().filter_map(|it| Payload::change_in(&it.payload))
    {
        // A change that is refused has left the roster as it was.
        _ = header.roster.apply(&change, header.charter.founding.lanes, |_| false);
    }
    header
}
