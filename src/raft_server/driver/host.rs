//! One core's share of all groups.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::identity;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{GroupId, NodeId};

use super::handle::{HostHandle, Inlet};
use super::mailbox::{Mailbox, ask};
use super::server::Server;
use super::turns::{self, Attendant};
use crate::api::config::{GroupConfig, HostConfig};
use crate::api::error::{Error, Reason};
use crate::api::machine::StateMachine;
use crate::parts::{Clock, FailureDetector, Parts, Storage, Transport};
use crate::protocol::calls::{Done, Request, Start};
use crate::protocol::machine::{Hosted, Machine};

/// The servers of one core, which share a log, connections and a failure detector.
///
/// A host belongs to its thread. Clones are cheap and mean the same host. Dropping them stops nothing: call
/// [`stop`](Self::stop).
#[derive(Clone)]
pub struct Host(Rc<Shared>);

struct Shared {
    node: NodeId,
    mailbox: Mailbox,
    handle: HostHandle,
    /// For calls from other threads: the newest server of each group.
    servers: RefCell<BTreeMap<GroupId, Registered>>,
}

struct Registered {
    /// Counts the group's servers on this host, so that a handle never reaches a later one.
    number: u64,
    /// A `Server` of some state machine, or why it has ended.
    server: Result<Box<dyn Any>, Reason>,
}

impl Host {
    /// Makes a host from your own parts. Spawn the future that comes with it on this thread: it does all the work, and
    /// completes when the host has stopped. Dropping it is like a crash.
    ///
    /// # Errors
    /// If a setting is out of range.
    pub fn new<S: Storage, T: Transport, D: FailureDetector, C: Clock>(
        config: HostConfig,
        parts: Parts<S, T, D, C>,
    ) -> Result<(Self, impl Future<Output = Result<(), Error>> + 'static), Error> {
        config.check()?;
        let (handle, inlet) = Inlet::new(config.node);
        let (mailbox, servers) = Default::default();
        let host = Self(Rc::new(Shared { node: config.node, mailbox, handle, servers }));
        let attendant = Attendant { host: host.clone(), inlet };
        Ok((host, turns::run(config, parts, attendant)))
    }

    /// The host's ID.
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Returns a handle for other threads.
    pub fn handle(&self) -> HostHandle {
        self.0.handle.clone()
    }

    /// Starts this host's server of a group. `make_empty` makes a state machine without contents, now and for each
    /// snapshot that is restored.
    ///
    /// The future completes once the stored snapshot is loaded. It does not wait for other members:
    /// [`Server::ready`] does.
    ///
    /// # Errors
    /// If the configuration is wrong, the group runs here already, or its stored data is damaged.
    pub fn start<M: StateMachine, F: Fn() -> M + 'static>(
        &self,
        config: GroupConfig,
        make_empty: F,
    ) -> impl Future<Output = Result<Server<M>, Error>> + use<M, F> {
        ask(|done| self.start_then(config, make_empty, identity, done))
    }

    /// As [`Self::start`], but the protocol gets what `wrap` makes of the machine.
    pub(crate) async fn start_wrapped<M: StateMachine>(
        &self,
        config: GroupConfig,
        make_empty: impl Fn() -> M + 'static,
        wrap: impl FnOnce(Rc<dyn Machine>) -> Rc<dyn Machine>,
    ) -> Result<Server<M>, Error> {
        ask(|done| self.start_then(config, make_empty, wrap, done)).await
    }

    /// Removes all that this host has stored of a group whose server is stopped. The group's members do not change.
    ///
    /// # Errors
    /// If the group runs here, or the storage fails.
    pub fn delete(&self, group: GroupId) -> impl Future<Output = Result<(), Error>> + use<> {
        ask(|done| self.delete_then(group, done))
    }

    /// Returns the state that this host's storage leads to, for a group that has lost its majority. Its server must be
    /// stopped. The storage does not change.
    ///
    /// The state has every command that this host has stored. So it may lack answered ones that did not reach this host,
    /// and have others that were never committed.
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

    /// Stops all servers as [`Server::stop`] does, and releases the storage and the address.
    ///
    /// # Errors
    /// If the host has stopped because its storage failed.
    pub fn stop(&self) -> impl Future<Output = Result<(), Error>> + use<> {
        ask(|done| self.mailbox().push(Request::Stop(done)))
    }

    pub(super) fn mailbox(&self) -> &Mailbox {
        &self.0.mailbox
    }

    pub(super) fn start_then<M: StateMachine>(
        &self,
        config: GroupConfig,
        make_empty: impl Fn() -> M + 'static,
        wrap: impl FnOnce(Rc<dyn Machine>) -> Rc<dyn Machine>,
        done: Done<Server<M>>,
    ) {
        if let Err(error) = config.check() {
            return done(Err(error.into()));
        }
        let (host, group) = (self.clone(), config.group);
        let (state, ended) = (Rc::new(RefCell::new(make_empty())), Rc::default());
        let machine = wrap(Rc::new(Hosted { state: state.clone(), make_empty }));
        let start = Box::new(Start { config, machine, ended: Rc::clone(&ended) });
        let started = move |result: Result<(), Error>| {
            done(result.map(|()| {
                host.register(group, |number| Server::new(&host, group, number, state, ended))
            }));
        };
        self.mailbox().push(Request::Start(start, Box::new(started)));
    }

    pub(super) fn salvage_then<M: StateMachine>(
        &self,
        group: GroupId,
        make_empty: impl Fn() -> M + 'static,
        done: Done<M>,
    ) {
        let (state, stand_in) = (Rc::new(RefCell::new(make_empty())), make_empty());
        let machine = Rc::new(Hosted { state: state.clone(), make_empty });
        let salvaged =
            move |result: Result<(), Error>| done(result.map(|()| state.replace(stand_in)));
        self.mailbox().push(Request::Salvage(group, machine, Box::new(salvaged)));
    }

    pub(super) fn delete_then(&self, group: GroupId, done: Done<()>) {
        self.mailbox().push(Request::Delete(group, done));
    }

    fn register<M: StateMachine>(
        &self,
        group: GroupId,
        make: impl FnOnce(u64) -> Server<M>,
    ) -> Server<M> {
        let number = self.0.servers.borrow().get(&group).map_or(0, |last| last.number + 1);
        let server = make(number);
        self.0
            .servers
            .borrow_mut()
            .insert(group, Registered { number, server: Ok(Box::new(server.clone())) });
        let host = self.clone();
        // Frees the state once the server has ended, though handles remain.
        server.watch(Box::new(move |result| {
            let reason = result.map_or_else(|error| error.reason().clone(), |()| Reason::Stopped);
            let ended = Registered { number, server: Err(reason) };
            let _freed_after_the_borrow = host.0.servers.borrow_mut().insert(group, ended);
        }));
        server
    }

    /// The server that a handle means.
    pub(super) fn server<M: StateMachine>(
        &self,
        group: GroupId,
        number: u64,
    ) -> Result<Server<M>, Reason> {
        let servers = self.0.servers.borrow();
        let registered = servers.get(&group).filter(|it| it.number == number);
        let server = registered.ok_or(Reason::Stopped)?.server.as_ref().map_err(Reason::clone)?;
        Ok(server.downcast_ref::<Server<M>>().expect("a handle has its server's type").clone())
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
