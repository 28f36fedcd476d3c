//! Persists the shard map or the user table in the background, for core 0's reactor.
//!
//! Only the newest pending version is written. A write to a full disk is retried until it succeeds.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_base::{ClusterId, Micros, Time};
use sunstar_reactor::ShardMapWrite;

use crate::config::NodeConfig;
use crate::data_dir::{DataDirError, record_addresses, write_map};
use crate::system::{EventFdNotifier, WakingSender, Worker, die, is_disk_full};

/// The delay before retrying a write that failed on a full disk.
const DISK_FULL_RETRY_DELAY: Micros = Micros::from_secs(1);

pub(super) struct BackgroundWriter<W> {
    label: &'static str,
    worker: Worker<W>,
    /// The results of writes: `Ok` if durable, `Err` if the disk was full.
    write_results: Receiver<Result<W, W>>,
    is_busy: bool,
    /// The next version of the file to write. Queuing a newer version replaces it.
    pending_write: Option<W>,
    /// The earliest time of the next write, after the disk was full.
    retry_at: Time,
}

impl BackgroundWriter<ShardMapWrite> {
    /// Starts the writer of the shard map, which also notes when a map has taken up this node's addresses.
    pub(super) fn for_map(
        config: &NodeConfig,
        notifier: &Arc<EventFdNotifier>,
    ) -> io::Result<Self> {
        let advertised = config.advertised.clone();
        let store = move |directory: &Path, cluster, write: &ShardMapWrite| {
            write_map(directory, cluster, write)?;
            if let Some(own) = &advertised {
                record_addresses(directory, own, false);
            }
            Ok(())
        };
        Self::start("shard map", store, config, notifier)
    }
}

impl<W: Clone + Send + 'static> BackgroundWriter<W> {
    pub(super) fn start(
        label: &'static str,
        store: impl Fn(&Path, ClusterId, &W) -> Result<(), DataDirError> + Send + 'static,
        config: &NodeConfig,
        notifier: &Arc<EventFdNotifier>,
    ) -> io::Result<Self> {
        let (mailbox, write_results) = WakingSender::new(notifier);
        let (directory, cluster) = (config.data_dir.clone(), config.cluster);
        let worker = Worker::start(label, move |write, _| {
            mailbox.post(match store(&directory, cluster, &write) {
                Ok(()) => Ok(write),
                Err(DataDirError::Io { source, .. }) if is_disk_full(&source) => Err(write),
                Err(error) => die(&format!("keeping the {label}"), &error),
            });
        })?;
        let retry_at = Time(0);
        Ok(Self { label, worker, write_results, is_busy: false, pending_write: None, retry_at })
    }

    pub(super) fn queue(&mut self, now: Time, write: W) {
        self.pending_write = Some(write);
        self.start_next_write(now);
    }

    /// Returns the shard map or user table write that has become durable, if any, and starts the next one.
    pub(super) fn poll(&mut self, now: Time) -> Option<W> {
        let done = self.write_results.try_recv().ok();
        self.is_busy &= done.is_none();
        if let Some(Err(write)) = &done {
            tracing::warn!("the disk is full: no room for the {}", self.label);
            self.retry_at = now + DISK_FULL_RETRY_DELAY;
            self.pending_write.get_or_insert_with(|| write.clone());
        }
        self.start_next_write(now);
        done?.ok()
    }

    fn start_next_write(&mut self, now: Time) {
        if let Some(write) = self.pending_write.take_if(|_| !self.is_busy && now >= self.retry_at) {
            self.is_busy = true;
            self.worker.submit(write);
        }
    }
}
