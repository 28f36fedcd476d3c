//! Thread-safe handles to a host and its servers, for use from other threads and runtimes.

use std::fmt;
use std::marker::PhantomData;

use sunstar_base::{GroupId, NodeId};

use super::events::Events;
use super::host::Host;
use super::mailbox::output_callback;
use super::remote_calls::{Pending, RemoteCallSender};
use super::server::Server;
use super::shared_machine::SharedStateMachine;
use crate::api::config::GroupConfig;
use crate::api::disk_machine::{DiskStateMachine, OnDisk};
use crate::api::error::{Error, Reason};
use crate::api::machine::{BoxError, Replicated, StateMachine};
use crate::api::members::{Address, Members};
use crate::api::metrics::Metrics;
use crate::api::status::Status;
use crate::protocol::calls::{Callback, GroupRequest, Request};
use crate::protocol::panics::catch_panic;
use crate::protocol::roster::MembershipChange;

/// A [`Host`] for any thread. Clones are cheap, and dropping them stops nothing.
#[derive(Clone)]
pub struct HostHandle {
    node: NodeId,
    call_sender: RemoteCallSender<Host>,
}

/// A [`Server`] for any thread, with the same calls. Clones are cheap, and dropping them stops nothing.
///
/// The state machine stays on its host's thread, and need not be `Send`.
pub struct Handle<M> {
    host: HostHandle,
    group: GroupId,
    server_instance_id: u64,
    machine_type: PhantomData<fn() -> M>,
}

impl Host {
    /// Returns a handle for other threads.
    pub fn handle(&self) -> HostHandle {
        HostHandle { node: self.node(), call_sender: self.0.call_sender.clone() }
    }
}

impl<M: Replicated> Server<M> {
    /// Returns a handle for other threads.
    pub fn handle(&self) -> Handle<M> {
        let (host, group, server_instance_id) =
            (self.host().handle(), self.group(), self.instance_id());
        Handle { host, group, server_instance_id, machine_type: PhantomData }
    }
}

impl HostHandle {
    /// The host's ID.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Starts a group's server. See [`Host::start`]. `make_empty` runs on the host's thread.
    pub fn start<M: StateMachine>(
        &self,
        config: GroupConfig,
        make_empty: impl Fn() -> M + Send + 'static,
    ) -> Pending<Handle<M>> {
        let open = || Ok(SharedStateMachine::from_memory_machine(make_empty));
        self.start_with_machine(config, open)
    }

    /// Starts a server for an on-disk state machine. See [`Host::start_on_disk`]. `open` blocks the host's thread and
    /// its other groups, so if it is slow, open the state machine first and move it in.
    pub fn start_on_disk<D: DiskStateMachine>(
        &self,
        config: GroupConfig,
        open: impl FnOnce() -> Result<D, BoxError> + Send + 'static,
    ) -> Pending<Handle<OnDisk<D>>> {
        let open = || SharedStateMachine::from_disk_machine(catch_panic(open)?);
        self.start_with_machine(config, open)
    }

    fn start_with_machine<M: Replicated>(
        &self,
        config: GroupConfig,
        open: impl FnOnce() -> Result<SharedStateMachine<M>, Reason> + Send + 'static,
    ) -> Pending<Handle<M>> {
        self.call_sender.run_on_host_thread(|host, done: Callback<Handle<M>>| match host {
            Ok(host) => {
                let done = |server: Result<Server<M>, Error>| done(server.map(|it| it.handle()));
                host.request_start(config, open(), Box::new(done));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// Deletes this host's data of a stopped group. See [`Host::delete`].
    pub fn delete(&self, group: GroupId) -> Pending<()> {
        self.request(move |on_done| Request::DeleteGroup { group, keeps_tombstone: true, on_done })
    }

    /// Deletes a stopped group's data, including its tombstone. See [`Host::forget`].
    pub fn forget(&self, group: GroupId) -> Pending<()> {
        self.request(move |on_done| Request::DeleteGroup { group, keeps_tombstone: false, on_done })
    }

    /// Rebuilds a group's state from storage. See [`Host::salvage`]. `query` gets the state, on the host's thread.
    pub fn salvage<M: StateMachine, R: Send + 'static>(
        &self,
        group: GroupId,
        make_empty: impl Fn() -> M + Send + 'static,
        query: impl FnOnce(M) -> R + Send + 'static,
    ) -> Pending<R> {
        let query = |state| catch_panic(|| query(state)).map_err(Error::Rejected);
        self.call_sender.run_on_host_thread(move |host, done: Callback<R>| match host {
            Ok(host) => {
                host.request_salvage(group, make_empty, Box::new(|it| done(it.and_then(query))));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// Stops the host and all its servers. See [`Host::stop`].
    pub fn stop(&self) -> Pending<()> {
        self.request(Request::Stop)
    }

    pub(super) fn request(
        &self,
        make: impl FnOnce(Callback<()>) -> Request + Send + 'static,
    ) -> Pending<()> {
        self.call_sender.run_on_host_thread(|host, done| match host {
            Ok(host) => host.mailbox().push(make(done)),
            Err(reason) => make(done).fail(Error::Rejected(reason)),
        })
    }
}

impl<M: Replicated> Handle<M> {
    /// The group's ID.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The host that the server runs on.
    pub fn host(&self) -> &HostHandle {
        &self.host
    }

    /// Replicates a command and returns its output. See [`Server::submit`].
    pub fn submit(&self, command: impl Into<Vec<u8>>) -> Pending<M::Output>
    where
        M::Output: Send,
    {
        self.submit_and_convert(command.into(), |output| output)
    }

    /// Submits a command, and maps its output with `convert`.
    pub(crate) fn submit_and_convert<R: Send + 'static>(
        &self,
        command: Vec<u8>,
        convert: impl FnOnce(M::Output) -> R + Send + 'static,
    ) -> Pending<R> {
        self.run_with_server(move |server, done: Callback<R>| match server {
            Ok(server) => {
                let done = output_callback(|output| done(output.map(convert)));
                server.call_with_command(&command, |at| GroupRequest::Submit(at, done));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// Replicates a command without waiting for its output. See [`Server::enqueue`].
    pub fn enqueue(&self, command: impl Into<Vec<u8>>) -> Pending<()> {
        let command = command.into();
        self.run_with_server(move |server, done| match server {
            Ok(server) => server.call_with_command(&command, |at| GroupRequest::Enqueue(at, done)),
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// Reads linearizably. See [`Server::read`]. `query` runs on the host's thread, so keep it short.
    pub fn read<R: Send + 'static>(
        &self,
        query: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Pending<R> {
        self.run_with_server(|server, done: Callback<R>| match server {
            Ok(server) => {
                let reader = server.clone();
                let read = move |passed: Result<(), Error>| {
                    done(passed.and_then(|()| reader.query(query)));
                };
                server.call(GroupRequest::ReadBarrier(Box::new(read)));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// Waits until this member has applied all acknowledged commands. See [`Server::read_barrier`].
    pub fn read_barrier(&self) -> Pending<()> {
        self.call(GroupRequest::ReadBarrier)
    }

    /// Reads the local state. See [`Server::read_stale`]. `query` runs on the host's thread, so keep it short.
    pub fn read_stale<R: Send + 'static>(
        &self,
        query: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Pending<R> {
        self.run_with_server(|server, done| {
            done(server.map_err(Error::Rejected).and_then(|it| it.query(query)));
        })
    }

    /// Waits until the group has a leader and this member has caught up. See [`Server::ready`].
    pub fn ready(&self) -> Pending<()> {
        self.call(GroupRequest::AwaitReady)
    }

    /// Replaces the group's members. See [`Server::change_members`].
    pub fn change_members(&self, members: Members) -> Pending<()> {
        self.request_change(MembershipChange::SetMembers(members))
    }

    /// Replaces the members only if they are the `expected` ones. See [`Server::change_members_from`].
    pub fn change_members_from(&self, expected: Members, members: Members) -> Pending<()> {
        let change = MembershipChange::SetMembers(members);
        self.call(|done| GroupRequest::Reconfigure(change.into(), Some(Box::new(expected)), done))
    }

    /// Adds a voter, or promotes a learner. See [`Server::add_voter`].
    pub fn add_voter(&self, node: NodeId, address: impl Into<Address>) -> Pending<()> {
        self.request_change(MembershipChange::AddVoter(node, address.into()))
    }

    /// Adds a learner, or demotes a voter. See [`Server::add_learner`].
    pub fn add_learner(&self, node: NodeId, address: impl Into<Address>) -> Pending<()> {
        self.request_change(MembershipChange::AddLearner(node, address.into()))
    }

    /// Removes a voter or a learner. See [`Server::remove_member`].
    pub fn remove_member(&self, node: NodeId) -> Pending<()> {
        self.request_change(MembershipChange::Remove(node))
    }

    /// Makes a voter the leader. See [`Server::transfer_leadership`].
    pub fn transfer_leadership(&self, to: NodeId) -> Pending<()> {
        self.transfer_lane(0, to)
    }

    /// Makes a voter the leader of one lane (Raft log). See [`Server::transfer_lane`].
    pub fn transfer_lane(&self, lane: u16, to: NodeId) -> Pending<()> {
        self.request_change(MembershipChange::SetLeader(lane, to))
    }

    /// Takes a snapshot and compacts the log. See [`Server::snapshot`].
    pub fn snapshot(&self) -> Pending<()> {
        self.call(GroupRequest::TakeSnapshot)
    }

    /// Returns this member's view of the group. See [`Server::status`].
    pub fn status(&self) -> Pending<Status> {
        self.call(GroupRequest::Status)
    }

    /// Returns this member's metrics. See [`Server::metrics`].
    pub fn metrics(&self) -> Pending<Metrics> {
        self.call(GroupRequest::Metrics)
    }

    /// Subscribes to leader, membership and phase changes. See [`Server::events`].
    pub fn events(&self) -> Events {
        let (sender, events) = Events::new();
        drop(self.call::<()>(|_| GroupRequest::Subscribe(sender)));
        events
    }

    /// Stops this server, which stays a member. See [`Server::stop`].
    pub fn stop(&self) -> Pending<()> {
        self.call(GroupRequest::Stop)
    }

    /// Waits until the server has stopped. See [`Server::stopped`].
    pub fn stopped(&self) -> Pending<()> {
        self.call(GroupRequest::AwaitStop)
    }

    fn request_change(&self, change: MembershipChange) -> Pending<()> {
        self.call(|done| GroupRequest::Reconfigure(change.into(), None, done))
    }

    pub(super) fn call<T: Send + 'static>(
        &self,
        make: impl FnOnce(Callback<T>) -> GroupRequest + Send + 'static,
    ) -> Pending<T> {
        self.run_with_server(|server, done| match server {
            Ok(server) => server.call(make(done)),
            Err(reason) => make(done).fail(Error::Rejected(reason)),
        })
    }

    fn run_with_server<T: Send + 'static>(
        &self,
        call: impl FnOnce(Result<Server<M>, Reason>, Callback<T>) + Send + 'static,
    ) -> Pending<T> {
        let (group, number) = (self.group, self.server_instance_id);
        self.host.call_sender.run_on_host_thread(move |host, done| {
            call(host.and_then(|it| it.find_server(group, number)), done);
        })
    }
}

impl<M> Clone for Handle<M> {
    fn clone(&self) -> Self {
        Self { host: self.host.clone(), ..*self }
    }
}

impl fmt::Debug for HostHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HostHandle").field(&self.node).finish()
    }
}

impl<M> fmt::Debug for Handle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").field(&self.host.node).field(&self.group).finish()
    }
}
