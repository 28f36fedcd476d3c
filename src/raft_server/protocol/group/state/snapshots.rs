//! A replica's stored snapshot, and the work on the next one.

use std::collections::BTreeMap;

use sunstar_base::{Index, NodeId, Time};

use super::transfers::{Fetching, Laggard, Sending};
use crate::api::error::{Error, Reason};
use crate::protocol::calls::{Done, Export};
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::image::Image;

/// The least bytes of log between two snapshots, however many groups share the host.
const LOG_BYTES_MIN: u64 = 16 << 10;

/// Bytes of log that may follow while a machine on disk syncs.
const OVERDUE_BYTES: u64 = 64 << 20;

pub(crate) struct Snapshots {
    pub stored: Image,
    pub writing: Writing,
    /// The followers that fetch a snapshot from here.
    pub sendings: BTreeMap<NodeId, Sending>,
    pub laggards: BTreeMap<NodeId, Laggard>,
    /// Bytes of the entries applied since the last snapshot began.
    pub log_bytes: u64,
    /// Whether the stored snapshot could not be read. The state in memory is sound, so a new one mends it.
    pub is_unreadable: bool,
    /// When a machine on disk syncs if no further entry comes, so that a restart need not apply its last commands again.
    pub idle_at: Time,
    /// After a failure, no snapshot is written before then unless a caller asks.
    pub retry_at: Time,
    /// The callers, each with the place in the merged order that its snapshot must reach.
    pub waiters: Vec<(Index, Done<()>)>,
    /// The exports that have not begun.
    pub exports: Vec<Export>,
    pub counts: Counts,
}

/// The snapshots since the server's start.
#[derive(Default)]
pub(crate) struct Counts {
    pub taken: u64,
    pub sent: u64,
    pub installed: u64,
    pub failed: u64,
}

pub(crate) enum Writing {
    Nothing,
    /// With the bytes of log that it covers.
    Saving(u64),
    Fetching(Fetching),
    /// A fetch was given up, and its job has not ended yet.
    Abandoned,
}

impl Snapshots {
    pub(crate) fn new(stored: Image) -> Self {
        Self {
            stored,
            writing: Writing::Nothing,
            sendings: BTreeMap::new(),
            laggards: BTreeMap::new(),
            log_bytes: 0,
            is_unreadable: false,
            idle_at: NEVER,
            retry_at: Time(0),
            waiters: Vec::new(),
            exports: Vec::new(),
            counts: Counts::default(),
        }
    }

    pub(crate) fn count_applied(&mut self, bytes: usize) {
        self.log_bytes += bytes as u64;
    }

    /// Waiting for a log of the snapshot's size bounds the bytes written for each byte of commands.
    pub(crate) fn is_due(&self, context: &Context) -> bool {
        let usual = log_share(context).max(self.stored.bytes);
        // Only a snapshot frees the log on a full disk.
        let least = if context.journal.is_full() { usual.min(LOG_BYTES_MIN) } else { usual };
        self.is_unreadable || self.log_bytes >= least || context.now >= self.idle_at
    }

    /// Whether the log has grown far past the size at which a snapshot was due.
    pub(crate) fn is_overdue(&self, context: &Context) -> bool {
        self.log_bytes > OVERDUE_BYTES && self.log_bytes - OVERDUE_BYTES > log_share(context)
    }

    pub(crate) fn deadline(&self, context: &Context) -> Time {
        let own = match &self.writing {
            Writing::Nothing if self.is_due(context) => self.retry_at,
            Writing::Nothing => self.idle_at,
            Writing::Fetching(fetching) => fetching.deadline(),
            _ => NEVER,
        };
        let reviews = self.laggards.values().map(|laggard| laggard.review_at);
        self.sendings.values().map(Sending::deadline).chain(reviews).fold(own, Time::min)
    }

    pub(crate) fn close(mut self, reason: &Reason) {
        self.fail_waiters(reason);
        for export in self.exports {
            (export.done)(Err(Error::Rejected(reason.clone())));
        }
    }

    pub(crate) fn fail_waiters(&mut self, reason: &Reason) {
        for (_, done) in self.waiters.drain(..) {
            done(Err(Error::Unknown(reason.clone())));
        }
    }
}

pub(crate) fn log_share(context: &Context) -> u64 {
    let share = context.config.log_bytes / context.group_count.max(1) as u64;
    share.max(LOG_BYTES_MIN.min(context.config.log_bytes)).max(1)
}
