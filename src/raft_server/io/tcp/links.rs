//! All connections of a host, and which of them carries the frames to each address.
//!
//! A host dials when it has a frame and no connection. The other end answers on the same connection, since the greeting
//! tells it the dialler's address. If both dial at once, the dial of the lower address stays. A connection that is not
//! needed ends by a goodbye in each direction, so no frame is lost and nothing is reported.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use super::channel::Channel;
use super::connection::Connection;
use super::faults::{Fault, FaultLog};
use super::queues::Inbox;
use super::socket::{Listener, Socket};
use super::wire::{Decoder, Greeting, Item, Packet, WireError};
use crate::api::members::Address;
use crate::io::timers::sleep;
#[cfg(feature = "tls")]
use crate::io::tls::Certificates;
use crate::parts::{Arrival, FRAME_BYTES_MAX};

/// Timeouts count sweeps, so that no frame reads a clock, and a pause of this host is not held against its peers.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the other end may take to greet.
pub(super) const GREETING_SWEEPS: u32 = 5;
/// How long a connection may be unused. The other end then has as long again to answer the goodbye.
pub(super) const IDLE_SWEEPS: u32 = 60;
/// How long the log says nothing more of a fault.
const QUIET_SWEEPS: u32 = 60;
/// The most connections that have not greeted. Strangers must not use up the files that the storage needs.
const UNGREETED_MAX: usize = 128;
/// The pause before the next accept, if one has failed or too many have not greeted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After this many bytes a reader lets the executor poll its other I/O.
const BURST_BYTES: usize = 1 << 20;

pub(super) struct Links {
    own: Greeting,
    /// With certificates, every connection has TLS.
    #[cfg(feature = "tls")]
    pub certificates: Option<Certificates>,
    /// The open connections, oldest first.
    pub connections: RefCell<Vec<Rc<Connection>>>,
    /// The connection for each address: an open one that has not said goodbye. Aliases may share one.
    routes: RefCell<BTreeMap<Address, Rc<Connection>>>,
    pub inbox: RefCell<Inbox>,
    log: RefCell<FaultLog>,
    sweeps: Cell<u32>,
    /// Set once the ports are shut, after which each accept fails.
    pub is_closing: Cell<bool>,
}

impl Links {
    pub(super) fn new(own: Greeting) -> Self {
        let (connections, routes, inbox, log, sweeps, is_closing) = Default::default();
        Self {
            own,
            #[cfg(feature = "tls")]
            certificates: None,
            connections,
            routes,
            inbox,
            log,
            sweeps,
            is_closing,
        }
    }

    pub(super) fn send(self: &Rc<Self>, to: &Address, frame: Vec<u8>) {
        if frame.len() > FRAME_BYTES_MAX {
            let error = WireError::TooLarge { bytes: frame.len(), max: FRAME_BYTES_MAX };
            return self.drop_frame(to, &error.into());
        }
        let route = self.routes.borrow().get(to).cloned();
        let connection = route.unwrap_or_else(|| self.find_route(to));
        if !connection.backlog.borrow().has_room(&frame) {
            return self.drop_frame(to, &Fault::Overflow);
        }
        connection.send(Packet::frame(frame));
    }

    /// Accepts connections until the transport closes.
    pub(super) async fn listen(self: Rc<Self>, listener: Listener) {
        loop {
            while self.select(|it| it.dialled.is_none() && it.peer.get().is_none()).len()
                >= UNGREETED_MAX
            {
                sleep(ACCEPT_PAUSE).await;
            }
            match listener.accept().await {
                _ if self.is_closing.get() => return,
                Ok(None) => {}
                Ok(Some(socket)) => {
                    let connection = self.add(None);
                    connection.spawn(self.clone().serve(connection.clone(), socket));
                }
                Err(error) => {
                    self.note(&Fault::Accept(error), None, "unknown");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Ends the connections that do not greet, or are not used. It is called every [`SWEEP_INTERVAL`].
    pub(super) fn sweep(&self) {
        self.sweeps.update(|sweeps| (sweeps + 1) % QUIET_SWEEPS);
        if self.sweeps.get() == 0 {
            self.log.borrow_mut().forget();
        }
        #[cfg(feature = "tls")]
        self.renew();
        for connection in self.select(|it| it.channel.get().is_some()) {
            connection.age.update(|age| age.saturating_add(1));
            connection.idle.update(|idle| idle + 1);
            if connection.peer.get().is_none() && connection.age.get() > GREETING_SWEEPS {
                self.fail(&connection, &Fault::Silent);
            } else if connection.idle.get() > IDLE_SWEEPS && connection.has_said_goodbye.get() {
                self.close(&connection);
            } else if connection.idle.get() > IDLE_SWEEPS {
                self.retire(&connection);
            }
        }
    }

    pub(super) fn close_all(&self) {
        self.routes.take();
        for connection in self.connections.take() {
            connection.close();
        }
    }

    /// Takes the newest connection whose other end has this address, or else dials.
    fn find_route(self: &Rc<Self>, to: &Address) -> Rc<Connection> {
        let known = self.select(|it| it.peer_address() == Some(to) && !it.has_said_goodbye.get());
        let connection = known.last().cloned().unwrap_or_else(|| self.add(Some(to.clone())));
        self.routes.borrow_mut().insert(to.clone(), connection.clone());
        if known.is_empty() {
            connection.spawn(self.clone().dial(connection.clone(), to.clone()));
        }
        connection
    }

    async fn dial(self: Rc<Self>, connection: Rc<Connection>, to: Address) {
        match Socket::connect(to.as_str()).await {
            Ok(socket) => self.serve(connection, socket).await,
            Err(error) => self.fail(&connection, &Fault::Connect(error)),
        }
    }

    async fn serve(self: Rc<Self>, connection: Rc<Connection>, socket: Socket) {
        let remote = socket.remote();
        #[cfg(feature = "tls")]
        let channel = match self.open_channel(&connection, socket).await {
            Ok(channel) => channel,
            Err(fault) => return self.fail_at(&connection, &fault, &remote),
        };
        #[cfg(not(feature = "tls"))]
        let channel = Channel::plain(socket);
        let channel = connection.attach(channel, &self.own);
        connection.spawn(self.clone().write(connection.clone()));
        if let Err(fault) = self.read(&connection, channel).await {
            self.fail_at(&connection, &fault, &remote);
        }
    }

    async fn write(self: Rc<Self>, connection: Rc<Connection>) {
        // An error is the reader's to report, after the last frames of the other end.
        _ = poll_fn(|context| connection.poll_write(context)).await;
        if connection.has_heard_goodbye.get() {
            self.close(&connection);
        } else if let Some(channel) = connection.channel.get() {
            channel.socket.shut_down();
        }
    }

    /// Delivers what arrives, until the other end says goodbye.
    async fn read(&self, connection: &Rc<Connection>, channel: &Channel) -> Result<(), Fault> {
        let (mut decoder, mut items, mut burst) = (Decoder::default(), Vec::new(), 0);
        loop {
            poll_fn(|context| self.inbox.borrow_mut().poll_room(context)).await;
            let mut decode = |mut bytes: &[u8]| {
                if bytes.is_empty() {
                    return Err(Fault::Closed);
                }
                burst += bytes.len();
                while !bytes.is_empty() && items.last() != Some(&Item::Goodbye) {
                    items.extend(decoder.next(&mut bytes)?);
                }
                Ok(())
            };
            let result = poll_fn(|context| channel.poll_read(context, &mut decode)).await;
            connection.idle.set(0);
            for item in items.drain(..) {
                match item {
                    Item::Greeting(greeting) => {
                        #[cfg(feature = "tls")]
                        channel.check_name(&greeting.address)?;
                        self.greeted(connection, greeting);
                    }
                    Item::Frame(frame) => self.inbox.borrow_mut().push(Arrival::Frame(frame)),
                    Item::Goodbye => {
                        connection.has_heard_goodbye.set(true);
                        self.retire(connection);
                        connection.wake_writer();
                        return Ok(());
                    }
                }
            }
            result.map_err(Fault::of_io)??;
            if burst >= BURST_BYTES {
                burst = 0;
                sleep(Duration::ZERO).await;
            }
        }
    }

    fn greeted(&self, connection: &Rc<Connection>, greeting: Greeting) {
        // A machine that lost its power has closed nothing.
        let is_earlier =
            |peer: &Greeting| peer.address == greeting.address && peer.life != greeting.life;
        for earlier in self.select(|it| it.peer.get().is_some_and(is_earlier)) {
            self.fail(&earlier, &Fault::Restarted);
        }
        let address = &connection.peer.get_or_init(|| greeting).address;
        if connection.dialled.is_some() {
            return;
        }
        let rival = self.routes.borrow().get(address).filter(|it| it.dialled.is_some()).cloned();
        match rival {
            // The other end has seen no greeting of a dial in flight, which may never get through.
            Some(rival) if rival.channel.get().is_none() => {
                self.close(&rival);
                rival.backlog.borrow_mut().take().into_iter().for_each(|it| connection.send(it));
            }
            // Both have dialled at once. If this host's dial is older, the other end has given it up.
            Some(rival) if rival.age.get() <= GREETING_SWEEPS && self.own.address <= *address => {
                return;
            }
            Some(rival) => self.retire(&rival),
            None => {}
        }
        self.routes.borrow_mut().insert(address.clone(), connection.clone());
    }

    /// Sends nothing more on a connection, but reads it until the other end does likewise.
    fn retire(&self, connection: &Rc<Connection>) {
        self.remove_routes(connection);
        if !connection.has_said_goodbye.replace(true) {
            connection.send(Packet::goodbye());
        }
    }

    fn fail(&self, connection: &Rc<Connection>, fault: &Fault) {
        let remote = connection.channel.get().map(|it| it.socket.remote());
        self.fail_at(connection, fault, &remote.unwrap_or_default());
    }

    /// Closes a connection, and reports the addresses whose frames it carried. The end of one that a newer connection
    /// has replaced says nothing about the peer, unless its bytes were damaged.
    fn fail_at(&self, connection: &Rc<Connection>, fault: &Fault, remote: &str) {
        let mut addresses = self.remove_routes(connection);
        if !self.close(connection) {
            return;
        }
        if addresses.is_empty() && matches!(fault, Fault::Wire(_)) {
            addresses.extend(connection.peer_address().cloned());
        }
        if !addresses.is_empty()
            || matches!(fault, Fault::Wire(_) | Fault::Silent | Fault::Refused(_))
        {
            self.note(fault, addresses.first(), remote);
        }
        for address in addresses {
            self.inbox.borrow_mut().push(Arrival::Disconnected(address));
        }
    }

    fn drop_frame(&self, to: &Address, fault: &Fault) {
        self.note(fault, Some(to), "");
        self.inbox.borrow_mut().push(Arrival::Disconnected(to.clone()));
    }

    fn note(&self, fault: &Fault, peer: Option<&Address>, remote: &str) {
        self.log.borrow_mut().note(fault, &self.own.address, peer, remote);
    }

    fn add(&self, dialled: Option<Address>) -> Rc<Connection> {
        let connection = Rc::new(Connection::new(dialled));
        self.connections.borrow_mut().push(connection.clone());
        connection
    }

    /// Returns whether the connection was open.
    fn close(&self, connection: &Rc<Connection>) -> bool {
        self.remove_routes(connection);
        self.connections.borrow_mut().retain(|it| !Rc::ptr_eq(it, connection));
        connection.close()
    }

    fn remove_routes(&self, connection: &Rc<Connection>) -> Vec<Address> {
        let mut routes = self.routes.borrow_mut();
        routes.extract_if(.., |_, it| Rc::ptr_eq(it, connection)).map(|route| route.0).collect()
    }

    fn select(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<Rc<Connection>> {
        self.connections.borrow().iter().filter(|it| is_wanted(it)).cloned().collect()
    }
}

#[cfg(feature = "tls")]
impl Links {
    /// Makes the TLS handshake, if this host has certificates.
    async fn open_channel(
        &self,
        connection: &Connection,
        socket: Socket,
    ) -> Result<Channel, Fault> {
        let Some(certificates) = &self.certificates else { return Ok(Channel::plain(socket)) };
        let session = certificates.begin(connection.dialled.as_ref()).map_err(Fault::Refused)?;
        let timeout = async {
            for _ in 0..GREETING_SWEEPS {
                sleep(SWEEP_INTERVAL).await;
            }
            Err(Fault::Silent)
        };
        futures_lite::future::or(Channel::handshake(socket, session), timeout).await
    }

    /// Ends the connections that began with earlier certificates, since their peers' authority may have been dropped.
    fn renew(&self) {
        if self.certificates.as_ref().is_some_and(Certificates::maybe_renew) {
            for connection in self.connections.borrow().iter() {
                connection.outdated.update(|sweeps| sweeps.or(Some(0)));
            }
        }
        for connection in self.select(|it| it.outdated.get().is_some() && it.peer.get().is_some()) {
            connection.outdated.update(|sweeps| sweeps.map(|it| it + 1));
            if connection.outdated.get() > Some(IDLE_SWEEPS) {
                self.close(&connection);
            } else {
                self.retire(&connection);
            }
        }
    }
}
