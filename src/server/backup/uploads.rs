//! Compresses and stores a backup's parts in several threads, while the next ones are fetched.

use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use sunstar_backup::pack;

use super::progress::now;
use super::store::Store;

/// The most parts in flight. Each takes about 12 MiB.
const WINDOW_MAX: usize = 16;

/// A part that takes longer halves the window. Many parts that share a slow link would all time out.
const SLOW: Duration = Duration::from_secs(4);

/// Where the parts of a backup go. Both methods return the bytes that were stored since the last call of either.
pub(super) trait Sink {
    /// Begins to store the next part, compressed if `packs`.
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String>;
    /// Waits until all parts are durable.
    fn sync(&mut self) -> Result<u64, String>;
}

/// The order in which parts reach the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Each after the one before it, so that an interrupted backup has no gap and can be continued.
    Strict,
    /// Several at once, which hides the store's latency.
    Any,
}

/// The parts on their way to a store.
pub(super) struct Uploads {
    pub(super) store: Store,
    order: Order,
    /// Oldest first. Each thread returns its part's size in the store, and how long it took.
    in_flight: VecDeque<JoinHandle<Result<(u64, Duration), String>>>,
    /// How many parts may be in flight, from 1 to [`WINDOW_MAX`].
    window: usize,
    /// Gets a message once the newest part is stored, and is closed without one if that fails.
    newest: Option<Receiver<()>>,
}

impl Uploads {
    pub(super) const fn new(store: Store, order: Order) -> Self {
        Self { store, order, in_flight: VecDeque::new(), window: 1, newest: None }
    }

    /// Collects the parts that are done, and waits until at most `left` are in flight.
    fn settle(&mut self, left: usize) -> Result<u64, String> {
        let mut stored = 0;
        while self.in_flight.len() > left
            || self.in_flight.front().is_some_and(JoinHandle::is_finished)
        {
            let oldest = self.in_flight.pop_front().expect("one is in flight");
            let (bytes, took) =
                oldest.join().expect("storing does not panic").inspect_err(|_| {
                    // No part is to appear after the failure is reported: the backup may be deleted next.
                    self.in_flight.drain(..).for_each(|it| drop(it.join()));
                })?;
            let window = if took < SLOW { self.window + 1 } else { self.window / 2 };
            self.window = window.clamp(1, WINDOW_MAX);
            stored += bytes;
        }
        Ok(stored)
    }
}

impl Sink for Uploads {
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String> {
        let stored = self.settle(self.window - 1)?;
        let ((done, newest), mut store, begun) = (mpsc::channel(), self.store.clone(), now());
        let previous = self.newest.replace(newest).filter(|_| self.order == Order::Strict);
        store.pending = if previous.is_some() { 0 } else { self.in_flight.len() as u64 };
        let upload = move || {
            let file = if packs { pack(&part) } else { part };
            if previous.is_some_and(|it| it.recv().is_err()) {
                return Err(format!("the part before {} was not stored", store.name(number)));
            }
            let bytes = file.len() as u64;
            store.put(number, file).map_err(|error| error.cause)?;
            _ = done.send(());
            Ok((bytes, begun.elapsed()))
        };
        let thread = thread::Builder::new().name("backup-upload".to_owned()).spawn(upload);
        self.in_flight
            .push_back(thread.map_err(|error| format!("cannot start a thread: {error}"))?);
        Ok(stored)
    }

    fn sync(&mut self) -> Result<u64, String> {
        self.settle(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outage::Retries;

    /// Writes 40 parts into a directory. Returns the bytes reported, and how many parts it then has.
    fn upload(directory: &tempfile::TempDir, order: Order) -> (Result<u64, String>, u64) {
        let store =
            Store::open(directory.path().to_str().unwrap(), &Retries::within(Duration::MAX));
        let mut uploads = Uploads::new(store.unwrap(), order);
        let early: Result<u64, _> = (0..40).map(|it| uploads.write(it, vec![7; 10], false)).sum();
        (early.and_then(|it| Ok(it + uploads.sync()?)), uploads.store.list().unwrap().present)
    }

    #[test]
    fn all_parts_are_stored_and_counted_after_a_sync() {
        for order in [Order::Strict, Order::Any] {
            assert_eq!(upload(&tempfile::tempdir().unwrap(), order), (Ok(400), 40));
        }
    }

    #[test]
    fn in_strict_order_no_part_follows_one_that_failed() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(sunstar_backup::part_name(20)), "foreign").unwrap();
        let (result, parts) = upload(&directory, Order::Strict);
        assert!(result.unwrap_err().contains("20.backup does not hold what was written"));
        assert_eq!(parts, 21);
    }
}
