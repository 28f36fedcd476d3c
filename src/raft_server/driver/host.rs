//! One core's share of all groups.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{GroupId, NodeId};

use super::hosted::Hosted;
use super::inlet::Remote;
use super::mailbox::{Mailbox, ask};
use crate::api::error::{Error, Reason};
use crate::api::machine::StateMachine;
use crate::protocol::calls::{Done, Request};

/// The servers of one core, which share a log, connections and a failure detector.
///
/// A host belongs to its thread. Clones are cheap and mean the same host. Dropping them stops nothing: call
/// [`stop`](Self::stop).
#[derive(Clone)]
pub struct Host(pub(super) Rc<Shared>);

pub(super) struct Shared {
    node: NodeId,
    mailbox: Mailbox,
    pub remote: Remote<Host>,
    /// For calls from other threads: the newest server of each group.
    pub servers: RefCell<BTreeMap<GroupId, Registered>>,
}

pub(super) struct Registered {
    /// Counts the group's servers on this host, so that a handle never reaches a later one.
    pub number: u64,
    /// A `Server` of some state machine, or why it has ended.
    pub server: Result<Box<dyn Any>, Reason>,
}

impl Host {
    pub(super) fn with_remote(node: NodeId, remote: Remote<Self>) -> Self {
        let (mailbox, servers) = Default::default();
        Self(Rc::new(Shared { node, mailbox, remote, servers }))
    }

    /// The host's ID.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Removes all that this host has stored of a group whose server is stopped. The group's members do not change.
    ///
    /// A founder keeps a small note if the group has gone on with other voters, so that it does not found the group again.
    ///
    /// # Errors
    /// If the group runs here, or the storage fails.
    pub fn delete(&self, group: GroupId) -> impl Future<Output = Result<(), Error>> + use<> {
        ask(|done| self.mailbox().push(Request::Delete { group, keeps_tombstone: true, done }))
    }

    /// As [`delete`](Self::delete), and removes its note too. Call it only for a group that exists nowhere any more.
    ///
    /// # Errors
    /// As for [`delete`](Self::delete).
    pub fn forget(&self, group: GroupId) -> impl Future<Output = Result<(), Error>> + use<> {
        ask(|done| self.mailbox().push(Request::Delete { group, keeps_tombstone: false, done }))
    }

    /// Returns the state that this host's storage leads to, for a group that has lost its majority. Its server must be
    /// stopped. The storage does not change.
    ///
    /// The state has every command that this host has stored. So it may lack answered ones that did not reach this host,
    /// and have others that were never committed. Take the survivor with the highest
    /// [`Status::recency`](crate::Status::recency).
    ///
    /// # Errors
    /// If the group runs here, or its stored data is missing or damaged.
    pub fn salvage<M: StateMachine, F: Fn() -> M + 'static>(
        &self,
        group: GroupId,
        make_empty: F,
    ) -> impl Future<Output = Result<M, Error>> + use<M, F> {
        ask(|done| self.salvage_then(group, make_empty, done))
    }

    /// Stops all servers as [`Server::stop`](crate::Server::stop) does, and releases the storage and the address.
    ///
    /// # Errors
    /// If the host has stopped because its storage failed.
    pub fn stop(&self) -> impl Future<Output = Result<(), Error>> + use<> {
        ask(|done| self.mailbox().push(Request::Stop(done)))
    }

    pub(super) fn mailbox(&self) -> &Mailbox {
        &self.0.mailbox
    }

    pub(super) fn salvage_then<M: StateMachine>(
        &self,
        group: GroupId,
        make_empty: impl Fn() -> M + 'static,
        done: Done<M>,
    ) {
        let (stand_in, Hosted { state, machine }) = (make_empty(), Hosted::in_memory(make_empty));
        let salvaged =
            move |result: Result<(), Error>| done(result.map(|()| state.replace(stand_in)));
        self.mailbox().push(Request::Salvage(group, machine, Box::new(salvaged)));
    }

    /// The host's future has ended.
    pub(super) fn close(&self, reason: &Reason) {
        self.mailbox().close(reason);
        // The servers hold the host, and the host would hold them for ever.
        self.0.servers.take();
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.0.node).finish()
    }
}
