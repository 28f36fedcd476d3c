//! Starts a host's servers, and looks up the server that a cross-thread handle refers to.

use std::rc::Rc;

use sunstar_base::GroupId;

use super::host::{Host, RegisteredServer};
use super::mailbox::callback_to_future;
use super::server::Server;
use super::shared_machine::SharedStateMachine;
use crate::api::config::GroupConfig;
use crate::api::disk_machine::{DiskStateMachine, OnDisk};
use crate::api::error::{Error, Reason};
use crate::api::machine::{Replicated, StateMachine};
use crate::protocol::calls::{Callback, Request, StartServerRequest};

impl Host {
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
        let machine = SharedStateMachine::from_memory_machine(make_empty);
        self.start_with_machine(config, Ok(machine))
    }

    /// As [`start`](Self::start), for a machine that stores its own state.
    ///
    /// # Errors
    /// Also if the state machine lacks commands that were trimmed from the log, or has applied commands although this
    /// host has no log of the group.
    pub fn start_on_disk<D: DiskStateMachine>(
        &self,
        config: GroupConfig,
        machine: D,
    ) -> impl Future<Output = Result<Server<OnDisk<D>>, Error>> + use<D> {
        self.start_with_machine(config, SharedStateMachine::from_disk_machine(Ok(machine)))
    }

    pub(crate) fn start_with_machine<M: Replicated>(
        &self,
        config: GroupConfig,
        hosted: Result<SharedStateMachine<M>, Reason>,
    ) -> impl Future<Output = Result<Server<M>, Error>> + use<M> {
        callback_to_future(|done| self.request_start(config, hosted, done))
    }

    pub(super) fn request_start<M: Replicated>(
        &self,
        config: GroupConfig,
        hosted: Result<SharedStateMachine<M>, Reason>,
        done: Callback<Server<M>>,
    ) {
        let SharedStateMachine { user_machine, erased_machine: machine } =
            match config.check().map_err(Reason::Config).and(hosted) {
                Ok(hosted) => hosted,
                Err(reason) => return done(Err(Error::Rejected(reason))),
            };
        let (host, group, ended) = (self.clone(), config.group, Rc::default());
        let start =
            Box::new(StartServerRequest { config, machine, stop_reason: Rc::clone(&ended) });
        let started = move |result: Result<(), Error>| {
            done(result.map(|()| {
                host.register_server(group, |id| Server::new(&host, group, id, user_machine, ended))
            }));
        };
        self.mailbox().push(Request::Start(start, Box::new(started)));
    }

    fn register_server<M: Replicated>(
        &self,
        group: GroupId,
        make: impl FnOnce(u64) -> Server<M>,
    ) -> Server<M> {
        let last_id = self.0.servers_by_group.borrow().get(&group).map(|it| it.instance_id);
        let instance_id = last_id.map_or(0, |id| id + 1);
        let server = make(instance_id);
        let entry = RegisteredServer { instance_id, server: Ok(Box::new(server.clone())) };
        self.0.servers_by_group.borrow_mut().insert(group, entry);
        let host = self.clone();
        // Unregister the server when it stops, so that its state is freed even if handles to it remain.
        server.on_stop(Box::new(move |result| {
            let reason = result.map_or_else(|error| error.reason().clone(), |()| Reason::Stopped);
            let ended = RegisteredServer { instance_id, server: Err(reason) };
            let _freed_after_the_borrow = host.0.servers_by_group.borrow_mut().insert(group, ended);
        }));
        server
    }

    pub(super) fn find_server<M: Replicated>(
        &self,
        group: GroupId,
        number: u64,
    ) -> Result<Server<M>, Reason> {
        let servers = self.0.servers_by_group.borrow();
        let registered = servers.get(&group).filter(|it| it.instance_id == number);
        let server = registered.ok_or(Reason::Stopped)?.server.as_ref().map_err(Reason::clone)?;
        Ok(server.downcast_ref::<Server<M>>().expect("a handle has its server's type").clone())
    }
}
