//! Core 0's reactor has a shard map written before anybody follows it.
//!
//! Of several maps that wait only the newest is written. A full disk is tried again until there is room, and until
//! then the node follows the map before.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use crate::base::{Micros, Time};
use crate::io::config::NodeConfig;
use crate::io::data_dir::{DataDirError, write_map};
use crate::io::system::{Bell, Mailbox, Worker, die, is_disk_full};
use crate::reactor::MapWrite;

/// A full disk is tried again after so long.
const RETRY_AFTER: Micros = Micros::from_secs(1);

pub(super) struct MapKeeper {
    worker: Worker<MapWrite>,
    /// The epoch that is durable, or the map that found no room.
    done: Receiver<Result<u64, MapWrite>>,
    /// One is being written.
    is_busy: bool,
    /// What is to be written next. A newer one takes its place.
    next: Option<MapWrite>,
    /// Not before; the disk was full.
    not_before: Time,
}

impl MapKeeper {
    pub(super) fn start(config: &NodeConfig, bell: &Arc<Bell>) -> io::Result<Self> {
        let (mailbox, done) = Mailbox::new(bell);
        let (directory, cluster) = (config.data_dir.clone(), config.cluster);
        let worker = Worker::start("map", move |write, _| {
            mailbox.post(match write_map(&directory, cluster, &write) {
                Ok(()) => Ok(write.epoch),
                Err(DataDirError::Io { source, .. }) if is_disk_full(&source) => Err(write),
                Err(error) => die("keeping the shard map", &error),
            });
        })?;
        Ok(Self { worker, done, is_busy: false, next: None, not_before: Time(0) })
    }

    pub(super) fn keep(&mut self, now: Time, write: MapWrite) {
        self.next = Some(write);
        self.go_on(now);
    }

    /// The epoch that has become durable, if one has.
    pub(super) fn poll(&mut self, now: Time) -> Option<u64> {
        let done = self.done.try_recv().ok();
        self.is_busy &= done.is_none();
        if let Some(Err(write)) = &done {
            tracing::warn!(epoch = write.epoch, "the disk is full: no room for the shard map");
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
