//! The calls of a host and of its servers, for other threads and runtimes.
//!
//! This is the only place where threads share anything: a queue that carries closures to the host, a slot for each
//! answer, and the reason for the host's end. A caller on another thread has no other way in.

use std::convert::identity;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_channel::{mpsc, oneshot};
use futures_lite::{StreamExt, future};
use sunstar_base::{GroupId, NodeId};

use super::host::Host;
use super::server::Server;
use crate::api::config::GroupConfig;
use crate::api::error::{Error, Reason};
use crate::api::machine::StateMachine;
use crate::api::members::{Address, Members};
use crate::api::status::Status;
use crate::protocol::calls::{Call, Done, Request, ending};
use crate::protocol::roster::Change;

/// The calls from other threads in one turn, so that they cannot keep it from ending.
const ERRANDS_MAX: usize = 1 << 14;

/// Runs on the host's thread, or is told why the host has ended.
type Errand = Box<dyn FnOnce(Result<&Host, Reason>) + Send>;

/// A [`Host`] for any thread. Clones are cheap, and dropping them stops nothing.
#[derive(Clone)]
pub struct HostHandle {
    node: NodeId,
    errands: mpsc::UnboundedSender<Errand>,
    ended: Arc<OnceLock<Reason>>,
}

/// A [`Server`] for any thread, with the same calls. Clones are cheap, and dropping them stops nothing.
///
/// The state machine stays on its host's thread, and need not be `Send`.
pub struct Handle<M> {
    host: HostHandle,
    group: GroupId,
    number: u64,
    machine: PhantomData<fn() -> M>,
}

/// The answer to a call from another thread. Await it on any runtime, or [`wait`](Self::wait) for it.
///
/// The call has begun, and goes on if this is dropped.
#[must_use = "it says whether the call has succeeded"]
#[derive(Debug)]
pub struct Pending<T>(oneshot::Receiver<Result<T, Error>>);

impl<T> Pending<T> {
    /// Blocks this thread until the answer has come. Never call it on the host's own thread, which would wait for
    /// itself.
    ///
    /// # Errors
    /// Those of the call.
    pub fn wait(self) -> Result<T, Error> {
        future::block_on(self)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.0).poll(context);
        answer.map(|answer| answer.unwrap_or(Err(Error::Unknown(Reason::Stopped))))
    }
}

impl HostHandle {
    /// The host's ID.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// See [`Host::start`]. `make_empty` runs on the host's thread.
    pub fn start<M: StateMachine>(
        &self,
        config: GroupConfig,
        make_empty: impl Fn() -> M + Send + 'static,
    ) -> Pending<Handle<M>> {
        self.visit(|host, done: Done<Handle<M>>| match host {
            Ok(host) => {
                let done = |server: Result<Server<M>, Error>| done(server.map(|it| it.handle()));
                host.start_then(config, make_empty, identity, Box::new(done));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// See [`Host::delete`].
    pub fn delete(&self, group: GroupId) -> Pending<()> {
        self.visit(move |host, done| match host {
            Ok(host) => host.delete_then(group, done),
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// See [`Host::salvage`]. `query` gets the state, on the host's thread.
    pub fn salvage<M: StateMachine, R: Send + 'static>(
        &self,
        group: GroupId,
        make_empty: impl Fn() -> M + Send + 'static,
        query: impl FnOnce(M) -> R + Send + 'static,
    ) -> Pending<R> {
        self.visit(move |host, done: Done<R>| match host {
            Ok(host) => host.salvage_then(group, make_empty, Box::new(|it| done(it.map(query)))),
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// See [`Host::stop`].
    pub fn stop(&self) -> Pending<()> {
        self.visit(|host, done| match host {
            Ok(host) => host.mailbox().push(Request::Stop(done)),
            Err(reason) => done(ending(&reason)),
        })
    }

    fn visit<T: Send + 'static>(
        &self,
        errand: impl FnOnce(Result<&Host, Reason>, Done<T>) + Send + 'static,
    ) -> Pending<T> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have dropped its end.
        let errand: Errand = Box::new(|host| errand(host, Box::new(|it| _ = sender.send(it))));
        if let Err(refused) = self.errands.unbounded_send(errand) {
            refused.into_inner()(Err(self.ended.get().cloned().unwrap_or(Reason::Stopped)));
        }
        Pending(receiver)
    }
}

impl<M: StateMachine> Handle<M> {
    pub(super) fn new(host: HostHandle, group: GroupId, number: u64) -> Self {
        Self { host, group, number, machine: PhantomData }
    }

    /// The group's ID.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The host that the server runs on.
    pub fn host(&self) -> &HostHandle {
        &self.host
    }

    /// See [`Server::submit`].
    pub fn submit(&self, command: impl Into<Vec<u8>>) -> Pending<M::Output>
    where
        M::Output: Send,
    {
        let command = command.into();
        self.visit(|server, done| match server {
            Ok(server) => server.submit_then(command, done),
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// See [`Server::enqueue`].
    pub fn enqueue(&self, command: impl Into<Vec<u8>>) -> Pending<()> {
        let command = command.into();
        self.call(|done| Call::Enqueue(command, done))
    }

    /// See [`Server::read`]. `query` runs on the host's thread, so keep it short.
    pub fn read<R: Send + 'static>(
        &self,
        query: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Pending<R> {
        self.visit(|server, done: Done<R>| match server {
            Ok(server) => {
                let reader = server.clone();
                let read = move |passed: Result<(), Error>| {
                    done(passed.map(|()| reader.read_stale(query)));
                };
                server.call(Call::Barrier(Box::new(read)));
            }
            Err(reason) => done(Err(Error::Rejected(reason))),
        })
    }

    /// See [`Server::read_barrier`].
    pub fn read_barrier(&self) -> Pending<()> {
        self.call(Call::Barrier)
    }

    /// See [`Server::read_stale`]. `query` runs on the host's thread, so keep it short.
    pub fn read_stale<R: Send + 'static>(
        &self,
        query: impl FnOnce(&M) -> R + Send + 'static,
    ) -> Pending<R> {
        self.visit(|server, done| {
            done(server.map(|it| it.read_stale(query)).map_err(Error::Rejected));
        })
    }

    /// See [`Server::ready`].
    pub fn ready(&self) -> Pending<()> {
        self.call(Call::Ready)
    }

    /// See [`Server::change_members`].
    pub fn change_members(&self, members: Members) -> Pending<()> {
        self.change(Change::Members(members))
    }

    /// See [`Server::add_voter`].
    pub fn add_voter(&self, node: NodeId, address: impl Into<Address>) -> Pending<()> {
        self.change(Change::Voter(node, address.into()))
    }

    /// See [`Server::add_learner`].
    pub fn add_learner(&self, node: NodeId, address: impl Into<Address>) -> Pending<()> {
        self.change(Change::Learner(node, address.into()))
    }

    /// See [`Server::remove_member`].
    pub fn remove_member(&self, node: NodeId) -> Pending<()> {
        self.change(Change::Remove(node))
    }

    /// See [`Server::transfer_leadership`].
    pub fn transfer_leadership(&self, to: NodeId) -> Pending<()> {
        self.transfer_lane(0, to)
    }

    /// See [`Server::transfer_lane`].
    pub fn transfer_lane(&self, lane: u16, to: NodeId) -> Pending<()> {
        self.change(Change::Leader(lane, to))
    }

    /// See [`Server::snapshot`].
    pub fn snapshot(&self) -> Pending<()> {
        self.call(Call::Snapshot)
    }

    /// See [`Server::status`].
    pub fn status(&self) -> Pending<Status> {
        self.call(Call::Status)
    }

    /// See [`Server::stop`].
    pub fn stop(&self) -> Pending<()> {
        self.call(Call::Stop)
    }

    /// See [`Server::stopped`].
    pub fn stopped(&self) -> Pending<()> {
        self.call(Call::Watch)
    }

    fn change(&self, change: Change) -> Pending<()> {
        self.call(|done| Call::Change(change, done))
    }

    fn call<T: Send + 'static>(
        &self,
        make: impl FnOnce(Done<T>) -> Call + Send + 'static,
    ) -> Pending<T> {
        self.visit(|server, done| match server {
            Ok(server) => server.call(make(done)),
            Err(reason) => make(done).fail(Error::Rejected(reason)),
        })
    }

    fn visit<T: Send + 'static>(
        &self,
        errand: impl FnOnce(Result<Server<M>, Reason>, Done<T>) + Send + 'static,
    ) -> Pending<T> {
        let (group, number) = (self.group, self.number);
        self.host
            .visit(move |host, done| errand(host.and_then(|it| it.server(group, number)), done))
    }
}

/// The host's end of its handles.
pub(super) struct Inlet {
    errands: mpsc::UnboundedReceiver<Errand>,
    ended: Arc<OnceLock<Reason>>,
}

impl Inlet {
    pub(super) fn new(node: NodeId) -> (HostHandle, Self) {
        let ((sender, errands), ended) = (mpsc::unbounded(), Arc::default());
        (HostHandle { node, errands: sender, ended: Arc::clone(&ended) }, Self { errands, ended })
    }

    /// Runs the errands that have come. Returns whether there may be more.
    pub(super) fn serve(&mut self, context: &mut Context<'_>, host: &Host) -> bool {
        for _ in 0..ERRANDS_MAX {
            let Poll::Ready(Some(errand)) = self.errands.poll_next(context) else { return false };
            errand(Ok(host));
        }
        true
    }

    pub(super) fn close(&mut self, reason: &Reason) {
        let reason = self.ended.get_or_init(|| reason.clone());
        self.errands.close();
        while let Ok(errand) = self.errands.try_recv() {
            errand(Err(reason.clone()));
        }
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
