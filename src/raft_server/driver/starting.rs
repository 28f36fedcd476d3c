//! Starts a host's servers, and finds them again for their handles.

use std::cell::RefCell;
use std::convert::identity;
use std::rc::Rc;

use sunstar_base::GroupId;

use super::host::{Host, Registered};
use super::mailbox::ask;
use super::server::Server;
use crate::api::config::GroupConfig;
use crate::api::error::{Error, Reason};
use crate::api::machine::StateMachine;
use crate::protocol::calls::{Done, Request, Start};
use crate::protocol::machine::{Hosted, Machine};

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
}
