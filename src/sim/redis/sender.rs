//! Sends one Redis command at a time, and retries until it has a reply. Writes are exactly-once (`ONCE`).

use fastrand::Rng;
use sunstar_base::{ConnectionId, Micros, NodeId, Time};
use sunstar_client::Reply;
use sunstar_commands::{Command, Flags};

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use super::request::is_refusal;
use crate::client::PER_CLIENT_CONN_ID_BITS;
use crate::packet::Port;
use crate::world::{ClientEvent, World};

/// The odds that an attempt drops or half-closes its connection, unless the reply arrives first.
const DISCONNECT_ONE_IN: u32 = 8;

/// Separates the commands of a transaction in one line.
pub(super) const COMMAND_SEPARATOR: &str = " <next> ";

#[derive(Debug)]
pub(super) struct RetryingSender {
    client_number: u64,
    random: Rng,
    /// The connection of the current or last attempt.
    connection: Option<Connection>,
    sent_eof: bool,
    last_connection_id: ConnectionId,
    /// The node named by the last `MOVED` error.
    redirect_target: Option<NodeId>,
    session_token: Option<String>,
    sequence: u64,
    /// The pending command and its start time. A transaction has [`COMMAND_SEPARATOR`] between its commands.
    pub(super) command: Option<(String, Time)>,
    /// Whether the command is sent without the exactly-once wrapper `ONCE`.
    skips_exactly_once: bool,
    /// The number of attempts without deduplication (`ONCE`) that got no definite reply, and so may have run.
    pub(super) unanswered_attempts: usize,
    failures: u32,
    /// When to send the next attempt or, if one is in flight, when to close its connection.
    due_at: Option<Time>,
}

impl RetryingSender {
    pub(super) const fn new(client_number: u64, random: Rng) -> Self {
        Self {
            client_number,
            random,
            connection: None,
            sent_eof: false,
            last_connection_id: ConnectionId(client_number << PER_CLIENT_CONN_ID_BITS),
            redirect_target: None,
            session_token: None,
            sequence: 0,
            command: None,
            skips_exactly_once: false,
            unanswered_attempts: 0,
            failures: 0,
            due_at: None,
        }
    }

    pub(super) fn pending_command(&self) -> Option<&String> {
        self.command.as_ref().map(|(command, _)| command)
    }

    pub(super) fn submit(&mut self, command: String, without_once: bool, now: Time) {
        (self.skips_exactly_once, self.unanswered_attempts) = (without_once, 0);
        (self.command, self.failures, self.due_at) = (Some((command, now)), 0, Some(now));
        self.sequence += 1;
    }

    /// Retries a command that a gateway rejected, if an earlier exactly-once (`ONCE`) attempt may have run.
    pub(super) fn retry_if_uncertain(&mut self, command: String, began: Time, world: &mut World) {
        if self.failures > 0 && !self.skips_exactly_once {
            self.command = Some((command, began));
            self.fail_attempt(world);
        }
    }

    /// Sends the command if an attempt is due, and sets the timer for the next attempt or for `idle_until`.
    pub(super) fn poll(&mut self, idle_until: Time, world: &mut World) {
        if self.connection.as_ref().is_some_and(|it| it.is_node_retired(world)) {
            self.fail_attempt(world);
        }
        if self.due_at.take_if(|due| *due <= world.now()).is_some() {
            match self.connection.as_ref().filter(|it| !it.pending_replies.is_empty()) {
                Some(connection) if connection.is_established && self.random.bool() => {
                    world.half_close(connection.id);
                    self.sent_eof = true;
                }
                Some(_) => self.fail_attempt(world),
                None => self.send_attempt(world),
            }
        }
        if let Some(connection) = &mut self.connection {
            connection.flush(world);
        }
        let now = world.now();
        if let Some(at) = self.due_at.into_iter().chain([idle_until]).filter(|&at| at > now).min() {
            world.set_timer(self.client_number, at);
        }
    }

    /// Handles a connection event, and returns the command's reply once it has arrived.
    pub(super) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Option<Reply> {
        let connection = self.connection.as_mut().filter(|it| Some(it.id) == event.connection())?;
        match event {
            ClientEvent::Connected { .. } => connection.is_established = true,
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                let (_, mut replies) = connection.poll(observed)?;
                if let Some((command, began)) = &self.command
                    && self.failures == 0
                    && !may_block(command)
                {
                    observed.record_duration(command, world.now().since(*began));
                }
                // If a transaction's command is refused, that error has the cause, and `EXEC` only says `EXECABORT`.
                let error = replies.iter().position(|it| matches!(it, Reply::Error(_)));
                let reply = replies.swap_remove(error.unwrap_or(replies.len() - 1));
                return self.handle_reply(reply, world);
            }
            ClientEvent::Closed { .. } => self.fail_attempt(world),
            ClientEvent::Timer { .. } => {}
        }
        None
    }

    fn handle_reply(&mut self, reply: Reply, world: &mut World) -> Option<Reply> {
        self.due_at = None;
        if let Some(connection) = self.connection.take_if(|_| std::mem::take(&mut self.sent_eof)) {
            world.close(connection.id);
        }
        match &reply {
            Reply::Error(error) if is_refusal(error) || error.starts_with("UNCERTAIN") => {
                self.unanswered_attempts +=
                    usize::from(self.skips_exactly_once && !is_refusal(error));
                self.fail_attempt(world);
                self.redirect_target =
                    error.rsplit(' ').next().and_then(Port::parse_address).map(|(node, _)| node);
            }
            Reply::Bulk(session) if self.session_token.is_none() => {
                self.session_token = Some(session.escape_ascii().to_string());
                self.due_at = Some(world.now());
            }
            _ => return Some(reply),
        }
        None
    }

    fn send_attempt(&mut self, world: &mut World) {
        let Some((command, _)) = &self.command else { return };
        let connection = self.connection.get_or_insert_with(|| {
            let node = self.redirect_target.take().or_else(|| self.random.choice(world.members()));
            let node = node.expect("a cluster has members");
            self.last_connection_id.0 += 1;
            Connection::open(self.last_connection_id, node, world)
        });
        let line = match &self.session_token {
            None => "SESSION OPEN",
            Some(_) if self.skips_exactly_once => command,
            Some(session) => match written_key(command) {
                Some(key) => &format!("ONCE {key} {session} {} {command}", self.sequence),
                None => command,
            },
        };
        connection.queue_commands(
            &line.split(COMMAND_SEPARATOR).collect::<Vec<_>>(),
            PendingReply::Ignored,
        );
        if self.random.u32(..DISCONNECT_ONE_IN) == 0 {
            self.due_at = Some(world.now() + Micros(1 << self.random.u32(6..21)));
        }
    }

    /// Closes the connection, and schedules a retry at a random node after a backoff.
    fn fail_attempt(&mut self, world: &mut World) {
        if let Some(connection) = self.connection.take() {
            world.close(connection.id);
            if self.skips_exactly_once && connection.is_established {
                self.unanswered_attempts += connection.pending_replies.len();
            }
        }
        self.failures += 1;
        self.sent_eof = false;
        self.due_at = Some(world.now() + Micros(200 << (2 * self.failures.min(6))));
    }
}

fn may_block(line: &str) -> bool {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    Command::from_args(&args).expect("a command").has(Flags::BLOCKING)
}

/// Returns a write command's first key, or `None` for a read-only command.
fn written_key(line: &str) -> Option<&str> {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    let command = Command::from_args(&args).expect("a command");
    let mut keys = command.keys.iter().flat_map(|keys| keys.positions(args.len(), |at| args[at]));
    if command.is_read() { None } else { line.split(' ').nth(keys.next().expect("it has a key")) }
}
