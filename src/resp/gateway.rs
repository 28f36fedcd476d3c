//! One core's front door for clients of Redis, as a pure machine.
//!
//! Call order:
//! - **Events**: `connected`, `received`, `ended`, `unsent`, `written`, `closed` for clients; `core_*` for the connections that the
//!   gateway asked for; `heard` for the node's other cores; `tick`; `see` when the view of the cluster changed;
//!   `changed` behind the replies of a turn of the reactor's, and `end_turn` behind that of every core.
//! - **Outputs**, after any of these: `poll` until `None`. Then wait for events, until `deadline` at most.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use sunstar_acl::{Edit, LoginError};
use sunstar_base::{ConnectionId, Micros, Mistake, Time, WallTime, makes};
use sunstar_client::Options;
use sunstar_client::core::{Action, Core};
use sunstar_wire::pubsub::ToBroker;

use super::access::Access;
use super::answers::Pending;
use super::blocking::Ending;
use super::books::Books;
use super::connection::{AHEAD_MAX, Connection, QUERY_MAX};
use super::connections::Connections;
use super::copies::Copies;
use super::errand::UnderWay;
use super::handing::Probes;
use super::inquiry::{Inquiry, Message, Question};
use super::monitor::Monitors;
use super::pause::Pause;
use super::pubsub::PubSub;
use super::returns::{PERSISTENCE, Returns};
use super::scripting::Scripting;
use super::spread::Spreading;
use super::view::{NodeFigures, View};

/// What a gateway is told of its node once.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This core, and how many there are.
    pub core: u16,
    /// Cores of the node.
    pub smp: u16,
    /// Where other nodes' native clients reach this node, as the shard map has it.
    pub client_address: String,
    /// Where the node listens for clients of Redis.
    pub doors: Vec<SocketAddr>,
    /// Commands on slots led elsewhere are carried out all the same, and nobody is sent on.
    pub forward: bool,
    /// How long a command may take before its client is told that its outcome is unknown. It starts anew whenever
    /// the command's group says that it is busy with long calls.
    pub patience: Micros,
    /// Seeds the pauses between attempts.
    pub seed: u64,
    /// When the node started.
    pub started: Time,
    /// Microseconds since 1970 at the node's time zero: what its wall clock says at the start.
    pub wall_offset: u64,
    /// Bytes of state the node may hold.
    pub memory: u64,
    /// The process.
    pub process: u32,
    /// Another one for each start of the node: forty hexadecimal digits.
    pub run: String,
    /// Where its data are.
    pub directory: String,
    /// After how many seconds of silence a client's system is asked whether it is still there.
    pub keepalive_seconds: u32,
    /// Fills bytes with what nobody can guess.
    pub unguessable: fn(&mut [u8]),
}

impl Settings {
    /// The first port for clients of Redis.
    pub(super) fn port(&self) -> u16 {
        self.doors.first().map_or(0, SocketAddr::port)
    }

    /// By which of its addresses a client came that reached the node at `to`.
    fn door_of(&self, to: SocketAddr) -> usize {
        let is_it = |door: &SocketAddr| {
            door.port() == to.port() && (door.ip().is_unspecified() || door.ip() == to.ip())
        };
        self.doors.iter().position(is_it).unwrap_or(0)
    }
}

/// What is to be done.
#[derive(Debug)]
pub enum Output {
    /// As the client core has it: `core_unsent` has the bytes to send.
    Core(Action),
    /// Bytes for a client.
    Send {
        /// Which.
        connection: ConnectionId,
        /// Whole replies.
        bytes: Vec<u8>,
    },
    /// The same, and `written` is to follow when the socket has taken the last byte. If `closed` comes first, what the
    /// last reply has popped goes back.
    Deliver {
        /// Which.
        connection: ConnectionId,
        /// Replies.
        bytes: Vec<u8>,
    },
    /// A client's socket is not to be read until `Resume`.
    Pause {
        /// Which.
        connection: ConnectionId,
    },
    /// It is to be read again, to its end.
    Resume {
        /// Which.
        connection: ConnectionId,
    },
    /// A client's connection is to be closed when all was sent; `closed` is to follow.
    Close {
        /// Which.
        connection: ConnectionId,
    },
    /// The same, at once.
    Cut {
        /// Which.
        connection: ConnectionId,
        /// Why.
        reason: &'static str,
    },
    /// So many bytes are held here for a client, beside those that were sent.
    Hold {
        /// Which.
        connection: ConnectionId,
        /// More or less.
        bytes: usize,
    },
    /// For the gateway of another core of this node, which is to be told by `heard`.
    Tell {
        /// Which.
        core: u16,
        /// What.
        message: Message,
    },
    /// The users are to be edited; `users_edited` has the answer.
    EditUsers {
        /// To be given back.
        ticket: u64,
        /// Who asks, and for what.
        request: Box<(String, Edit)>,
    },
    /// For this core's reactor (`Input::PubSub`), which answers by `brokered`.
    PubSub(ToBroker),
    /// This core's reactor is to tell what changes, or no longer (`Input::TellChanges`); `changed` has it.
    TellChanges {
        /// Whether it is.
        wanted: bool,
    },
}

/// One core's front door.
#[derive(Debug)]
pub struct Gateway {
    pub(super) settings: Settings,
    pub(super) view: View,
    pub(super) access: Access,
    pub(super) core: Core,
    pub(super) now: Time,
    pub(super) connections: Connections,
    /// Commands under way, by ticket; `None`: the ticket is free.
    pub(super) pending: Vec<Option<Pending>>,
    pub(super) free_tickets: Vec<usize>,
    /// Commands in several steps, by number.
    pub(super) errands: BTreeMap<u64, UnderWay>,
    /// Errands so far.
    pub(super) errands_begun: u64,
    pub(super) returns: Returns,
    pub(super) probes: Probes,
    pub(super) spreading: Spreading,
    pub(super) scripting: Scripting,
    pub(super) random: fastrand::Rng,
    /// Room for a call in the making: as much as the longest so far took.
    pub(super) call: Vec<u8>,
    /// Connections whose next commands need not wait any longer.
    pub(super) ready: VecDeque<ConnectionId>,
    /// Connections that may have something to send or to close.
    pub(super) touched: Vec<ConnectionId>,
    /// Connections that were just answered; empty between calls.
    pub(super) answered: Vec<ConnectionId>,
    /// Empty buffers for replies, from `recycle`.
    pub(super) spare_buffers: Vec<Vec<u8>>,
    pub(super) outputs: VecDeque<Output>,
    /// Clients so far.
    pub(super) accepted: u64,
    /// Clients that have left while commands of theirs were under way.
    pub(super) gone: usize,
    pub(super) books: Books,
    /// What other cores ask, each with its ticket.
    pub(super) questions: VecDeque<(u16, u64, Question)>,
    /// Commands that are to be asked of all cores.
    pub(super) asked: VecDeque<Inquiry>,
    /// Those that were, by ticket.
    pub(super) inquiries: BTreeMap<u64, Inquiry>,
    /// Tickets given so far.
    pub(super) tickets: u64,
    pub(super) monitors: Monitors,
    pub(super) copies: Copies,
    /// Connections that get the invalidations of others, by client ID.
    pub(super) targets: BTreeMap<u64, ConnectionId>,
    pub(super) pubsub: PubSub,
    pub(super) pause: Option<Pause>,
    /// Connections that wait for its end.
    pub(super) postponed: Vec<ConnectionId>,
    /// When clients were last looked at for being silent or slow.
    pub(super) watched: Time,
    /// The most bytes of state that the node was seen to hold.
    pub(super) peak_bytes: u64,
    /// The node stops, and nobody can be named who is to be asked instead: nothing more is begun.
    pub(super) is_parting: bool,
    /// The node stops: no client may wait for an element.
    pub(super) is_stopping: bool,
}

impl Gateway {
    /// A gateway without connections.
    pub fn new(settings: Settings, view: View) -> Self {
        let options = Options {
            operation_timeout: settings.patience,
            request_timeout: Micros(settings.patience.0 / 2),
            in_order: true,
            frame_bytes_max: 1 << 20,
            seed: settings.seed,
            ..Options::default()
        };
        let random = fastrand::Rng::with_seed(settings.seed);
        let mut core = Core::new(std::slice::from_ref(&settings.client_address), options);
        core.linger_for(PERSISTENCE);
        core.outwait_long_calls();
        let books = Books::new(settings.core, settings.smp);
        Self {
            settings,
            view,
            access: Access::default(),
            core,
            now: Time(0),
            connections: Connections::default(),
            pending: Vec::new(),
            free_tickets: Vec::new(),
            errands: BTreeMap::new(),
            errands_begun: 0,
            returns: Returns::default(),
            probes: Probes::new(),
            spreading: Spreading::default(),
            scripting: Scripting::default(),
            random,
            call: Vec::new(),
            ready: VecDeque::new(),
            touched: Vec::new(),
            answered: Vec::new(),
            spare_buffers: Vec::new(),
            outputs: VecDeque::new(),
            accepted: 0,
            gone: 0,
            books,
            questions: VecDeque::new(),
            asked: VecDeque::new(),
            inquiries: BTreeMap::new(),
            tickets: 0,
            monitors: Monitors::default(),
            copies: Copies::default(),
            targets: BTreeMap::new(),
            pubsub: PubSub::default(),
            pause: None,
            postponed: Vec::new(),
            watched: Time(0),
            peak_bytes: 0,
            is_parting: false,
            is_stopping: false,
        }
    }

    /// The cluster has changed.
    pub fn see(&mut self, view: View) {
        self.peak_bytes = self.peak_bytes.max(view.figures.state_bytes);
        if std::mem::replace(&mut self.view, view).map.epoch != self.view.map.epoch {
            self.release_shard_channels();
        }
    }

    /// The cluster as it was last seen.
    pub const fn view(&self) -> &View {
        &self.view
    }

    /// A client has connected, from and to these addresses. `elsewhere`: clients of the node's other cores.
    pub fn connected(
        &mut self,
        connection: ConnectionId,
        (from, to): (SocketAddr, SocketAddr),
        elsewhere: usize,
        now: Time,
    ) {
        self.now = self.now.max(now);
        if !self.has_room(elsewhere) {
            let also = if self.settings.forward { "" } else { " + cluster connections" };
            return self.turn_away(connection, &format!("ERR max number of clients{also} reached"));
        }
        if self.guard().shuts_out(from.ip()) {
            return self.turn_away(connection, &LoginError::Protected.to_string());
        }
        self.books.statistics.accepted += 1;
        let (core, smp) = (u64::from(self.settings.core), u64::from(self.settings.smp));
        let client = self.accepted * smp + core + 1;
        self.accepted += 1;
        let mut state = Connection::new(connection, client, (from, to), self.now);
        state.door = self.settings.door_of(to);
        state.login = self.guard().anonymous();
        self.connections.insert(state);
    }

    /// A client sent bytes.
    pub fn received(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.now = self.now.max(now);
        self.books.statistics.bytes_in += bytes.len() as u64;
        self.books.statistics.receipts += 1;
        self.serve(connection, bytes);
    }

    /// A client sends nothing more; it may still listen. What it has sent is executed and answered, as far as that needs
    /// no waiting for an element, and [`Output::Close`] follows.
    pub fn ended(&mut self, connection: ConnectionId, now: Time) {
        self.now = self.now.max(now);
        let Some(state) = self.connections.get_mut(connection) else { return };
        state.has_ended = true;
        if makes(Mistake::HalfCloseDropsCommands) {
            return self.outputs.push_back(Output::Cut { connection, reason: "it has left" });
        }
        self.end_wait(connection);
        self.ready.push_back(connection);
    }

    /// A client's connection is gone. What it has under way goes on.
    pub fn closed(&mut self, connection: ConnectionId) {
        self.abandon_wait(connection);
        self.give_back_unwritten(connection);
        self.end_monitor(connection);
        self.end_tracking(connection);
        if let Some(state) = self.connections.get_mut(connection) {
            self.pubsub.remove_all(state);
            self.targets.remove(&state.client);
        }
        match self.connections.get_mut(connection) {
            Some(state) if state.under_way > 0 => {
                state.leave();
                self.gone += 1;
            }
            _ => self.forget(connection),
        }
    }

    /// Time passed.
    pub fn tick(&mut self, now: Time) {
        self.now = self.now.max(now);
        self.books.statistics.tick(self.now);
        self.core.handle_timeout(self.now);
        self.maybe_resume();
        if self.access.retry_at.take_if(|at| *at <= self.now).is_some() {
            self.release_postponed();
        }
        self.end_probes();
        self.resume_returns();
        self.resume_describing();
        let watched = self.watched;
        self.watch_clients();
        if self.watched != watched {
            self.abandon_overdue_waits();
        }
    }

    /// When `tick` is due if nothing else happens; `None`: never. Valid once `poll` has returned `None`.
    ///
    /// It may be in the past, and may be earlier than necessary.
    pub fn deadline(&self) -> Option<Time> {
        let pause = self.pause.map(|pause| pause.until);
        [
            self.core.deadline(),
            pause,
            self.access.retry_at,
            self.next_watch(),
            self.next_for_parcels(),
            self.scripting.describing.is_busy().then_some(self.now),
            self.books.statistics.next_sample(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// When a reply with popped elements is next to be sent on, or put back.
    fn next_for_parcels(&self) -> Option<Time> {
        self.probes.front().map(|probe| probe.0).into_iter().chain(self.returns.deadline()).min()
    }

    /// Where native clients reach this node, as it was told at first.
    pub fn client_address(&self) -> &str {
        &self.settings.client_address
    }

    /// How many clients this core has.
    pub fn clients(&self) -> usize {
        self.connections.len() - self.gone
    }

    /// Whether commands are under way, or held back.
    pub fn is_busy(&self) -> bool {
        let under_way = self.pending.len() > self.free_tickets.len() || self.pubsub.is_busy();
        let is_held = !self.postponed.is_empty() || self.next_for_parcels().is_some();
        under_way || !self.inquiries.is_empty() || is_held
    }

    /// The node stops, and leads nothing any more if that could be helped. Clients of a cluster are sent on by `MOVED`;
    /// others hear that they are to come again, elsewhere if they can.
    pub fn part(&mut self) {
        self.is_parting = self.settings.forward || self.view.map.nodes.len() == 1;
        self.is_stopping = true;
        self.core.linger_for(Micros(0));
        self.unblock_clients(None, Ending::Stopping);
    }

    /// Whether every command that was begun has its reply, and none waits for its turn. What a pause holds back
    /// was not begun.
    pub fn owes_nothing(&self) -> bool {
        self.pending.len() == self.free_tickets.len()
            && self.inquiries.is_empty()
            && !self.pubsub.is_busy()
            && self.next_for_parcels().is_none()
            && self.ready.is_empty()
            && self.outputs.is_empty()
    }

    /// A connection of the client core stands.
    pub fn core_connected(&mut self, connection: ConnectionId, now: Time) {
        self.now = self.now.max(now);
        self.core.handle_connected(connection, self.now);
    }

    /// Frames for the client core.
    pub fn core_received(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.now = self.now.max(now);
        self.core.handle_bytes(connection, bytes, self.now);
    }

    /// A connection of the client core is gone, or never came to be.
    pub fn core_closed(&mut self, connection: ConnectionId, now: Time) {
        self.now = self.now.max(now);
        self.core.handle_closed(connection, self.now);
    }

    /// What the client core has to send on a connection.
    pub fn core_unsent(&self, connection: ConnectionId) -> &[u8] {
        self.core.unsent(connection)
    }

    /// So many bytes of that went out.
    pub fn core_sent(&mut self, connection: ConnectionId, count: usize) {
        self.core.handle_sent(connection, count);
    }

    /// The next thing to do, if any. What the node holds is as it was last seen.
    pub fn poll(&mut self) -> Option<Output> {
        let is_first = self.settings.core == 0;
        let figures = if is_first { self.view.figures } else { NodeFigures::default() };
        self.poll_with(&|| figures)
    }

    /// The same. `figures` looks at what this core holds now: it is asked for whoever wants to know it.
    pub fn poll_with(&mut self, figures: &dyn Fn() -> NodeFigures) -> Option<Output> {
        // Most polls find nothing, so each step begins with an inlined test for an empty queue.
        loop {
            if let Some(action) = self.core.poll_action() {
                return Some(Output::Core(action));
            }
            if self.core.has_completions() {
                self.settle();
                continue;
            }
            if self.inquire(figures) || self.tell_changes() {
                continue;
            }
            // Before more is carried out for a client, it is known what it has not taken.
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            if let Some(connection) = self.ready.pop_front() {
                self.serve(connection, &[]);
                continue;
            }
            if self.tell_monitors() {
                continue;
            }
            let connection = self.touched.pop()?;
            if let Some(output) = self.put_out(connection) {
                return Some(output);
            }
        }
    }

    /// Carries out what a client sent before and `bytes`, as far as that is possible now.
    fn serve(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let Some(mut state) = self.connections.take_out(connection) else { return };
        self.take_commands(&mut state, bytes);
        // The end of a waiting client's input lies behind whatever else it has sent.
        let ahead = state.query.len() >= AHEAD_MAX
            && state.is_waiting()
            && (state.query.len() >= QUERY_MAX / 2 || !state.awaits_element());
        if ahead != state.is_paused {
            state.is_paused = ahead;
            self.outputs.push_back(if ahead {
                Output::Pause { connection }
            } else {
                Output::Resume { connection }
            });
        }
        if let Some(bytes) = state.take_held() {
            self.outputs.push_back(Output::Hold { connection, bytes });
        }
        if !state.out.is_empty() || state.is_closing {
            self.touched.push(connection);
        }
        self.connections.put_back(state);
    }

    /// Nothing comes of a connection any more.
    pub(super) fn forget(&mut self, connection: ConnectionId) {
        if let Some(state) = self.connections.remove(connection) {
            self.let_go(&state.watched);
        }
    }

    /// Closes a connection once what it was answered is sent.
    pub(super) fn close_other(&mut self, connection: ConnectionId) {
        self.abandon_wait(connection);
        if let Some(state) = self.connections.get_mut(connection) {
            state.is_closing = true;
            self.touched.push(connection);
        }
    }

    /// The node's wall clock was set: so many microseconds since 1970 it was at the node's time zero.
    pub const fn wall_clock_set(&mut self, offset: u64) {
        self.settings.wall_offset = offset;
    }

    /// What time it is.
    pub(super) const fn wall_time(&self) -> WallTime {
        WallTime(self.settings.wall_offset + self.now.0)
    }

    /// Seconds since 1970, and microseconds of the current one.
    pub(super) const fn wall(&self) -> (u64, u64) {
        let WallTime(micros) = self.wall_time();
        (micros / 1_000_000, micros % 1_000_000)
    }
}
