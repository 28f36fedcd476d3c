//! All connections of a host, and which of them carries the frames to each address.
//!
//! A host dials when it has a frame and no connection. The other end answers on the same connection, since the greeting
//! tells it the dialler's address. If both dial at once, the dial of the lower address stays. A connection that is not
//! needed ends with a `Goodbye` packet in each direction, so no frame is lost and nothing is reported.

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
use super::wire::{DecodedPacket, Decoder, Greeting, Packet, WireError};
use crate::api::members::Address;
use crate::io::timers::sleep;
#[cfg(feature = "tls")]
use crate::io::tls::Certificates;
use crate::parts::{Arrival, FRAME_BYTES_MAX};

/// The interval of timeout checks. Timeouts count these sweeps, so frames need no clock reads, and a local pause does
/// not time peers out.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The seconds that a peer has to send its first message. A check that runs once a second counts them.
pub(super) const GREETING_TIMEOUT_SECS: u32 = 5;
/// The seconds after which an idle connection is closed. The peer then has as long to acknowledge the close.
pub(super) const IDLE_TIMEOUT_SECS: u32 = 60;
/// For how many seconds a connection error that was just logged is not logged again.
const LOG_MUTE_SECS: u32 = 60;
/// The limit on connections without a greeting, so that unknown clients cannot exhaust the file descriptors.
const PENDING_GREETINGS_MAX: usize = 128;
/// The delay before accepting again after an error, or while too many connections have sent no greeting.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After this many bytes a reader lets the executor poll its other I/O.
const BYTES_READ_BEFORE_YIELD: usize = 1 << 20;

pub(super) struct ConnectionPool {
    greeting: Greeting,
    /// The TLS certificates. If set, every connection uses TLS.
    #[cfg(feature = "tls")]
    pub certificates: Option<Certificates>,
    /// The open connections, oldest first.
    pub connections: RefCell<Vec<Rc<Connection>>>,
    /// The connection that carries frames to each address. Never a closing one. Aliases may share a connection.
    routes: RefCell<BTreeMap<Address, Rc<Connection>>>,
    pub inbox: RefCell<Inbox>,
    fault_log: RefCell<FaultLog>,
    sweep_count: Cell<u32>,
    /// Whether the listening sockets have been shut down, after which every accept fails.
    pub is_closing: Cell<bool>,
}

impl ConnectionPool {
    pub(super) fn new(greeting: Greeting) -> Self {
        let (connections, routes, inbox, fault_log, sweep_count, is_closing) = Default::default();
        Self {
            greeting,
            #[cfg(feature = "tls")]
            certificates: None,
            connections,
            routes,
            inbox,
            fault_log,
            sweep_count,
            is_closing,
        }
    }

    pub(super) fn send(self: &Rc<Self>, to: &Address, frame: Vec<u8>) {
        if frame.len() > FRAME_BYTES_MAX {
            let error = WireError::TooLarge { bytes: frame.len(), max: FRAME_BYTES_MAX };
            return self.report_dropped_frame(to, &error.into());
        }
        let route = self.routes.borrow().get(to).cloned();
        let connection = route.unwrap_or_else(|| self.find_or_dial(to));
        if !connection.send_queue.borrow().has_capacity(&frame) {
            return self.report_dropped_frame(to, &Fault::SendQueueFull);
        }
        connection.send(Packet::frame(frame));
    }

    /// Accepts connections until the transport closes.
    pub(super) async fn accept_loop(self: Rc<Self>, listener: Listener) {
        loop {
            while self
                .connections_where(|it| {
                    it.dialled_address.is_none() && it.peer_greeting.get().is_none()
                })
                .len()
                >= PENDING_GREETINGS_MAX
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
                    self.log_fault(&Fault::AcceptFailed(error), None, "unknown");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Closes idle connections and those whose greeting has timed out. Called every [`SWEEP_INTERVAL`].
    pub(super) fn sweep_timeouts(&self) {
        self.sweep_count.update(|sweeps| (sweeps + 1) % LOG_MUTE_SECS);
        if self.sweep_count.get() == 0 {
            self.fault_log.borrow_mut().reset();
        }
        #[cfg(feature = "tls")]
        self.close_if_certs_renewed();
        for connection in self.connections_where(|it| it.channel.get().is_some()) {
            connection.age_secs.update(|age| age.saturating_add(1));
            connection.idle_secs.update(|idle| idle + 1);
            if connection.peer_greeting.get().is_none()
                && connection.age_secs.get() > GREETING_TIMEOUT_SECS
            {
                self.fail_connection(&connection, &Fault::GreetingTimeout);
            } else if connection.idle_secs.get() > IDLE_TIMEOUT_SECS
                && connection.goodbye_sent.get()
            {
                self.close(&connection);
            } else if connection.idle_secs.get() > IDLE_TIMEOUT_SECS {
                self.begin_close(&connection);
            }
        }
    }

    pub(super) fn close_all(&self) {
        self.routes.take();
        for connection in self.connections.take() {
            connection.close();
        }
    }

    /// Returns the newest connection to `address`, or opens a new one if there is none.
    fn find_or_dial(self: &Rc<Self>, to: &Address) -> Rc<Connection> {
        let known =
            self.connections_where(|it| it.peer_address() == Some(to) && !it.goodbye_sent.get());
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
            Err(error) => self.fail_connection(&connection, &Fault::ConnectFailed(error)),
        }
    }

    async fn serve(self: Rc<Self>, connection: Rc<Connection>, socket: Socket) {
        let remote = socket.remote_address();
        #[cfg(feature = "tls")]
        let channel = match self.open_channel(&connection, socket).await {
            Ok(channel) => channel,
            Err(fault) => return self.close_failed_connection(&connection, &fault, &remote),
        };
        #[cfg(not(feature = "tls"))]
        let channel = Channel::without_tls(socket);
        let channel = connection.attach_channel(channel, &self.greeting);
        connection.spawn(self.clone().write_loop(connection.clone()));
        if let Err(fault) = self.read_loop(&connection, channel).await {
            self.close_failed_connection(&connection, &fault, &remote);
        }
    }

    async fn write_loop(self: Rc<Self>, connection: Rc<Connection>) {
        // Leave errors to the reading task, which reports them after delivering the peer's last frames.
        _ = poll_fn(|context| connection.poll_write(context)).await;
        if connection.goodbye_received.get() {
            self.close(&connection);
        } else if let Some(channel) = connection.channel.get() {
            channel.socket.shut_down();
        }
    }

    /// Delivers incoming frames until the peer sends its closing packet.
    async fn read_loop(&self, connection: &Rc<Connection>, channel: &Channel) -> Result<(), Fault> {
        let (mut decoder, mut items, mut bytes_read) = (Decoder::default(), Vec::new(), 0);
        loop {
            poll_fn(|context| self.inbox.borrow_mut().poll_capacity(context)).await;
            let mut decode = |mut bytes: &[u8]| {
                if bytes.is_empty() {
                    return Err(Fault::Closed);
                }
                bytes_read += bytes.len();
                while !bytes.is_empty() && items.last() != Some(&DecodedPacket::Goodbye) {
                    items.extend(decoder.next_packet(&mut bytes)?);
                }
                Ok(())
            };
            let result = poll_fn(|context| channel.poll_read(context, &mut decode)).await;
            connection.idle_secs.set(0);
            for item in items.drain(..) {
                match item {
                    DecodedPacket::Greeting(greeting) => {
                        #[cfg(feature = "tls")]
                        channel.check_peer_name(&greeting.address)?;
                        self.handle_greeting(connection, greeting);
                    }
                    DecodedPacket::Frame(frame) => {
                        self.inbox.borrow_mut().push(Arrival::Frame(frame));
                    }
                    DecodedPacket::Goodbye => {
                        connection.goodbye_received.set(true);
                        self.begin_close(connection);
                        connection.wake_writer();
                        return Ok(());
                    }
                }
            }
            result.map_err(Fault::from_io)??;
            if bytes_read >= BYTES_READ_BEFORE_YIELD {
                bytes_read = 0;
                sleep(Duration::ZERO).await;
            }
        }
    }

    fn handle_greeting(&self, connection: &Rc<Connection>, greeting: Greeting) {
        // Close the connections from before the peer's restart, which stay open if it lost power.
        let is_earlier =
            |peer: &Greeting| peer.address == greeting.address && peer.boot_id != greeting.boot_id;
        for earlier in self.connections_where(|it| it.peer_greeting.get().is_some_and(is_earlier)) {
            self.fail_connection(&earlier, &Fault::PeerRestarted);
        }
        let address = &connection.peer_greeting.get_or_init(|| greeting).address;
        if connection.dialled_address.is_some() {
            return;
        }
        let rival =
            self.routes.borrow().get(address).filter(|it| it.dialled_address.is_some()).cloned();
        match rival {
            // Both hosts dialled each other. Keep the peer's connection: ours is not established yet, and may never be.
            Some(rival) if rival.channel.get().is_none() => {
                self.close(&rival);
                rival.send_queue.borrow_mut().take().into_iter().for_each(|it| connection.send(it));
            }
            // If both hosts dialled at once, keep the lower address's connection, unless it is so old that the peer
            // abandoned it.
            Some(rival)
                if rival.age_secs.get() <= GREETING_TIMEOUT_SECS
                    && self.greeting.address <= *address =>
            {
                return;
            }
            Some(rival) => self.begin_close(&rival),
            None => {}
        }
        self.routes.borrow_mut().insert(address.clone(), connection.clone());
    }

    /// Starts a graceful close: sends no more frames, but keeps reading until the peer closes too.
    fn begin_close(&self, connection: &Rc<Connection>) {
        self.remove_routes(connection);
        if !connection.goodbye_sent.replace(true) {
            connection.send(Packet::goodbye());
        }
    }

    fn fail_connection(&self, connection: &Rc<Connection>, fault: &Fault) {
        let remote = connection.channel.get().map(|it| it.socket.remote_address());
        self.close_failed_connection(connection, fault, &remote.unwrap_or_default());
    }

    /// Closes a failed connection, and reports a disconnect for each address routed over it. A connection that was
    /// already replaced by a newer one is reported only if it received corrupt data.
    fn close_failed_connection(&self, connection: &Rc<Connection>, fault: &Fault, remote: &str) {
        let mut addresses = self.remove_routes(connection);
        if !self.close(connection) {
            return;
        }
        if addresses.is_empty() && matches!(fault, Fault::Protocol(_)) {
            addresses.extend(connection.peer_address().cloned());
        }
        if !addresses.is_empty()
            || matches!(fault, Fault::Protocol(_) | Fault::GreetingTimeout | Fault::Refused(_))
        {
            self.log_fault(fault, addresses.first(), remote);
        }
        for address in addresses {
            self.inbox.borrow_mut().push(Arrival::Disconnected(address));
        }
    }

    fn report_dropped_frame(&self, to: &Address, fault: &Fault) {
        self.log_fault(fault, Some(to), "");
        self.inbox.borrow_mut().push(Arrival::Disconnected(to.clone()));
    }

    fn log_fault(&self, fault: &Fault, peer: Option<&Address>, remote: &str) {
        self.fault_log.borrow_mut().log_once(fault, &self.greeting.address, peer, remote);
    }

    fn add(&self, dialled: Option<Address>) -> Rc<Connection> {
        let connection = Rc::new(Connection::new(dialled));
        self.connections.borrow_mut().push(connection.clone());
        connection
    }

    /// Closes and unregisters a connection. Returns whether it was open.
    fn close(&self, connection: &Rc<Connection>) -> bool {
        self.remove_routes(connection);
        self.connections.borrow_mut().retain(|it| !Rc::ptr_eq(it, connection));
        connection.close()
    }

    fn remove_routes(&self, connection: &Rc<Connection>) -> Vec<Address> {
        let mut routes = self.routes.borrow_mut();
        routes.extract_if(.., |_, it| Rc::ptr_eq(it, connection)).map(|route| route.0).collect()
    }

    fn connections_where(&self, is_wanted: impl Fn(&Connection) -> bool) -> Vec<Rc<Connection>> {
        self.connections.borrow().iter().filter(|it| is_wanted(it)).cloned().collect()
    }
}

#[cfg(feature = "tls")]
impl ConnectionPool {
    /// Makes the TLS handshake, if this host has certificates.
    async fn open_channel(
        &self,
        connection: &Connection,
        socket: Socket,
    ) -> Result<Channel, Fault> {
        let Some(certificates) = &self.certificates else {
            return Ok(Channel::without_tls(socket));
        };
        let session = certificates
            .begin_session(connection.dialled_address.as_ref())
            .map_err(Fault::Refused)?;
        let timeout = async {
            for _ in 0..GREETING_TIMEOUT_SECS {
                sleep(SWEEP_INTERVAL).await;
            }
            Err(Fault::GreetingTimeout)
        };
        futures_lite::future::or(Channel::handshake(socket, session), timeout).await
    }

    /// Closes the connections that use replaced certificates, because their peers' CA may no longer be trusted.
    fn close_if_certs_renewed(&self) {
        if self.certificates.as_ref().is_some_and(Certificates::maybe_renew) {
            for connection in self.connections.borrow().iter() {
                connection.secs_since_cert_renewal.update(|sweeps| sweeps.or(Some(0)));
            }
        }
        for connection in self.connections_where(|it| {
            it.secs_since_cert_renewal.get().is_some() && it.peer_greeting.get().is_some()
        }) {
            connection.secs_since_cert_renewal.update(|sweeps| sweeps.map(|it| it + 1));
            if connection.secs_since_cert_renewal.get() > Some(IDLE_TIMEOUT_SECS) {
                self.close(&connection);
            } else {
                self.begin_close(&connection);
            }
        }
    }
}
