//! Sends one command at a time, writes under `ONCE`, and tries until it has the reply.

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, NodeId, Time};
use sunstar_client::Reply;
use sunstar_commands::Command;

use super::connection::{Awaited, Connection};
use super::ledger::Ledger;
use super::request::is_refusal;
use crate::client::OWN_BITS;
use crate::node::Standing;
use crate::packet::Port;
use crate::world::{Happened, World};

/// One of so many attempts loses its connection or closes its sending half, unless the reply comes first.
const MISHAP_IN: u32 = 8;

#[derive(Debug)]
pub(super) struct Caller {
    number: u64,
    random: Rng,
    /// The connection of the attempt under way, or of the last one.
    link: Option<(NodeId, Connection)>,
    /// Whether its sending half is closed.
    has_ended: bool,
    last_connection: ConnectionId,
    /// Where `MOVED` sent it.
    target: Option<NodeId>,
    session: Option<String>,
    sequence: u64,
    /// The command, and when it began.
    pub(super) command: Option<(String, Time)>,
    /// Whether it is sent without `ONCE`.
    is_bare: bool,
    /// Its attempts without `ONCE` that may have run.
    pub(super) unanswered: usize,
    failures: u32,
    /// When the next attempt begins, or the one under way loses its connection.
    due: Option<Time>,
}

impl Caller {
    pub(super) const fn new(number: u64, random: Rng) -> Self {
        Self {
            number,
            random,
            link: None,
            has_ended: false,
            last_connection: ConnectionId(number << OWN_BITS),
            target: None,
            session: None,
            sequence: 0,
            command: None,
            is_bare: false,
            unanswered: 0,
            failures: 0,
            due: None,
        }
    }

    pub(super) fn begin(&mut self, command: String, is_bare: bool, now: Time) {
        (self.is_bare, self.unanswered) = (is_bare, 0);
        (self.command, self.failures, self.due) = (Some((command, now)), 0, Some(now));
        self.sequence += 1;
    }

    /// A gateway has refused the command unseen. It is sent again if an earlier copy under `ONCE` may have run.
    pub(super) fn maybe_repeat(&mut self, command: String, began: Time, world: &mut World) {
        if self.failures > 0 && !self.is_bare {
            self.command = Some((command, began));
            self.fail(world);
        }
    }

    /// Sends what is due, and has the client woken for the next attempt or at `rests_until`.
    pub(super) fn serve(&mut self, rests_until: Time, world: &mut World) {
        // A machine that is switched off for good never resets its connections.
        if self
            .link
            .as_ref()
            .is_some_and(|(node, _)| world.nodes[node].standing == Standing::Retired)
        {
            self.fail(world);
        }
        if self.due.take_if(|due| *due <= world.now()).is_some() {
            match self.link.as_ref().filter(|(_, it)| !it.awaited.is_empty()) {
                Some((_, connection)) if connection.is_established && self.random.bool() => {
                    world.close_sending(connection.id);
                    self.has_ended = true;
                }
                Some(_) => self.fail(world),
                None => self.attempt(world),
            }
        }
        if let Some((node, connection)) = &mut self.link {
            connection.flush(*node, world);
        }
        let now = world.now();
        if let Some(at) = self.due.into_iter().chain([rests_until]).filter(|&at| at > now).min() {
            world.set_timer(self.number, at);
        }
    }

    /// Takes an event, and returns the command's reply if this is it.
    pub(super) fn handle(
        &mut self,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Option<Reply> {
        let (node, connection) =
            self.link.as_mut().filter(|(_, it)| Some(it.id) == happened.connection())?;
        match happened {
            Happened::Connected { .. } => connection.is_established = true,
            Happened::Received { bytes, .. } => {
                connection.receive(*node, bytes, world);
                let (_, mut replies) = connection.poll(ledger)?;
                return self.replied(replies.pop()?, world);
            }
            Happened::Closed { .. } => self.fail(world),
            Happened::Timer { .. } => {}
        }
        None
    }

    fn replied(&mut self, reply: Reply, world: &mut World) -> Option<Reply> {
        self.due = None;
        if let Some((_, connection)) = self.link.take_if(|_| std::mem::take(&mut self.has_ended)) {
            world.close(connection.id);
        }
        match &reply {
            Reply::Error(error) if is_refusal(error) || error.starts_with("UNCERTAIN") => {
                self.unanswered += usize::from(self.is_bare && !is_refusal(error));
                self.fail(world);
                self.target =
                    error.rsplit(' ').next().and_then(Port::resolve).map(|(node, _)| node);
            }
            Reply::Bulk(session) if self.session.is_none() => {
                self.session = Some(session.escape_ascii().to_string());
                self.due = Some(world.now());
            }
            _ => return Some(reply),
        }
        None
    }

    fn attempt(&mut self, world: &mut World) {
        let Some((command, _)) = &self.command else { return };
        let (_, connection) = self.link.get_or_insert_with(|| {
            let node = self
                .target
                .take()
                .or_else(|| self.random.choice(world.members()))
                .expect("a cluster has members");
            self.last_connection.0 += 1;
            world.connect(self.last_connection, &Port::Redis.of(node));
            (node, Connection::new(self.last_connection))
        });
        let line = match &self.session {
            None => "SESSION OPEN",
            Some(_) if self.is_bare => command,
            Some(session) => match written_key(command) {
                Some(key) => &format!("ONCE {key} {session} {} {command}", self.sequence),
                None => command,
            },
        };
        connection.ask(line, Awaited::Ignored);
        if self.random.u32(..MISHAP_IN) == 0 {
            self.due = Some(world.now() + Micros(1 << self.random.u32(6..21)));
        }
    }

    /// Hangs up. The next attempt goes to any node, after a pause.
    fn fail(&mut self, world: &mut World) {
        if let Some((_, connection)) = self.link.take() {
            world.close(connection.id);
            if self.is_bare && connection.is_established {
                self.unanswered += connection.awaited.len();
            }
        }
        self.failures += 1;
        self.has_ended = false;
        self.due = Some(world.now() + Micros(200 << (2 * self.failures.min(6))));
    }
}

/// The first key of a command, unless it only reads.
fn written_key(line: &str) -> Option<&str> {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let command = Command::called_by(&args).expect("a command");
    let mut keys = command.keys.iter().flat_map(|keys| keys.find(args.len(), |at| args[at]));
    if command.reads() { None } else { line.split(' ').nth(keys.next().expect("it has a key")) }
}
