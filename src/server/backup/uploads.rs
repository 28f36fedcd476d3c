//! Compresses, encrypts and stores a backup's parts in several threads, while the next ones are fetched.
//!
//! Up to 16 threads compress parts of 4 MiB. A schedule also stores up to 16 parts at once. `ctl backup` stores one at
//! a time, so that it can continue after an interruption.

use std::collections::VecDeque;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ring::rand::{SystemRandom, generate};
use sunstar_backup::{compress_file, encrypt_file};

use super::progress::now;
use super::store::Store;

/// The maximum number of concurrent uploads. Each uses about 12 MiB.
const CONCURRENCY_MAX: usize = 16;

/// An upload slower than this halves the concurrency. Otherwise uploads sharing a slow link would all time out.
const SLOW_UPLOAD_THRESHOLD: Duration = Duration::from_secs(4);

/// A destination for a backup's files. Both methods return the bytes stored since the last call to either.
pub(super) trait BackupFileSink {
    /// Whether the files serve an export. Its user has named no backup, so no message may speak of one.
    const IS_EXPORT: bool = false;

    /// Starts storing the next backup file, compressed if `packs` is true or the file is encrypted.
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String>;
    /// Waits until all backup files written so far are durable.
    fn sync(&mut self) -> Result<u64, String>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UploadOrdering {
    /// Uploads one file at a time, so that an interrupted backup has no gap and can be continued.
    Sequential,
    /// Uploads several backup files concurrently, which hides the store's latency.
    Concurrent,
}

pub(super) struct Uploads {
    pub(super) store: Store,
    order: UploadOrdering,
    /// The upload threads, oldest first. Each returns its part's stored size and the time taken.
    in_flight: VecDeque<JoinHandle<Result<(u64, Duration), String>>>,
    /// The current limit on concurrent uploads, at least 1.
    concurrency: usize,
    /// Receives a message once the latest upload succeeds. Closes without a message if it fails.
    last_upload_done: Option<Receiver<()>>,
}

impl Uploads {
    pub(super) const fn new(store: Store, order: UploadOrdering) -> Self {
        Self { store, order, in_flight: VecDeque::new(), concurrency: 1, last_upload_done: None }
    }

    /// Joins finished uploads and waits until at most `left` are in flight. Returns the bytes stored.
    fn drain_in_flight(&mut self, left: usize) -> Result<u64, String> {
        let mut stored = 0;
        while self.in_flight.len() > left
            || self.in_flight.front().is_some_and(JoinHandle::is_finished)
        {
            let oldest = self.in_flight.pop_front().expect("one is in flight");
            let (bytes, took) =
                oldest.join().expect("storing does not panic").inspect_err(|_| {
                    // Wait for all uploads before reporting the failure, because the backup may be deleted next.
                    self.in_flight.drain(..).for_each(|it| drop(it.join()));
                })?;
            let is_fast = took < SLOW_UPLOAD_THRESHOLD;
            let window = if is_fast { self.concurrency + 1 } else { self.concurrency / 2 };
            self.concurrency = window.clamp(1, CONCURRENCY_MAX);
            stored += bytes;
        }
        Ok(stored)
    }
}

impl BackupFileSink for Uploads {
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String> {
        let stored = self.drain_in_flight(self.concurrency - 1)?;
        let ((done, newest), mut store, started) = (mpsc::channel(), self.store.clone(), now());
        let is_sequential = self.order == UploadOrdering::Sequential;
        let previous = self.last_upload_done.replace(newest).filter(|_| is_sequential);
        store.pending_uploads = if previous.is_some() { 0 } else { self.in_flight.len() as u64 };
        let upload = move || {
            // Encrypt once for all of the store's retries, which recognize an earlier attempt by its bytes.
            let file = match store.keyring.encryption_key() {
                Some(key) => encrypt_file(&part, key, random_salt()?),
                None if packs => compress_file(&part),
                None => part,
            };
            if previous.is_some_and(|it| it.recv().is_err()) {
                return Err(format!("the part before {} was not stored", store.file_path(number)));
            }
            let bytes = file.len() as u64;
            store.put(number, file).map_err(|error| error.cause)?;
            _ = done.send(());
            Ok((bytes, started.elapsed()))
        };
        let thread = thread::Builder::new().name("backup-upload".to_owned()).spawn(upload);
        self.in_flight
            .push_back(thread.map_err(|error| format!("cannot start a thread: {error}"))?);
        Ok(stored)
    }

    fn sync(&mut self) -> Result<u64, String> {
        self.drain_in_flight(0)
    }
}

fn random_salt() -> Result<[u8; 32], &'static str> {
    let cause = "the system gives no random bytes for encryption; allow the system call getrandom";
    Ok(generate(&SystemRandom::new()).or(Err(cause))?.expose())
}

#[cfg(test)]
mod tests {
    use sunstar_backup::{BackupKey, Keyring};
    use tempfile::TempDir;

    use super::*;
    use crate::store_retry::RetryPolicy;

    /// Uploads 40 backup files to a directory. Returns the bytes reported and the number of files found afterwards.
    fn upload_test_files(directory: &TempDir, order: UploadOrdering) -> (Result<u64, String>, u64) {
        let location = directory.path().to_str().unwrap();
        let store = Store::open(location, &RetryPolicy::with_timeout(Duration::MAX));
        let mut uploads = Uploads::new(store.unwrap(), order);
        let early: Result<u64, _> = (0..40).map(|it| uploads.write(it, vec![7; 10], false)).sum();
        (
            early.and_then(|it| Ok(it + uploads.sync()?)),
            uploads.store.list().unwrap().found_file_count,
        )
    }

    #[test]
    fn all_parts_are_stored_and_counted_after_a_sync() {
        for order in [UploadOrdering::Sequential, UploadOrdering::Concurrent] {
            assert_eq!(upload_test_files(&tempfile::tempdir().unwrap(), order), (Ok(400), 40));
        }
    }

    #[test]
    fn the_same_part_is_never_encrypted_alike_twice() {
        let [first, second] = [(); 2].map(|()| {
            let (directory, retries) =
                (TempDir::new().unwrap(), RetryPolicy::with_timeout(Duration::MAX));
            let keyring = Keyring::new(BackupKey::parse_file(&[b'7'; 64]).unwrap(), false);
            let store = Store::open(directory.path().to_str().unwrap(), &retries).unwrap();
            let mut uploads = Uploads::new(store.with_keyring(keyring), UploadOrdering::Sequential);
            uploads.write(0, vec![0; 44], false).and_then(|_| uploads.sync()).unwrap();
            uploads.store.read(0).unwrap()
        });
        assert_ne!(first, second);
    }

    #[test]
    fn in_strict_order_no_part_follows_one_that_failed() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(sunstar_backup::file_name(20)), "foreign").unwrap();
        let (result, parts) = upload_test_files(&directory, UploadOrdering::Sequential);
        assert!(result.unwrap_err().contains("20.backup does not hold what was written"));
        assert_eq!(parts, 21);
    }
}
