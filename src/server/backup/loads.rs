//! Turns the slots of a backup into the calls that load them, in several threads.

use std::sync::mpsc::SyncSender;

use sunstar_backup::{LOAD_PIECE_BYTES, Load, loads_of};
use sunstar_base::SlotSet;
use sunstar_cli::failure::Failure;
use sunstar_kv::StreamingSlotExport;

use super::reading::VerifiedBackup;
use super::spool::with_tmpdir_hint;

/// Sends the calls that load `slots`, in batches of about a piece's size. Those of one slot come in order.
pub(super) fn read_loads(
    backup: &mut VerifiedBackup,
    slots: &SlotSet,
    id: &str,
    threads_max: usize,
    sender: &SyncSender<Vec<Load>>,
) -> Result<(), Failure> {
    let point = &backup.restore_point.clone();
    let new_worker = || {
        let mut batch = LoadBatch { loads: Vec::new(), bytes: 0, sender };
        move |content: &StreamingSlotExport<'_>| {
            if !slots.contains(content.slot()) {
                return Ok(());
            }
            loads_of(content, point, Some(id)).try_for_each(|it| batch.push(with_tmpdir_hint(it)?))
        }
    };
    backup.map_slots("restoring", threads_max, new_worker).map(drop)
}

/// One thread's calls that are not sent yet. The last ones go when it is dropped.
struct LoadBatch<'a> {
    loads: Vec<Load>,
    bytes: usize,
    sender: &'a SyncSender<Vec<Load>>,
}

impl LoadBatch<'_> {
    fn push(&mut self, load: Load) -> Result<(), Failure> {
        self.bytes += self.loads.push_mut(load).call.len();
        if self.bytes < LOAD_PIECE_BYTES { Ok(()) } else { self.send() }
    }

    fn send(&mut self) -> Result<(), Failure> {
        self.bytes = 0;
        self.sender.send(std::mem::take(&mut self.loads)).map_err(Failure::general)
    }
}

impl Drop for LoadBatch<'_> {
    fn drop(&mut self) {
        // It fails only if the receiver has given up, with an error of its own.
        _ = self.send();
    }
}
