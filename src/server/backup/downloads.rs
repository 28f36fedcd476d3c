//! Reads and unpacks backup files ahead of their use in several threads, to hide an object store's latency.

use std::collections::VecDeque;
use std::thread;

use sunstar_backup::{FileError, KeyId};

use super::store::Store;
use super::store_retry::StoreError;

/// The number of backup parts that are read concurrently.
pub(super) const READ_AHEAD_FILES: usize = 8;

/// A downloaded backup file: its stored size and its content.
pub(super) struct Download<T> {
    pub(super) stored_bytes: u64,
    /// The file, and the key that it was encrypted with.
    pub(super) content: Result<(T, Option<KeyId>), FileError>,
}

/// Downloads the backup files with the given `numbers`, and yields what `prepare` makes of each with its number, in order.
pub(super) fn download_files<T: Send + 'static>(
    store: &Store,
    numbers: impl Iterator<Item = u64>,
    prepare: fn(Vec<u8>) -> T,
) -> impl Iterator<Item = (Result<Download<T>, StoreError>, u64)> {
    let mut reads = numbers.fuse().map(move |number| {
        let store = store.clone();
        let read = move || {
            store.read(number).map(|file| Download {
                stored_bytes: file.len() as u64,
                content: store.keyring.unpack(number, file).map(|it| (prepare(it.part), it.key_id)),
            })
        };
        (thread::Builder::new().name("backup-download".to_owned()).spawn(read), number)
    });
    let mut in_flight = VecDeque::new();
    std::iter::from_fn(move || {
        let free = READ_AHEAD_FILES - in_flight.len();
        in_flight.extend(reads.by_ref().take(free));
        let (read, number) = in_flight.pop_front()?;
        let read =
            read.map_err(|error| StoreError::new(format!("cannot start a thread: {error}"), true));
        Some((read.and_then(|it| it.join().expect("reading does not panic")), number))
    })
}
