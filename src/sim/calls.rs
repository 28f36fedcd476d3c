//! Commands that clients of the simulator send as Redis' commands: in the guise of those that histories have
//! words for, and others beside them.
//!
//! | what | how it is checked |
//! |---|---|
//! | an operation of a history, as a call, perhaps within `EXEC` and `ONCE` | like the operation: the reply says the same |
//! | a compare-and-set as `WATCH`, `GET`, and later `EXEC` of a `SET` | if it is carried out, the key held what was read |
//! | the same `ONCE` again, later, wherever its slot is by then | it is told what it was told first |
//! | keys that expire, bits, decimals, transactions | replicas' states are compared |

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::{Micros, Time};
use sunstar_client::{Applied, Effect, Outcome, Rejection, Reply};
use sunstar_history::Operation;

/// A call that stands in no history.
#[derive(Clone, Debug)]
pub(super) enum Aside {
    /// Asks for a token.
    Open,
    /// Asks again what was told this before.
    Again(Vec<u8>),
    /// Has to be told something.
    Any,
    /// A witness's.
    Witness,
    /// The trial of this number.
    Trial(usize),
    /// Prepares a transaction.
    Watching(Watching),
}

/// A compare-and-set as programs written for Redis make it, call by call.
#[derive(Clone, Debug)]
pub(super) struct Watching {
    /// When its next call is made.
    pub(super) at: Time,
    pub(super) key: Vec<u8>,
    /// What is to be written.
    value: Vec<u8>,
    step: WatchStep,
}

/// The call that comes next, and what those before it were told: the key's sign, and its value.
#[derive(Clone, Debug)]
enum WatchStep {
    Version,
    Mark,
    Get(Vec<u8>),
    Exec(Vec<u8>, Option<Vec<u8>>),
}

impl Watching {
    pub(super) const fn new(key: Vec<u8>, value: Vec<u8>, at: Time) -> Self {
        Self { at, key, value, step: WatchStep::Version }
    }

    /// Its next call. The last one stands in the history, in that guise.
    pub(super) fn call(&self) -> (Vec<u8>, Option<Guise>) {
        let (key, value) = (&self.key[..], self.value.clone());
        match &self.step {
            WatchStep::Version => (call_of([b"VERSION", key]), None),
            WatchStep::Mark => (call_of([b"WATCH", key]), None),
            WatchStep::Get(_) => (call_of([b"GET", key]), None),
            WatchStep::Exec(sign, held) => {
                let call =
                    call_of([b"EXEC", &b"1"[..], key, sign, &call_of([b"SET", key, &value])]);
                let operation = Operation::CompareAndSet { expected: held.clone(), value };
                (call, Some(Guise { operation, in_transaction: true, once: None }))
            }
        }
    }

    /// How it goes on at `at` after this reply. In the cluster's first version, which has no signs, it does not.
    pub(super) fn told(self, reply: Reply, at: Time) -> Option<Self> {
        let step = match (self.step, reply) {
            (WatchStep::Get(sign), Reply::Bulk(held)) => WatchStep::Exec(sign, Some(held)),
            (WatchStep::Get(sign), Reply::Null) => WatchStep::Exec(sign, None),
            (_, Reply::Array(mut signs)) => match signs.pop()? {
                Reply::Bulk(sign) => WatchStep::Get(sign),
                Reply::Null => WatchStep::Mark,
                _ => return None,
            },
            _ => return None,
        };
        Some(Self { at, step, ..self })
    }
}

/// A command in the guise of a call.
#[derive(Clone, Debug)]
pub(super) struct Guise {
    /// The operation that it is.
    pub(super) operation: Operation,
    /// Whether it is the only command of a transaction.
    in_transaction: bool,
    /// What it is, if it may be sent again, and which number it has.
    pub(super) once: Option<(Vec<u8>, u64)>,
}

/// A `ONCE` that is sent again some time, as by a library that lost its answer.
#[derive(Clone, Debug)]
pub(super) struct Repeat {
    pub(super) at: Time,
    pub(super) key: Vec<u8>,
    pub(super) call: Vec<u8>,
    pub(super) number: u64,
    /// What it was told first.
    pub(super) told: Vec<u8>,
}

impl Repeat {
    /// After so long it may come, at most: slots move meanwhile.
    const AFTER_MAX: Micros = Micros::from_secs(8);

    /// So many later ones leave it remembered in any slot, and some are under way.
    const REMEMBERED: u64 = 64;

    /// At once, or at any time from now on.
    pub(super) fn time(now: Time, random: &mut fastrand::Rng) -> Time {
        let waits = random.bool();
        now + Micros(if waits { random.u64(0..Self::AFTER_MAX.0) } else { 0 })
    }

    /// Whether the answer is certainly remembered, the next `ONCE` having the number `next`.
    pub(super) const fn is_remembered(&self, next: u64) -> bool {
        next <= self.number + Self::REMEMBERED
    }
}

impl Guise {
    /// The call for `operation` on `key`, if it has one, and whether it reads; with a token and a number it
    /// is to be carried out once.
    pub(super) fn of(
        key: &[u8],
        operation: &Operation,
        in_transaction: bool,
        token: Option<(&[u8], u64)>,
    ) -> Option<(Self, Vec<u8>, bool)> {
        let plain = match operation {
            Operation::Get => call_of([b"GET", key]),
            Operation::Put { value } => call_of([b"SET", key, value]),
            Operation::Append { value } => call_of([b"APPEND", key, value]),
            Operation::Delete => call_of([b"DEL", key]),
            Operation::Increment { delta } => {
                call_of([b"INCRBY", key, delta.to_string().as_bytes()])
            }
            Operation::CompareAndSet { .. } | Operation::Compare { .. } => return None,
        };
        // What is read within a transaction is a write to its client, whose outcome may be unknown.
        let in_transaction = in_transaction && *operation != Operation::Get;
        let call = if in_transaction { call_of([b"EXEC", &b"0"[..], &plain]) } else { plain };
        let reads = *operation == Operation::Get;
        let token = token.filter(|_| !reads);
        let call = match token {
            Some((token, number)) => {
                let number = number.to_string();
                let head = [b"ONCE", key, token, number.as_bytes()];
                call_of(head.into_iter().chain(arguments_of(&call).expect("put together above")))
            }
            None => call,
        };
        let once = token.map(|(_, number)| (call.clone(), number));
        Some((Self { operation: operation.clone(), in_transaction, once }, call, reads))
    }

    /// What the reply to it says of the operation; `None` if it can be no reply to it.
    pub(super) fn unmask<'a>(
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
        let told = |effect, number, value: &'a [u8]| {
            let place = applied.place;
            Some(Outcome::Applied(Applied { effect, number, value, place }))
        };
        match (&self.operation, reply) {
            (Operation::Get, Reply::Bulk(value)) => told(Effect::Done, 0, value),
            (Operation::CompareAndSet { .. }, Reply::Null) => {
                Some(Outcome::Rejected(Rejection::Aborted))
            }
            (Operation::Put { .. } | Operation::CompareAndSet { .. }, Reply::Simple(_)) => {
                told(Effect::Done, 0, b"")
            }
            (Operation::Append { .. } | Operation::Increment { .. }, Reply::Integer(number)) => {
                told(Effect::Done, *number, b"")
            }
            (Operation::Get, Reply::Null) | (Operation::Delete, Reply::Integer(0)) => {
                told(Effect::NotFound, 0, b"")
            }
            (Operation::Delete, Reply::Integer(1)) => told(Effect::Done, 1, b""),
            (Operation::Increment { .. }, Reply::Error(text)) => {
                let overflow = text.ends_with("would overflow");
                let not_a_number = text.starts_with("ERR value is not an integer");
                let refused = |rejection| Some(Outcome::Rejected(rejection));
                match (overflow, not_a_number) {
                    (true, _) => refused(Rejection::Overflow),
                    (_, true) => refused(Rejection::NotANumber),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

/// A key in the slot of another, which no history has.
pub(super) fn beside(key: &[u8]) -> Vec<u8> {
    if key.contains(&b'{') { [key, b"~"].concat() } else { [b"{", key, b"}~"].concat() }
}

/// A call that changes keys beside `key` in one of many ways.
pub(super) fn any(key: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let (key, other) = (beside(key), beside(&beside(key)));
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
