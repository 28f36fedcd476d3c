//! Redis commands (calls) that the simulator's native clients send. Some encode operations of the checked history, and
//! the others are not recorded.
//!
//! | what | how it is checked |
//! |---|---|
//! | an operation of a history, as a call, perhaps within `EXEC` and `ONCE` | like the operation: the reply says the same |
//! | a compare-and-set as `WATCH`, `GET`, and later `EXEC` of a `SET` | if it is carried out, the key held what was read |
//! | the same `ONCE` again, later, wherever its slot is by then | it gets the same reply as the first time |
//! | keys that expire, bits, decimals, transactions | replicas' states are compared |

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::{Micros, Time};
use sunstar_client::{Applied, Effect, Outcome, Rejection, Reply};
use sunstar_history::Operation;
use sunstar_history::Operation::{Append, Compare, CompareAndSet, Delete, Get, Increment, Put};

/// The purpose of a request that is not recorded in the checked history.
#[derive(Clone, Debug)]
pub(super) enum RequestPurpose {
    /// Requests a session token for exactly-once (`ONCE`) commands.
    OpenSession,
    /// Retries an exactly-once (`ONCE`) command, which must return this earlier reply.
    Retry(Vec<u8>),
    /// A random command, for which any reply is valid.
    RandomCommand,
    /// A request from the client's `GuaranteeProbe`, which checks a guarantee such as availability or TTL accuracy.
    Probe,
    /// A request that tests a resource limit, identified by its index among all such requests.
    LimitTest(usize),
    /// A `WATCH` or read that precedes a transaction.
    WatchRequest(WatchTransaction),
}

/// A compare-and-set in progress, done the Redis way: `WATCH`, `GET`, then `EXEC`.
#[derive(Clone, Debug)]
pub(super) struct WatchTransaction {
    /// When the next request is due.
    pub(super) due_at: Time,
    pub(super) key: Vec<u8>,
    value: Vec<u8>,
    step: WatchStep,
}

/// The next request of a compare-and-set, with the key's version and value from the earlier replies.
#[derive(Clone, Debug)]
enum WatchStep {
    ReadKeyVersion,
    Watch,
    Get(Vec<u8>),
    Exec(Vec<u8>, Option<Vec<u8>>),
}

impl WatchTransaction {
    pub(super) const fn new(key: Vec<u8>, value: Vec<u8>, due_at: Time) -> Self {
        Self { due_at, key, value, step: WatchStep::ReadKeyVersion }
    }

    /// Returns the next request. The final `EXEC` comes with the operation to record in the history.
    pub(super) fn next_request(&self) -> (Vec<u8>, Option<RedisCall>) {
        let (key, value) = (&self.key[..], self.value.clone());
        match &self.step {
            WatchStep::ReadKeyVersion => (call_of([b"VERSION", key]), None),
            WatchStep::Watch => (call_of([b"WATCH", key]), None),
            WatchStep::Get(_) => (call_of([b"GET", key]), None),
            WatchStep::Exec(version, held) => {
                let call =
                    call_of([b"EXEC", &b"1"[..], key, version, &call_of([b"SET", key, &value])]);
                let operation = CompareAndSet { expected: held.clone(), value };
                (call, Some(RedisCall { operation, in_transaction: true, once_request: None }))
            }
        }
    }

    /// Handles a reply, and schedules the next request of `WATCH`, `GET` and `EXEC` for `due_at`. Returns `None` under
    /// cluster version 1, which lacks the key versions that `WATCH` needs.
    pub(super) fn handle_reply(self, reply: Reply, due_at: Time) -> Option<Self> {
        let step = match (self.step, reply) {
            (WatchStep::Get(version), Reply::Bulk(held)) => WatchStep::Exec(version, Some(held)),
            (WatchStep::Get(version), Reply::Null) => WatchStep::Exec(version, None),
            (_, Reply::Array(mut versions)) => match versions.pop()? {
                Reply::Bulk(version) => WatchStep::Get(version),
                Reply::Null => WatchStep::Watch,
                _ => return None,
            },
            _ => return None,
        };
        Some(Self { due_at, step, ..self })
    }
}

/// A client operation that is sent as a Redis command, and recorded for the linearizability check.
#[derive(Clone, Debug)]
pub(super) struct RedisCall {
    /// The operation to record in the history.
    pub(super) operation: Operation,
    /// Whether the command is wrapped in a transaction of its own.
    in_transaction: bool,
    /// The encoded command and its sequence number, if it was sent as an exactly-once (`ONCE`) command.
    pub(super) once_request: Option<(Vec<u8>, u64)>,
}

/// A scheduled retry of an exactly-once (`ONCE`) command, as a library would send after losing the reply.
#[derive(Clone, Debug)]
pub(super) struct ExactlyOnceRetry {
    pub(super) due_at: Time,
    pub(super) key: Vec<u8>,
    pub(super) call: Vec<u8>,
    pub(super) sequence: u64,
    pub(super) first_reply: Vec<u8>,
}

impl ExactlyOnceRetry {
    /// The longest delay of a retry; long enough for slots to move meanwhile.
    const DELAY_MAX: Micros = Micros::from_secs(8);

    /// The server keeps an exactly-once (`ONCE`) reply for at least this many later commands, even with more in flight.
    const REPLY_RETENTION_COMMANDS: u64 = 64;

    /// Picks the retry's time: either `now` or after a random delay.
    pub(super) fn random_due_time(now: Time, random: &mut fastrand::Rng) -> Time {
        let waits = random.bool();
        now + Micros(if waits { random.u64(0..Self::DELAY_MAX.0) } else { 0 })
    }

    /// Whether the server must still cache this exactly-once command's reply, given the `next` sequence number.
    pub(super) const fn is_reply_retained(&self, next: u64) -> bool {
        next <= self.sequence + Self::REPLY_RETENTION_COMMANDS
    }
}

impl RedisCall {
    /// Encodes `operation` as a Redis command if possible, and returns whether it only reads. With a `token` and
    /// sequence number, a write is wrapped in `ONCE`.
    pub(super) fn encode(
        key: &[u8],
        operation: &Operation,
        in_transaction: bool,
        token: Option<(&[u8], u64)>,
    ) -> Option<(Self, Vec<u8>, bool)> {
        let plain = match operation {
            Get => call_of([b"GET", key]),
            Put { value } => call_of([b"SET", key, value]),
            Append { value } => call_of([b"APPEND", key, value]),
            Delete => call_of([b"DEL", key]),
            Increment { delta } => call_of([b"INCRBY", key, delta.to_string().as_bytes()]),
            CompareAndSet { .. } | Compare { .. } => return None,
        };
        // Never wrap a read in `EXEC`: the client would treat it as a write, whose outcome may be unknown.
        let in_transaction = in_transaction && *operation != Get;
        let call = if in_transaction { call_of([b"EXEC", &b"0"[..], &plain]) } else { plain };
        let reads = *operation == Get;
        let token = token.filter(|_| !reads);
        let call = match token {
            Some((token, number)) => {
                let number = number.to_string();
                let head = [b"ONCE", key, token, number.as_bytes()];
                call_of(head.into_iter().chain(arguments_of(&call).expect("put together above")))
            }
            None => call,
        };
        let once_request = token.map(|(_, number)| (call.clone(), number));
        Some((Self { operation: operation.clone(), in_transaction, once_request }, call, reads))
    }

    /// Converts a Redis reply to the operation's outcome. Returns `None` if the reply is invalid for the operation.
    pub(super) fn decode_reply<'a>(
        &self,
        reply: &'a Reply,
        applied: &Applied<'_>,
    ) -> Option<Outcome<'a>> {
        let reply = match reply {
            Reply::Array(replies) if self.in_transaction => match &replies[..] {
                [reply] => reply,
                _ => return None,
            },
            reply => reply,
        };
        let make_outcome = |effect, number, value: &'a [u8]| {
            Some(Outcome::Applied(Applied { effect, number, value, place: applied.place }))
        };
        match (&self.operation, reply) {
            (Get, Reply::Bulk(value)) => make_outcome(Effect::Done, 0, value),
            (CompareAndSet { .. }, Reply::Null) => Some(Outcome::Rejected(Rejection::Aborted)),
            (Put { .. } | CompareAndSet { .. }, Reply::Simple(_)) => {
                make_outcome(Effect::Done, 0, b"")
            }
            (Append { .. } | Increment { .. }, Reply::Integer(number)) => {
                make_outcome(Effect::Done, *number, b"")
            }
            (Get, Reply::Null) | (Delete, Reply::Integer(0)) => {
                make_outcome(Effect::NotFound, 0, b"")
            }
            (Delete, Reply::Integer(1)) => make_outcome(Effect::Done, 1, b""),
            (Increment { .. }, Reply::Error(text)) => {
                if text.ends_with("would overflow") {
                    return Some(Outcome::Rejected(Rejection::Overflow));
                }
                let not_a_number = text.starts_with("ERR value is not an integer");
                not_a_number.then_some(Outcome::Rejected(Rejection::NotANumber))
            }
            _ => None,
        }
    }
}

/// Returns another key in the slot of `key`, which the checked history does not use.
pub(super) fn other_key_in_slot(key: &[u8]) -> Vec<u8> {
    if key.contains(&b'{') { [key, b"~"].concat() } else { [b"{", key, b"}~"].concat() }
}

/// Returns a random write command on other keys in the slot of `key`.
pub(super) fn random_write(key: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let (key, other) = (other_key_in_slot(key), other_key_in_slot(&other_key_in_slot(key)));
    let span = (1_u64 << random.u32(0..14)).to_string();
    let number = random.u32(0..200).to_string();
    let (span, number) = (span.as_bytes(), number.as_bytes());
    let set = call_of([b"SET", &key[..], number, b"PX", span]);
    match random.u32(0..10) {
        0..3 => set,
        3 => call_of([b"SETBIT", &key[..], number, b"1"]),
        4 => call_of([b"BITFIELD", &key[..], b"INCRBY", b"i7", number, b"9", b"GET", b"u9", b"1"]),
        5 => call_of([b"INCRBYFLOAT", &other[..], b"0.1"]),
        6 => call_of([b"PEXPIRE", &other[..], span]),
        7 => call_of([&b"BITOP"[..], b"XOR", &key, &key, &other]),
        8 => {
            let get = call_of([b"GETEX", &key[..], b"PERSIST"]);
            call_of([&b"EXEC"[..], b"1", &other, b"0", &set, &get])
        }
        _ => call_of([b"RENAME", &key[..], &other]),
    }
}
