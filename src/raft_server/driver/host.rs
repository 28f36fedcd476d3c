//! The host, which runs the servers of all groups on one core.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{GroupId, NodeId};

use super::mailbox::{Mailbox, callback_to_future};
use super::remote_calls::RemoteCallSender;
use super::shared_machine::SharedStateMachine;
use crate::api::error::{Error, Reason};
use crate::api::machine::StateMachine;
use crate::protocol::calls::{Callback, Request};

/// The servers of one core, which share a log, connections and a failure detector.
///
/// A host belongs to its thread. Clones are cheap and mean the same host. Dropping them stops nothing: call
/// [`stop`](Self::stop).
#[derive(Clone)]
pub struct Host(pub(super) Rc<HostState>);

pub(super) struct HostState {
    node: NodeId,
    mailbox: Mailbox,
    pub call_sender: RemoteCallSender<Host>,
    /// The newest server of each group, for looking up the target of a cross-thread call.
    pub servers_by_group: RefCell<BTreeMap<GroupId, RegisteredServer>>,
}

pub(super) struct RegisteredServer {
    /// Incremented each time the group starts on this host, so that an old handle never reaches a newer server.
    pub instance_id: u64,
    /// The type-erased `Server`, or the reason why it has stopped.
    pub server: Result<Box<dyn Any>, Reason>,
}

impl Host {
    pub(super) fn with_call_sender(node: NodeId, call_sender: RemoteCallSender<Self>) -> Self {
        let (mailbox, servers_by_group) = Default::default();
        Self(Rc::new(HostState { node, mailbox, call_sender, servers_by_group }))
    }

    /// The host's ID.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Removes all that this host has stored of a group whose server is stopped. The group's members do not change.
    ///
    /// A founder keeps a tombstone if the group continued with other voters, so that it does not found the group again.
    ///
    /// # Errors
    /// If the group runs here, or the storage fails.
    pub fn delete(&self, group: GroupId) -> impl Future<Output = Result<(), Error>> + use<> {
        let request = |on_done| Request::DeleteGroup { group, keeps_tombstone: true, on_done };
        callback_to_future(|on_done| self.mailbox().push(request(on_done)))
    }

    /// As [`delete`](Self::delete), and removes the group's tombstone too. Call it only for a group that exists nowhere
    /// any more.
    ///
    /// # Errors
    /// As for [`delete`](Self::delete).
    pub fn forget(&self, group: GroupId) -> impl Future<Output = Result<(), Error>> + use<> {
        let request = |on_done| Request::DeleteGroup { group, keeps_tombstone: false, on_done };
        callback_to_future(|on_done| self.mailbox().push(request(on_done)))
    }

    /// Rebuilds the state machine from this host's storage, for a group that has lost its majority. Its server must be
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
        callback_to_future(|done| self.request_salvage(group, make_empty, done))
    }

    /// Stops all servers as [`Server::stop`](crate::Server::stop) does, and releases the storage and the address.
    ///
    /// # Errors
    /// If the host has stopped because its storage failed.
    pub fn stop(&self) -> impl Future<Output = Result<(), Error>> + use<> {
        callback_to_future(|done| self.mailbox().push(Request::Stop(done)))
    }

    pub(super) fn mailbox(&self) -> &Mailbox {
        &self.0.mailbox
    }

    pub(super) fn request_salvage<M: StateMachine>(
        &self,
        group: GroupId,
        make_empty: impl Fn() -> M + 'static,
        done: Callback<M>,
    ) {
        let (placeholder, SharedStateMachine { user_machine, erased_machine }) =
            (make_empty(), SharedStateMachine::from_memory_machine(make_empty));
        let salvaged = move |result: Result<(), Error>| {
            done(result.map(|()| user_machine.replace(placeholder)));
        };
        self.mailbox().push(Request::SalvageGroup(group, erased_machine, Box::new(salvaged)));
    }

    /// Fails all queued and future requests with `reason`, once the host's future has ended.
    pub(super) fn close(&self, reason: &Reason) {
        self.mailbox().close(reason);
        // Break the reference cycle between the host and its servers.
        self.0.servers_by_group.take();
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.0.node).finish()
    }
}
