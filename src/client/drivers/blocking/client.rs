//! The blocking client and its operations.

use sunstar_base::call::call_of;
use sunstar_base::collections::Map;
use sunstar_base::{ClusterId, Time};

use super::sockets::Sockets;
use crate::api::collections::{Request, RequestError, Revision, Watch, WatchError};
use crate::api::{
    Access, Answer, At, ClientError, Command, CommandError, Multi, MultiAnswer, Options, Reply,
    ensure_seed,
};
use crate::core::{Core, Counters};
use crate::drivers::clock::Clock;
use crate::drivers::lifecycle::{CLOSE_TIMEOUT, ConnectError, seed_addresses};

/// A client whose calls wait for their outcomes.
#[derive(Debug)]
pub struct Client {
    pub(super) core: Core,
    sockets: Sockets,
    pub(super) clock: Clock,
    /// Outcomes that `wait` has not collected yet, by ticket.
    outcomes: Map<u64, Result<Answer, ClientError>>,
    next_ticket: u64,
}

/// A handle to a submitted command, used to wait for its outcome.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the outcome must be waited for"]
pub struct Ticket(u64);

impl Client {
    /// A client of the cluster that the nodes at `addresses` (`host:port`) belong to; one that
    /// answers is enough.
    ///
    /// # Errors
    /// If none answers within `options.operation_timeout`.
    pub fn connect<A: AsRef<str>>(addresses: &[A], options: Options) -> Result<Self, ConnectError> {
        Self::connect_with(addresses, options, &Access::default())
    }

    /// Connects to a cluster with the credentials and TLS settings in `access`.
    ///
    /// # Errors
    /// As [`connect`](Self::connect), and at once if the nodes refuse the client.
    pub fn connect_with<A: AsRef<str>>(
        addresses: &[A],
        options: Options,
        access: &Access,
    ) -> Result<Self, ConnectError> {
        let addresses = seed_addresses(addresses)?;
        let mut client = Self {
            core: Core::new(&addresses, ensure_seed(options)),
            sockets: Sockets::with_access(access.clone())?,
            clock: Clock::new(),
            outcomes: Map::default(),
            next_ticket: 1,
        };
        client.core.set_credentials(access.credentials.clone());
        client.core.set_cluster(access.cluster);
        let until = client.clock.now() + options.operation_timeout;
        while !client.core.is_ready() {
            if let Some(reason) = client.core.refusal() {
                return Err(ConnectError::Refused(reason.to_owned()));
            }
            if client.clock.now() >= until {
                let seconds = options.operation_timeout.0 / 1_000_000;
                return Err(ConnectError::Unreachable { addresses: addresses.join(", "), seconds });
            }
            client.poll_once(Some(until));
        }
        Ok(client)
    }

    /// Sets whether all writes for a group go to one of its leaders, so that they rarely overtake each other.
    #[doc(hidden)]
    pub const fn write_to_one_leader(&mut self, is_enabled: bool) {
        self.core.write_to_one_leader(is_enabled);
    }

    /// Reads a value, linearizably.
    ///
    /// # Errors
    /// If the command was not executed.
    pub fn get(&mut self, key: &[u8]) -> Result<At<Option<Vec<u8>>>, ClientError> {
        Ok(self.execute(Command::Get { key })?.into_value())
    }

    /// Reads the values of many keys, of any slots: one answer per key, in the order of `keys`.
    ///
    /// Each key is read linearizably, by itself: all writes acknowledged before the call are seen. The result is not a
    /// snapshot: other clients may write between two of the reads.
    pub fn mget(&mut self, keys: &[&[u8]]) -> Vec<Result<At<Option<Vec<u8>>>, ClientError>> {
        let tickets: Vec<_> = keys.iter().map(|key| self.submit(Command::Get { key })).collect();
        let wait = |ticket: Result<Ticket, CommandError>| Ok(self.wait(ticket?)?.into_value());
        tickets.into_iter().map(wait).collect()
    }

    /// Sets a value.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<At<()>, ClientError> {
        Ok(self.execute(Command::Put { key, value })?.into_unit())
    }

    /// Appends to a value and returns its new length.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn append(&mut self, key: &[u8], value: &[u8]) -> Result<At<i64>, ClientError> {
        Ok(self.execute(Command::Append { key, value })?.into_number())
    }

    /// Removes a key and returns whether it existed.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn delete(&mut self, key: &[u8]) -> Result<At<bool>, ClientError> {
        Ok(self.execute(Command::Delete { key })?.into_success())
    }

    /// Sets a value if the key holds `expected` (`None`: is absent), and returns whether it did.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn compare_and_set(
        &mut self,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
    ) -> Result<At<bool>, ClientError> {
        Ok(self.execute(Command::CompareAndSet { key, expected, value })?.into_success())
    }

    /// Adds to a decimal integer value and returns the sum.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    pub fn increment(&mut self, key: &[u8], delta: i64) -> Result<At<i64>, ClientError> {
        Ok(self.execute(Command::Increment { key, delta })?.into_number())
    }

    /// Executes a Redis command exactly once, on keys in the slot of `key`. `arguments` starts with the command's name
    /// in upper case. An error of the command itself is a [`Reply::Error`].
    ///
    /// # Errors
    /// If the command was rejected or its outcome is unknown.
    pub fn call(&mut self, key: &[u8], arguments: &[&[u8]]) -> Result<At<Reply>, ClientError> {
        let call = call_of(arguments);
        self.execute(Command::Call { key, call: &call, reads: false })?.into_reply()
    }

    /// Executes a read-only Redis command linearizably, on keys in the slot of `key`.
    ///
    /// # Errors
    /// If the command was rejected, as is any command that may write.
    pub fn query(&mut self, key: &[u8], arguments: &[&[u8]]) -> Result<At<Reply>, ClientError> {
        let call = call_of(arguments);
        self.execute(Command::Call { key, call: &call, reads: true })?.into_reply()
    }

    /// Executes a typed command on a [collection](crate::api::collections).
    ///
    /// # Errors
    /// If the command failed, was rejected, or its outcome is unknown.
    pub fn run<T>(&mut self, mut request: Request<'_, T>) -> Result<At<T>, RequestError> {
        request.wrap_in_block_start(self.core.operation_timeout());
        loop {
            let outcome = self.execute(request.command());
            let is_refused = self.core.refusal().is_some();
            let Some(answer) = request.handle_answer(outcome, is_refused)? else { continue };
            if request.prepare_reply_release(&answer) {
                // The server stores a blocking command's reply until told to free it. Queue that request, to be sent
                // with the next command. Nobody awaits its outcome, so it uses the unassigned ticket 0.
                _ = self.core.submit(self.clock.now(), 0, request.command());
            }
            return request.result(answer);
        }
    }

    /// Returns the next revision of a feed. Waits for it without a timeout, through failovers and outages.
    ///
    /// # Errors
    /// If the feed lacks the changes after the watch's cursor, does not exist, or refuses the request.
    pub fn next_revision(&mut self, watch: &mut Watch) -> Result<Revision, WatchError> {
        loop {
            if let Some(revision) = watch.take_revision() {
                return Ok(revision);
            }
            let outcome = self.run(watch.request());
            watch.handle_outcome(outcome, self.core.refusal().map(str::to_owned))?;
        }
    }

    /// Executes commands on keys of one slot, all of them or none.
    ///
    /// # Errors
    /// If the batch was not, or not certainly, executed, or failed for another reason than a compare.
    pub fn multi(&mut self, batch: &Multi<'_>) -> Result<MultiAnswer, ClientError> {
        let first = self.next_ticket;
        self.core.submit_multi(self.clock.now(), first, batch.commands())?;
        self.next_ticket += batch.commands().len() as u64;
        let tickets = first..self.next_ticket;
        MultiAnswer::of(tickets.map(|number| self.wait(Ticket(number))).collect())
    }

    /// Submits a command without waiting. Commands submitted before a `wait` are sent as a batch.
    ///
    /// # Errors
    /// If no server would accept the command.
    pub fn submit(&mut self, command: Command<'_>) -> Result<Ticket, CommandError> {
        let ticket = self.next_ticket;
        self.core.submit(self.clock.now(), ticket, command)?;
        self.next_ticket += 1;
        Ok(Ticket(ticket))
    }

    /// Waits for the outcome of a submitted command.
    ///
    /// # Errors
    /// If the command was not, or not certainly, executed.
    ///
    /// # Panics
    /// If the ticket is another client's.
    #[expect(clippy::needless_pass_by_value, reason = "an outcome is taken once")]
    pub fn wait(&mut self, ticket: Ticket) -> Result<Answer, ClientError> {
        let Ticket(number) = ticket;
        assert!(number < self.next_ticket, "ticket {number} was never given");
        loop {
            if let Some(outcome) = self.outcomes.remove(&number) {
                return outcome;
            }
            self.poll_once(None);
        }
    }

    /// The cluster that this client uses.
    pub const fn cluster(&self) -> ClusterId {
        self.core.cluster()
    }

    /// Returns the client's cumulative statistics.
    pub const fn counters(&self) -> Counters {
        self.core.counters()
    }

    fn execute(&mut self, command: Command<'_>) -> Result<Answer, ClientError> {
        let ticket = self.submit(command)?;
        self.wait(ticket)
    }

    /// Runs one event-loop turn: sends, waits for I/O no later than `until`, and collects the outcomes.
    pub(super) fn poll_once(&mut self, until: Option<Time>) {
        self.sockets.perform(0, &mut self.core, self.clock.now());
        if !self.core.has_completions() {
            let wake = [self.core.deadline(), until].into_iter().flatten().min();
            self.sockets.wait(wake.map(|time| time.since(self.clock.now())));
            let now = self.clock.now();
            while let Some(ready) = self.sockets.take_ready() {
                self.sockets.handle(ready, &mut self.core, now);
            }
            self.core.handle_timeout(now);
        }
        while let Some(completion) = self.core.poll_completion() {
            self.outcomes.insert(completion.ticket, Answer::of(completion.outcome));
        }
    }
}

impl Drop for Client {
    /// Closes the sessions and waits briefly for confirmation. Otherwise they would count against the server's session
    /// limit until they expire.
    fn drop(&mut self) {
        let until = self.clock.now() + CLOSE_TIMEOUT;
        self.core.shut_down(self.clock.now());
        self.sockets.perform(0, &mut self.core, self.clock.now());
        while !self.core.is_closed() && self.clock.now() < until {
            self.poll_once(Some(until));
        }
    }
}
