//! Writes the shard map, or the users, for core 0's reactor.
//!
//! Of several versions that wait only the newest is written. A full disk is tried again until there is room.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_base::{ClusterId, Micros, Time};

use crate::config::NodeConfig;
use crate::data_dir::DataDirError;
use crate::system::{Bell, Mailbox, Worker, die, is_disk_full};

/// How soon a write that found the disk full is tried again.
const RETRY_AFTER: Micros = Micros::from_secs(1);

pub(super) struct Keeper<W> {
    what: &'static str,
    worker: Worker<W>,
    /// The results of writes: `Ok` if durable, `Err` if the disk was full.
    done: Receiver<Result<W, W>>,
    /// A write is in flight.
    is_busy: bool,
    /// The version to write next. A newer one takes its place.
    next: Option<W>,
    /// The earliest time of the next write, after the disk was full.
    not_before: Time,
}

impl<W: Clone + Send + 'static> Keeper<W> {
    pub(super) fn start(
        what: &'static str,
        store: fn(&Path, ClusterId, &W) -> Result<(), DataDirError>,
        config: &NodeConfig,
        bell: &Arc<Bell>,
    ) -> io::Result<Self> {
        let (mailbox, done) = Mailbox::new(bell);
        let (directory, cluster) = (config.data_dir.clone(), config.cluster);
        let worker = Worker::start(what, move |write, _| {
            mailbox.post(match store(&directory, cluster, &write) {
                Ok(()) => Ok(write),
                Err(DataDirError::Io { source, .. }) if is_disk_full(&source) => Err(write),
                Err(error) => die(&format!("keeping the {what}"), &error),
            });
        })?;
        Ok(Self { what, worker, done, is_busy: false, next: None, not_before: Time(0) })
    }

    pub(super) fn keep(&mut self, now: Time, write: W) {
        self.next = Some(write);
        self.go_on(now);
    }

    /// Returns the version that has become durable, if any, and begins the next write.
    pub(super) fn poll(&mut self, now: Time) -> Option<W> {
        let done = self.done.try_recv().ok();
        self.is_busy &= done.is_none();
        if let Some(Err(write)) = &done {
            tracing::warn!("the disk is full: no room for the {}", self.what);
            self.not_before = now + RETRY_AFTER;
            self.next.get_or_insert_with(|| write.clone());
        }
        self.go_on(now);
        done?.ok()
    }

    fn go_on(&mut self, now: Time) {
        if let Some(write) = self.next.take_if(|_| !self.is_busy && now >= self.not_before) {
            self.is_busy = true;
            self.worker.give(write);
        }
    }
}
