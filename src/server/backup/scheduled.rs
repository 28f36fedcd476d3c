//! What a node does for the schedule of backups.
//!
//! ```text
//! cluster ──links──▶ the node's thread ──messages──▶ a child process (`worker`) ──▶ directory or object store
//! ```
//!
//! The libraries of object stores can panic, a share can hang, and a store returns any bytes. None of that may end a
//! node, so a child process does everything that involves the store. The node only fetches the cut, as it does for `SYNC`.
//! The child therefore needs neither the nodes' key nor a certificate.

mod child;
mod messages;
mod worker;

use serde::de::DeserializeOwned;
use sunstar_admin::{Archiver, Source, Stores};
use sunstar_backup::RESTORE_MARKER;
use sunstar_base::{ClusterId, WallTime};

use self::child::Child;
use self::messages::{Operation, TIMEOUT};
pub use self::worker::maybe_run_worker;
use super::links::Links;
use super::rate::Rate;
use super::taking::{Job, take_into};
use super::uploads::Sink;

/// How a node takes, verifies and deletes scheduled backups.
pub const ARCHIVER: Archiver = || Box::new(ChildStores { child: None });

/// The stores, as a child process reaches them.
struct ChildStores {
    /// Started by the first call, and again by the call after one that it did not survive.
    child: Option<Child>,
}

/// A new backup that the child writes.
struct Upload<'a> {
    stores: &'a mut ChildStores,
    location: &'a str,
}

impl ChildStores {
    fn call<T: DeserializeOwned>(
        &mut self,
        operation: Operation,
        location: &str,
        part: &[u8],
    ) -> Result<T, String> {
        let mut child = self.child.take().map_or_else(Child::start, Ok)?;
        let result = child.call(operation, location, part)?;
        self.child = Some(child);
        serde_json::from_value(result?).map_err(|error| error.to_string())
    }
}

impl Stores for ChildStores {
    fn is_restoring(&self, source: &Source) -> Result<bool, String> {
        let mut client = Links::of_node(source).client().map_err(|failure| failure.text)?;
        let marker = client.get(RESTORE_MARKER).map_err(|error| {
            format!("cannot read the cluster: {error}; see `sunstar ctl health`")
        })?;
        Ok(marker.value.is_some())
    }

    fn name(&mut self, root: &str) -> Result<String, String> {
        self.call(Operation::Name, root, &[])
    }

    fn take(&mut self, source: Source, location: &str) -> Result<(WallTime, u64), String> {
        let (links, roster) = (Links::of_node(&source), source.roster);
        let job =
            Job { rate: Rate::of(source.backup_rate), timeout: TIMEOUT, roster, follower: None };
        let (cut, bytes) = take_into(links, Upload { stores: self, location }, job)
            .map_err(|failure| failure.text)?;
        Ok((cut.time, bytes))
    }

    fn verify(&mut self, cluster: ClusterId, location: &str) -> Result<Option<String>, String> {
        self.call(Operation::Verify(cluster), location, &[])
    }

    fn size(&mut self, location: &str) -> Result<u64, String> {
        self.call(Operation::Size, location, &[])
    }

    fn delete(&mut self, location: &str) -> Result<(), String> {
        self.call(Operation::Delete, location, &[])
    }
}

impl Sink for Upload<'_> {
    fn write(&mut self, number: u64, part: Vec<u8>, packs: bool) -> Result<u64, String> {
        self.stores.call(Operation::Write { number, packs }, self.location, &part)
    }

    fn sync(&mut self) -> Result<u64, String> {
        self.stores.call(Operation::Sync, self.location, &[])
    }
}
