//! One connection: its state, and its replies in order.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use sunstar_acl::{DEFAULT_USER, Login};
use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_wire::resp::{Passing, Protocol, RequestParser, Writer};

use super::answers::Pending;
use super::blocking::Blocked;
use super::errand::Prelude;
use super::logged_reads::LoggedReads;
use super::notes::Notes;
use super::pubsub::Subscriber;
use super::reach::{Reach, Reached};
use super::returns::Parcel;
use super::scripting::KnownLibraries;
use super::table::{Args, Called};
use super::tracking::Tracking;
use super::transaction::{Script, Transaction};
use super::watch::Watched;

/// Bytes of an incomplete command, at most (`client-query-buffer-limit`): past it the rest is thrown away, and the
/// command is refused. Any that can be carried out is shorter.
pub const QUERY_MAX: usize = 8 << 20;

/// Bytes of commands that wait for a burst to end, more or less: past it the socket is not read.
pub const AHEAD_MAX: usize = 64 << 10;

/// Bytes of replies that a client has not taken: past it its next commands wait, unless a limit that closes its
/// connection is higher.
pub const REPLIES_MAX: usize = 1 << 20;

/// Bytes held for a connection that are worth mentioning.
const HELD_STEP: usize = 16 << 10;

/// Commands under way at once of a connection that has not been answered yet.
const BURST_FIRST: usize = 64;
/// The same of reads, whose replies may be as large as values.
const READS_FIRST: usize = 16;
/// Commands under way at once, at most.
pub(super) const BURST_MAX: usize = 1_024;
/// The same of reads: after small values there may be large ones, and all these are held at once.
const READS_MAX: usize = 128;
/// Bytes of replies to a burst, as far as those to the last one tell.
const BURST_REPLIES: usize = 1 << 20;
/// Bytes that are reserved for replies before they are there, at most.
const RESERVE_MAX: usize = 16 << 10;

/// What the replies to the next commands become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReplyMode {
    #[default]
    On,
    /// `CLIENT REPLY OFF`.
    Off,
    /// After `CLIENT REPLY SKIP`: this command's is not sent.
    Skip,
}

/// Whether a command changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Read,
    /// A read that travels with the writes, and so keeps its place among them (`logged_reads`).
    LoggedRead,
    Write,
    /// They concern the node, with all its cores, or all its keys, and are alone.
    Node,
}

/// The place of a reply.
#[derive(Debug)]
enum Place {
    Awaited,
    Done(Vec<u8>),
}

/// One client's connection.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a wish of the client's or a state of the socket"
)]
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    /// As `CLIENT ID` says: no other connection of this node ever had it.
    pub(super) client: u64,
    pub(super) address: SocketAddr,
    pub(super) local: SocketAddr,
    /// By which of the node's addresses it came: it is told the others' of the same number.
    pub(super) door: usize,
    pub(super) since: Time,
    /// Who it is; nobody until it has given a password that is needed.
    pub(super) login: Option<Login>,
    /// When it connected or was reset: from then on it has a limited time to log in.
    pub(super) reset_at: Time,
    /// Since when its commands wait for the users to be current.
    pub(super) blocked_since: Option<Time>,
    /// When it last sent anything.
    pub(super) heard: Time,
    /// What it last had carried out.
    pub(super) last: Option<Called>,
    pub(super) protocol: Protocol,
    pub(super) database: u8,
    pub(super) name: Vec<u8>,
    pub(super) library: Vec<u8>,
    pub(super) library_version: Vec<u8>,
    pub(super) read_only: bool,
    pub(super) no_evict: bool,
    pub(super) no_touch: bool,
    pub(super) reply_mode: ReplyMode,
    /// The next command's reply is not sent, whatever this one's is.
    pub(super) skips_next: bool,
    /// It is shown what others have carried out.
    pub(super) monitors: bool,
    /// It keeps copies of values, and is told of changes.
    pub(super) tracking: Option<Box<Tracking>>,
    pub(super) subscriber: Option<Box<Subscriber>>,
    /// Messages that wait for the commands under way.
    pub(super) pushes: Vec<u8>,
    /// The current command was queued in a transaction.
    pub(super) is_in_exec: bool,
    pub(super) parser: RequestParser,
    /// What is still to come of a command that is too large, and what it is answered.
    pub(super) passing: Option<(Passing, &'static str)>,
    /// What was received and not carried out; begins at a command.
    pub(super) query: Vec<u8>,
    /// Slots of which it was told that they are elsewhere (`MOVED`), with what was said, until `query` is empty.
    pub(super) moved: BTreeMap<Slot, String>,
    /// The socket is not read until the gateway says so.
    pub(super) is_paused: bool,
    /// Its next command waits for the end of a pause.
    pub(super) is_postponed: bool,
    /// Its next command waits until replies were sent.
    pub(super) is_full: bool,
    /// Nothing is carried out any more, and the connection is closed once all is answered.
    pub(super) is_closing: bool,
    /// The client sends nothing more. What it has sent is executed, and then the connection is closed.
    pub(super) has_ended: bool,
    /// Since then it was tested for whether it still listens (`handing`).
    pub(super) is_probed: bool,
    /// Replies with popped elements that its socket has not taken, oldest first.
    pub(super) parcels: VecDeque<(Parcel, Pending)>,
    /// The client has left while commands were under way.
    pub(super) is_gone: bool,
    /// Commands under way, for the slow log.
    pub(super) notes: Notes,
    /// The code of the error that was just answered.
    pub(super) failure: Option<String>,
    /// What is queued since `MULTI`.
    pub(super) transaction: Option<Box<Transaction>>,
    /// What is left of one that is being carried out piece by piece.
    pub(super) script: Option<Box<Script>>,
    /// Its command that may wait for an element.
    pub(super) blocked: Option<Box<Blocked>>,
    /// What was done for the current command so far, if it is looked at more than once.
    pub(super) prelude: Option<Box<Prelude>>,
    /// Once it has used functions.
    pub(super) libraries: Option<KnownLibraries>,
    /// Keys that are watched.
    pub(super) watched: Vec<Watched>,
    /// Places of replies from the first awaited one on; empty: all is answered.
    places: VecDeque<Place>,
    /// The number of the first place; places are numbered from 0.
    first: u64,
    /// Commands of the burst that have no outcome.
    pub(super) under_way: usize,
    /// What the commands of the burst read and write.
    pub(super) reached: Reached,
    pub(super) logged_reads: LoggedReads,
    /// Where the command that is being executed begins in the bytes of its burst.
    pub(super) command_offset: usize,
    /// Bytes of replies to the burst so far.
    replied: usize,
    /// Bytes of replies that are there, behind one that is awaited.
    behind: usize,
    /// Commands of the next burst, at most, if they are reads, and if they are not.
    reads_max: usize,
    writes_max: usize,
    /// Bytes of replies to the burst before, as far as they are reserved for the next.
    expected: usize,
    /// What is to be sent.
    pub(super) out: Vec<u8>,
    /// Bytes that were sent and that the client has not taken.
    pub(super) unsent: usize,
    /// Since when these are more than the soft limit.
    pub(super) slow_since: Option<Time>,
    /// What was last told of the bytes held here.
    told_held: usize,
}

impl Connection {
    pub(super) fn new(
        id: ConnectionId,
        client: u64,
        (address, local): (SocketAddr, SocketAddr),
        now: Time,
    ) -> Self {
        Self {
            id,
            client,
            address,
            local,
            door: 0,
            since: now,
            login: None,
            reset_at: now,
            blocked_since: None,
            heard: now,
            last: None,
            protocol: Protocol::default(),
            database: 0,
            name: Vec::new(),
            library: Vec::new(),
            library_version: Vec::new(),
            read_only: false,
            no_evict: false,
            no_touch: false,
            reply_mode: ReplyMode::On,
            skips_next: false,
            monitors: false,
            tracking: None,
            subscriber: None,
            pushes: Vec::new(),
            is_in_exec: false,
            parser: RequestParser::default(),
            passing: None,
            query: Vec::new(),
            moved: BTreeMap::new(),
            is_paused: false,
            is_postponed: false,
            is_full: false,
            is_closing: false,
            has_ended: false,
            is_probed: false,
            parcels: VecDeque::new(),
            is_gone: false,
            notes: Notes::default(),
            failure: None,
            transaction: None,
            script: None,
            blocked: None,
            prelude: None,
            libraries: None,
            watched: Vec::new(),
            places: VecDeque::new(),
            first: 0,
            under_way: 0,
            reached: Reached::default(),
            logged_reads: LoggedReads::default(),
            command_offset: 0,
            replied: 0,
            behind: 0,
            reads_max: READS_FIRST,
            writes_max: BURST_FIRST,
            expected: 0,
            out: Vec::new(),
            unsent: 0,
            slow_since: None,
            told_held: 0,
        }
    }

    pub(super) fn user_name(&self) -> &[u8] {
        self.login.as_ref().map_or(DEFAULT_USER, |login| login.user().name())
    }

    /// Who it is, for the audit log.
    pub(super) fn author(&self) -> String {
        self.login.as_ref().expect("administration needs a login").author(self.address)
    }

    /// Back to what every connection begins with (`RESET`).
    pub(super) fn reset(&mut self) {
        self.protocol = Protocol::Resp2;
        self.database = 0;
        self.name.clear();
        self.read_only = false;
        (self.no_evict, self.no_touch) = (false, false);
        self.reply_mode = ReplyMode::On;
        self.monitors = false;
        self.tracking = None;
        self.transaction = None;
    }

    /// Bytes that it holds, about.
    pub(super) fn held(&self) -> usize {
        self.out.capacity() + self.unsent + self.held_beside()
    }

    /// Bytes of commands, and of replies that wait for their turn.
    fn held_beside(&self) -> usize {
        let queued = self.transaction.as_ref().map_or(0, |transaction| transaction.held());
        let pubsub = self.pushes.len() + self.subscriber.as_ref().map_or(0, |own| own.bytes);
        self.query.capacity() + self.behind + queued + pubsub + self.logged_reads.held()
    }

    /// Bytes held here beside those that were sent, if they have become more or less by a good deal.
    pub(super) fn take_held(&mut self) -> Option<usize> {
        let held = self.held_beside();
        if held.abs_diff(self.told_held) < HELD_STEP {
            return None;
        }
        self.told_held = held;
        Some(held)
    }

    /// The client is gone, and what is under way is answered to nobody.
    pub(super) fn leave(&mut self) {
        (self.is_gone, self.is_closing, self.tracking) = (true, true, None);
        self.script = None;
        (self.query, self.out, self.unsent) = (Vec::new(), Vec::new(), 0);
    }

    /// No whole command is left. If none can come either, the connection is done.
    pub(super) const fn run_dry(&mut self) {
        self.is_closing |= self.has_ended && self.under_way == 0;
    }

    /// Whether its commands wait for anything.
    pub(super) const fn is_waiting(&self) -> bool {
        self.under_way > 0 || self.is_postponed || self.is_full
    }

    /// Whether it waits for an element or for the end of a pause.
    pub(super) const fn is_blocked(&self) -> bool {
        self.is_postponed || self.blocked.is_some()
    }

    /// Whether a command is under way that is to be alone.
    pub(super) const fn is_alone(&self) -> bool {
        self.under_way > 0 && self.reached.is_alone()
    }

    /// A command was refused: if it was to be part of a transaction, nothing of that will be carried out.
    pub(super) fn spoil(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.spoil();
        }
    }

    /// Whether every command has its reply.
    pub(super) fn is_settled(&self) -> bool {
        self.places.is_empty()
    }

    /// Answers the next command, behind those before it.
    pub(super) fn reply(&mut self, write: impl FnOnce(&mut Writer<'_>)) {
        if self.reply_mode != ReplyMode::On {
            return;
        }
        if self.places.is_empty() {
            write(&mut Writer::new(&mut self.out, self.protocol));
            return;
        }
        let mut bytes = Vec::new();
        write(&mut Writer::new(&mut bytes, self.protocol));
        self.behind += bytes.len();
        self.places.push_back(Place::Done(bytes));
    }

    /// Answers the next command with `+OK`.
    pub(super) fn ok(&mut self) {
        self.reply(|writer| writer.simple("OK"));
    }

    /// Answers the next command with an error.
    pub(super) fn error(&mut self, text: &str) {
        self.failure = Some(code_of(text.as_bytes()));
        self.reply(|writer| writer.error(text));
    }

    /// Whether another command may join those under way.
    pub(super) fn takes(&self, reach: impl Into<Reach>) -> bool {
        let reach = reach.into();
        let has_room = match reach.way {
            Way::Read | Way::LoggedRead => self.reached.reads() < self.reads_max,
            Way::Write | Way::Node => self.reached.count(Way::Write) < self.writes_max,
        };
        self.under_way == 0 || has_room && self.reached.takes(reach)
    }

    /// The next command is under way; the place of its reply.
    pub(super) fn begin(&mut self, reach: impl Into<Reach>) -> u64 {
        if self.under_way == 0 {
            self.replied = 0;
            self.notes.clear();
            self.reached.clear();
        }
        self.reached.add(reach.into());
        self.under_way += 1;
        self.places.push_back(Place::Awaited);
        self.first + self.places.len() as u64 - 1
    }

    /// Notes what the command is that was just begun.
    pub(super) fn note(&mut self, args: Args<'_>) {
        self.notes.add(self.first + self.places.len() as u64 - 1, args);
    }

    /// A command under way has its outcome. `silent`: it is not told.
    pub(super) fn settle(&mut self, place: u64, silent: bool, write: impl FnOnce(&mut Writer<'_>)) {
        let at = usize::try_from(place - self.first).expect("places are in memory");
        self.under_way -= 1;
        if self.out.is_empty() {
            self.out.reserve(self.expected);
        }
        let before = self.out.len();
        if at == 0 {
            self.places.pop_front();
            self.first += 1;
            if !silent {
                write(&mut Writer::new(&mut self.out, self.protocol));
                self.failure = failure_in(&self.out[before..]);
            }
            while let Some(Place::Done(bytes)) =
                self.places.pop_front_if(|place| matches!(place, Place::Done(_)))
            {
                self.first += 1;
                self.behind -= bytes.len();
                self.out.extend_from_slice(&bytes);
            }
            self.replied += self.out.len() - before;
        } else {
            let mut bytes = Vec::new();
            if !silent {
                write(&mut Writer::new(&mut bytes, self.protocol));
                self.failure = failure_in(&bytes);
            }
            self.behind += bytes.len();
            self.places[at] = Place::Done(bytes);
        }
        if self.under_way == 0 {
            self.end_burst();
        }
    }

    /// The next burst is longer, unless the replies to this one were large. Where it had reads, those were
    /// theirs, as far as is known.
    fn end_burst(&mut self) {
        self.expected = self.replied.min(RESERVE_MAX);
        let reads = self.reached.reads();
        let count = if reads == 0 { self.reached.count(Way::Write) } else { reads };
        let mean = self.replied / count.max(1);
        let fits = BURST_REPLIES / mean.max(1);
        if reads > 0 {
            self.reads_max = (self.reads_max * 2).min(fits).clamp(1, READS_MAX);
        }
        if reads == 0 || self.reached.count(Way::LoggedRead) > 0 {
            self.writes_max = (self.writes_max * 2).min(fits).clamp(1, BURST_MAX);
        }
        self.logged_reads.end_burst((reads > 0).then_some(mean));
        if self.places.is_empty() && self.places.capacity() > BURST_FIRST {
            self.places = VecDeque::new();
            self.reached = Reached::default();
        }
    }
}

/// The code of the error that `reply` is, if it is one.
fn failure_in(reply: &[u8]) -> Option<String> {
    reply.strip_prefix(b"-").map(code_of)
}

/// The first word of an error.
fn code_of(error: &[u8]) -> String {
    let word = error.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    String::from_utf8_lossy(word).into_owned()
}
