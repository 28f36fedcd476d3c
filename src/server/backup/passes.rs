//! Passes over the slots of a verified backup, and the totals of their keys.

use std::fmt::{self, Display};
use std::iter::once;
use std::sync::mpsc::{Sender, channel};
use std::thread;

use serde_json::{Value, json};
use sunstar_backup::RestorePoint;
use sunstar_base::SLOT_COUNT;
use sunstar_cli::failure::Failure;
use sunstar_kv::StreamingSlotExport;

use super::progress::{ProgressPrinter, format_time};
use super::reading::VerifiedBackup;
use super::spool::interleaved_bucket_order;

impl VerifiedBackup {
    /// Computes a value for each slot in several threads, each of which has a worker of its own. The slots are
    /// interleaved, so that a restore fills groups evenly. `activity` labels the progress lines.
    pub(super) fn map_slots<T, W>(
        &mut self,
        activity: &str,
        threads_max: usize,
        new_worker: impl Fn() -> W + Sync,
    ) -> Result<(Vec<T>, KeyTotals), Failure>
    where
        T: Clone + Default + Send,
        W: FnMut(&StreamingSlotExport<'_>) -> Result<T, Failure>,
    {
        let (mut pass, mut values) = (Pass::new(activity), vec![T::default(); SLOT_COUNT.into()]);
        let threads = self.scratch.reader_count().min(threads_max);
        self.scratch.for_each_batch(|spool, slots| {
            let work = |first, sender: Sender<_>| {
                let mut worker = new_worker();
                for bucket in interleaved_bucket_order().skip(first).step_by(threads) {
                    let mut results = Vec::new();
                    let streamed = spool.stream_buckets(once(bucket), slots, &mut |content| {
                        results.push((content.slot(), worker(content)?, KeyTotals::of(content)));
                        Ok(())
                    });
                    // Nobody listens after the first failure.
                    if sender.send(streamed.map(|()| results)).is_err() {
                        break;
                    }
                }
            };
            thread::scope(|scope| {
                let (sender, results) = channel();
                for (first, sender) in std::iter::repeat_n(sender, threads).enumerate() {
                    scope.spawn(move || work(first, sender));
                }
                for bucket in results {
                    for (slot, value, totals) in bucket? {
                        values[slot.position()] = value;
                        pass.count(&totals);
                    }
                }
                Ok(())
            })
        })?;
        Ok((values, pass.finish()))
    }
}

/// The progress of one pass over all slots.
struct Pass<'a> {
    activity: &'a str,
    slots: u16,
    totals: KeyTotals,
    ticker: ProgressPrinter,
}

impl<'a> Pass<'a> {
    fn new(activity: &'a str) -> Self {
        Self { activity, slots: 0, totals: KeyTotals::default(), ticker: ProgressPrinter::new() }
    }

    fn count(&mut self, slot: &KeyTotals) {
        self.slots += 1;
        self.totals.add(slot);
        self.ticker.print_slots(self.activity, self.slots, self.totals.key_count);
    }

    fn finish(self) -> KeyTotals {
        assert_eq!(self.slots, SLOT_COUNT, "each slot is in one batch");
        self.totals
    }
}

#[derive(Default)]
pub(super) struct KeyTotals {
    pub(super) key_count: usize,
    /// A hash of the data that is independent of the cluster that holds it.
    pub(super) digest: u64,
}

impl KeyTotals {
    pub(super) const fn of(slot: &StreamingSlotExport<'_>) -> Self {
        Self { key_count: slot.key_count(), digest: slot.restorable_digest() }
    }

    pub(super) const fn add(&mut self, more: &Self) {
        self.key_count += more.key_count;
        self.digest = self.digest.wrapping_add(more.digest);
    }

    pub(super) fn to_json(&self, cut: &RestorePoint) -> Value {
        let digest = format!("{:016x}", self.digest);
        json!({ "cut": cut.number, "time": format_time(cut.time), "keys": self.key_count, "digest": digest })
    }
}

impl Display for KeyTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys, digest {:016x}", self.key_count, self.digest)
    }
}
