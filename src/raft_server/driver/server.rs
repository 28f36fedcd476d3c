//! `Server`: the API of one Raft group member, for callers on its host's thread.

use std::cell::{OnceCell, RefCell};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

use sunstar_base::{GroupId, NodeId};

use super::events::Events;
use super::host::Host;
use super::mailbox::{callback_to_future, output_channel};
use crate::api::error::{Error, Reason};
use crate::api::machine::Replicated;
use crate::api::members::{Address, Members};
use crate::api::metrics::Metrics;
use crate::api::status::Status;
use crate::protocol::calls::{Callback, GroupRequest, Request};
use crate::protocol::panics::catch_panic;
use crate::protocol::roster::MembershipChange;

/// One member of a group. Every call works on every member, whether or not it leads.
///
/// A call begins at once, and goes on if its future is dropped. Calls that are in flight together may take effect in any
/// order. While the group has no leader they wait, for up to `request_timeout`.
///
/// A server belongs to its host's thread; other threads use its [`handle`](Self::handle). Clones are cheap and mean the
/// same server.
pub struct Server<M>(Rc<ServerState<M>>);

struct ServerState<M> {
    host: Host,
    group: GroupId,
    /// Distinguishes successive servers of the group on this host.
    instance_id: u64,
    machine: Rc<RefCell<M>>,
    stop_reason: Rc<OnceCell<Reason>>,
}

impl<M: Replicated> Server<M> {
    pub(super) fn new(
        host: &Host,
        group: GroupId,
        instance_id: u64,
        machine: Rc<RefCell<M>>,
        stop_reason: Rc<OnceCell<Reason>>,
    ) -> Self {
        Self(Rc::new(ServerState { host: host.clone(), group, instance_id, machine, stop_reason }))
    }

    /// The group's ID.
    pub fn group(&self) -> GroupId {
        self.0.group
    }

    /// The host that this server runs on.
    pub fn host(&self) -> &Host {
        &self.0.host
    }

    pub(super) fn instance_id(&self) -> u64 {
        self.0.instance_id
    }

    /// Replicates a command, and returns its output once a majority has stored it and this member has applied it.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the command will never be applied, and [`Error::Unknown`] if it may be.
    pub fn submit<C: Into<Vec<u8>>>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<M::Output, Error>> + use<M, C> {
        let (done, answer) = output_channel();
        self.call_with_command(&command.into(), |at| GroupRequest::Submit(at, done));
        answer
    }

    /// Replicates a command whose output is not needed. The future completes once the command is durable and its place
    /// in the order is certain, which is before it is executed. Every later read and command still sees it.
    ///
    /// # Errors
    /// As for [`submit`](Self::submit).
    pub fn enqueue<C: Into<Vec<u8>>>(
        &self,
        command: C,
    ) -> impl Future<Output = Result<(), Error>> + use<M, C> {
        callback_to_future(|done| {
            self.call_with_command(&command.into(), |at| GroupRequest::Enqueue(at, done));
        })
    }

    /// Reads linearizably: `query` sees every command that was answered, on any member, before this call. Nothing is
    /// written to the log.
    ///
    /// A query that panics fails alone, with `Reason::Panicked`, unless the program aborts on panics.
    ///
    /// # Errors
    /// If no majority confirms the leader in time, or `query` panics. A read can always be repeated.
    pub fn read<R, F: FnOnce(&M) -> R>(
        &self,
        query: F,
    ) -> impl Future<Output = Result<R, Error>> + use<M, R, F> {
        let (barrier, server) = (self.read_barrier(), self.clone());
        async move { barrier.await.and_then(|()| server.query(query)) }
    }

    /// Waits until this member has applied every command that was answered, on any member, before this call.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_barrier(&self) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::ReadBarrier(done)))
    }

    /// Reads this member's state as it is, without contacting other members. It may lack commands that were answered.
    ///
    /// # Panics
    /// If it is called from within this server's [`StateMachine::apply`](crate::StateMachine::apply).
    pub fn read_stale<R>(&self, query: impl FnOnce(&M) -> R) -> R {
        query(&self.0.machine.borrow())
    }

    /// Waits, without a timeout, until the group has a leader and this member has caught up. A member that has lost its
    /// storage votes again only when its [`Status::phase`] says so, which needs an answer from every other voter.
    ///
    /// # Errors
    /// If the server stops first, or is no member.
    pub fn ready(&self) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::AwaitReady(done)))
    }

    /// Replaces the members, any number at once, by joint consensus. New voters first catch up as learners. When the
    /// future completes, the members that leave can be stopped.
    ///
    /// The change is in the log, and goes on if this member fails. Catching up has no timeout: if a new voter never
    /// starts, request other members. [`Status::members`] shows the latest request.
    ///
    /// # Errors
    /// If the members are invalid, the state machine vetoes them, the change cannot be logged in time, or a later one
    /// takes its place.
    pub fn change_members(
        &self,
        members: Members,
    ) -> impl Future<Output = Result<(), Error>> + use<M> {
        self.request_change(MembershipChange::SetMembers(members))
    }

    /// As [`change_members`](Self::change_members), but only if the members that were last asked for are `expected`, or
    /// are the new ones already. So two callers cannot undo each other's changes.
    ///
    /// # Errors
    /// Also [`Reason::MembersDiffer`], with the members that the leader found.
    pub fn change_members_from(
        &self,
        expected: Members,
        members: Members,
    ) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| {
            let change = MembershipChange::SetMembers(members).into();
            self.call(GroupRequest::Reconfigure(change, Some(Box::new(expected)), done));
        })
    }

    /// Adds a voter, promotes a learner, or changes a voter's address.
    ///
    /// # Errors
    /// As for [`change_members`](Self::change_members).
    pub fn add_voter<A: Into<Address>>(
        &self,
        node: NodeId,
        address: A,
    ) -> impl Future<Output = Result<(), Error>> + use<M, A> {
        self.request_change(MembershipChange::AddVoter(node, address.into()))
    }

    /// Adds a learner, demotes a voter, or changes a learner's address. It does not wait for the learner to catch up.
    ///
    /// # Errors
    /// As for [`change_members`](Self::change_members).
    pub fn add_learner<A: Into<Address>>(
        &self,
        node: NodeId,
        address: A,
    ) -> impl Future<Output = Result<(), Error>> + use<M, A> {
        self.request_change(MembershipChange::AddLearner(node, address.into()))
    }

    /// Removes a voter or a learner, which need not be running.
    ///
    /// # Errors
    /// As for [`change_members`](Self::change_members).
    pub fn remove_member(&self, node: NodeId) -> impl Future<Output = Result<(), Error>> + use<M> {
        self.request_change(MembershipChange::Remove(node))
    }

    /// Makes a voter the leader; in a group with several Raft logs (lanes), of the first one. It stays the preferred
    /// leader, and takes over again after a failure once it is back.
    ///
    /// # Errors
    /// If it is no voter, does not answer, or does not take over in time.
    pub fn transfer_leadership(
        &self,
        to: NodeId,
    ) -> impl Future<Output = Result<(), Error>> + use<M> {
        self.transfer_lane(0, to)
    }

    /// As [`transfer_leadership`](Self::transfer_leadership), for one of the lanes. They count from 0.
    ///
    /// # Errors
    /// Also if there is no such lane.
    pub fn transfer_lane(
        &self,
        lane: u16,
        to: NodeId,
    ) -> impl Future<Output = Result<(), Error>> + use<M> {
        self.request_change(MembershipChange::SetLeader(lane, to))
    }

    /// Stores a snapshot of this member's state, and frees the log before it. Servers also do that by themselves. A
    /// machine on disk only syncs.
    ///
    /// # Errors
    /// If the storage fails. The server then keeps its previous snapshot.
    pub fn snapshot(&self) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::TakeSnapshot(done)))
    }

    /// Returns this member's local view of the group.
    ///
    /// # Errors
    /// If the server has stopped.
    pub fn status(&self) -> impl Future<Output = Result<Status, Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::Status(done)))
    }

    /// Returns this member's local metrics.
    ///
    /// # Errors
    /// If the server has stopped.
    pub fn metrics(&self) -> impl Future<Output = Result<Metrics, Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::Metrics(done)))
    }

    /// Subscribes to changes of the leaders, the members and this server's phase.
    ///
    /// The current ones come first. A reader that falls behind misses events, but never the latest of each kind.
    pub fn events(&self) -> Events {
        let (sender, events) = Events::new();
        self.call(GroupRequest::Subscribe(sender));
        events
    }

    /// Stops this server, which stays a member. It first hands its leadership over and finishes its calls, for up to an
    /// election timeout.
    ///
    /// # Errors
    /// If a failure has stopped it already.
    pub fn stop(&self) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::Stop(done)))
    }

    /// Waits until the server has stopped.
    ///
    /// # Errors
    /// If a failure stopped it, such as a write that the storage could not do.
    pub fn stopped(&self) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.on_stop(done))
    }

    fn request_change(
        &self,
        change: MembershipChange,
    ) -> impl Future<Output = Result<(), Error>> + use<M> {
        callback_to_future(|done| self.call(GroupRequest::Reconfigure(change.into(), None, done)))
    }

    pub(super) fn query<R>(&self, query: impl FnOnce(&M) -> R) -> Result<R, Error> {
        catch_panic(|| self.read_stale(query)).map_err(Error::Rejected)
    }

    pub(super) fn on_stop(&self, done: Callback<()>) {
        self.call(GroupRequest::AwaitStop(done));
    }

    pub(super) fn call_with_command(
        &self,
        command: &[u8],
        make: impl FnOnce(Range<usize>) -> GroupRequest,
    ) {
        let command = if self.0.stop_reason.get().is_none() { command } else { &[] };
        self.call(make(self.0.host.mailbox().buffer_command(command)));
    }

    pub(super) fn call(&self, call: GroupRequest) {
        match self.0.stop_reason.get() {
            Some(reason) => call.fail(Error::Rejected(reason.clone())),
            None => self.0.host.mailbox().push(Request::ForGroup(self.0.group, call)),
        }
    }
}

impl<M> Clone for Server<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> fmt::Debug for Server<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.0.host.node()).field(&self.0.group).finish()
    }
}
