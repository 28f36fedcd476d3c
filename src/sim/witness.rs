//! Clients that each hold the cluster to one promise which no history has words for. A witness has one call under way at a
//! time, on keys of its own, so it knows what the answer has to be.
//!
//! | witness | promise |
//! |---|---|
//! | service | a write gets done while a fault lasts, wherever the slot is on its way |
//! | lifetime | a key with `PX n` lives n ms of true time, whatever clocks show and wherever its slot goes |
//! | watch | `EXEC` fails if and only if the watched key was changed, even if it came and went |
//! | litter | keys that have expired take no memory for long |

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;

use super::calls::beside;
use super::world::World;

/// So long a write may take that is owed: a slot's five seconds, and as much for the client to find it.
const SERVED_WITHIN: Micros = Micros::from_secs(10);

/// By so much a key's life may be too short or too long.
const LIFE_WITHIN: Micros = Micros::from_millis(100);

/// So many keys expire at once, many times what one entry removes; and so soon they are to be gone.
const LITTER_KEYS: usize = 4_000;
const SWEPT_WITHIN: Micros = Micros::from_millis(400);

/// Which promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    Service,
    Lifetime,
    Watch,
    Litter,
}

/// What was broken, and all there is to say.
pub(super) type Broken = (&'static str, String);

/// One witness.
#[derive(Debug)]
pub(super) struct Witness {
    promise: Promise,
    /// Keys of others, in whose slots it has its own.
    neighbours: Vec<Vec<u8>>,
    /// The key of the present trial. No other trial has it: a call whose outcome is unknown may happen at any time.
    key: Vec<u8>,
    step: Step,
    /// When the next call is made; nothing while one is under way.
    next_at: Option<Time>,
    /// When the last one was.
    called_at: Time,
    random: fastrand::Rng,
}

/// The call that is under way, or comes next.
#[derive(Clone, Debug)]
enum Step {
    /// A write that has been owed since then.
    Write {
        since: Time,
    },
    Set {
        life: Micros,
        unserved: Micros,
    },
    /// The key goes between these two moments, or as much later as its slot's last piece was on its way.
    Get {
        ends: (Time, Time),
        unserved: Micros,
    },
    Create,
    Watch {
        exists: bool,
    },
    Disturb {
        exists: bool,
        sign: Vec<u8>,
        changes: bool,
    },
    Exec {
        sign: Vec<u8>,
        changed: bool,
    },
    Litter,
    Count,
}

impl Witness {
    pub(super) fn new(
        promise: Promise,
        neighbours: Vec<Vec<u8>>,
        world: &World,
        random: fastrand::Rng,
    ) -> Self {
        let (key, step, now) = (Vec::new(), Step::Create, world.now());
        let mut witness =
            Self { promise, neighbours, key, step, next_at: Some(now), called_at: now, random };
        witness.step = witness.next_trial(world);
        witness
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.next_at
    }

    /// The key, the call and whether it reads, if it is time for one.
    pub(super) fn poll_call(&mut self, now: Time) -> Option<(Vec<u8>, Vec<u8>, bool)> {
        self.next_at.take_if(|at| *at <= now)?;
        self.called_at = now;
        let key = &self.key[..];
        let (set, delete) = (call_of([b"SET", key, b"v"]), call_of([b"DEL", key]));
        let call = match &self.step {
            Step::Write { .. }
            | Step::Create
            | Step::Disturb { exists: true, changes: true, .. } => set,
            Step::Set { life, .. } => {
                call_of([b"SET", key, b"v", b"PX", (life.0 / 1_000).to_string().as_bytes()])
            }
            Step::Get { .. } => call_of([b"GET", key]),
            Step::Watch { .. } => call_of([b"WATCH", key]),
            Step::Disturb { exists: false, changes: true, .. } => {
                call_of([&b"EXEC"[..], b"0", &set, &delete])
            }
            // That bit of `v` is not set.
            Step::Disturb { exists: true, .. } => call_of([b"SETBIT", key, b"0", b"0"]),
            Step::Disturb { .. } => delete,
            Step::Exec { sign, .. } => call_of([b"EXEC", &b"1"[..], key, sign, &delete]),
            Step::Litter => {
                let name = |number: usize| [key, number.to_string().as_bytes()].concat();
                let sets =
                    (0..LITTER_KEYS).map(|it| call_of([b"SET", &name(it)[..], b"", b"PX", b"1"]));
                call_of([b"EXEC".to_vec(), b"0".to_vec()].into_iter().chain(sets))
            }
            Step::Count => call_of(["COUNTSLOT"]),
        };
        Some((self.key.clone(), call, matches!(self.step, Step::Get { .. } | Step::Count)))
    }

    /// Looks whether a write is overdue.
    pub(super) fn look(&mut self, world: &World) -> Result<(), Broken> {
        let (slot, now) = (self.slot(), world.now());
        let Step::Write { since } = &mut self.step else { return Ok(()) };
        if !world.owes_service(slot) {
            *since = now;
        }
        if *since + SERVED_WITHIN >= now {
            return Ok(());
        }
        let (holder, owner) = (world.invariants.owners.server(slot), world.map().group_of(slot));
        let detail = format!("{slot} is with {holder:?}, for {owner}\n{}", world.describe());
        Err(("a slot takes no write while a fault lasts elsewhere", detail))
    }

    /// The call has this reply; none if it was refused, or its outcome is unknown.
    pub(super) fn told(&mut self, reply: Option<Reply>, world: &World) -> Result<(), Broken> {
        let now = world.now();
        let mut next_at = now + Micros(self.random.u64(1_000..600_000));
        self.step = match (self.step.clone(), reply) {
            (step @ Step::Write { .. }, None) if world.owes_service(self.slot()) => step,
            (Step::Write { .. }, _)
            | (_, None)
            | (Step::Exec { changed: true, .. }, Some(Reply::Null))
            | (Step::Exec { changed: false, .. }, Some(Reply::Array(_))) => self.next_trial(world),
            (Step::Set { life, unserved }, Some(Reply::Simple(_))) => {
                Step::Get { ends: (self.called_at + life, now + life), unserved }
            }
            (step @ Step::Get { ends: (_, last), unserved }, Some(Reply::Bulk(_))) => {
                let moving = Micros(self.unserved(world).0 - unserved.0);
                if self.called_at > last + moving + LIFE_WITHIN {
                    return Err(
                        self.broken("a key is read after its time", self.called_at.since(last))
                    );
                }
                // Most is to be seen around its end.
                next_at = next_at.min((now + Micros(30_000)).max(Time(last.0 - 2 * LIFE_WITHIN.0)));
                step
            }
            (Step::Get { ends: (first, _), .. }, Some(Reply::Null)) => {
                if now + LIFE_WITHIN < first {
                    return Err(self.broken("a key is gone before its time", first.since(now)));
                }
                self.next_trial(world)
            }
            (Step::Create, Some(Reply::Simple(_))) => Step::Watch { exists: true },
            (Step::Watch { exists }, Some(Reply::Array(signs))) => match &signs[..] {
                [Reply::Bulk(sign)] => {
                    Step::Disturb { exists, sign: sign.clone(), changes: self.random.bool() }
                }
                _ => return Err(self.broken("a watched key has no sign", signs)),
            },
            (Step::Disturb { sign, changes, .. }, _) => Step::Exec { sign, changed: changes },
            (Step::Exec { .. }, reply) => {
                return Err(self.broken("a transaction misjudges its watched key", reply));
            }
            (Step::Litter, Some(Reply::Array(_))) => {
                next_at = now + SWEPT_WITHIN;
                Step::Count
            }
            // Once is enough, before any fault.
            (Step::Count, Some(Reply::Integer(0))) => return Ok(()),
            (Step::Count, reply) => return Err(self.broken("expired keys pile up", reply)),
            (_, reply) => return Err(self.broken("a call has a reply that is none to it", reply)),
        };
        self.next_at = Some(next_at);
        Ok(())
    }

    fn next_trial(&mut self, world: &World) -> Step {
        self.key = beside(&self.neighbours[self.random.usize(..self.neighbours.len())]);
        self.key.extend_from_slice(format!("{:x}.", self.random.u64(..)).as_bytes());
        match self.promise {
            Promise::Service => Step::Write { since: world.now() },
            Promise::Lifetime => {
                let life_max = if self.random.bool() { 1_500 } else { 12_000 };
                let life = Micros::from_millis(self.random.u64(1..life_max));
                Step::Set { life, unserved: self.unserved(world) }
            }
            Promise::Watch if self.random.bool() => Step::Create,
            Promise::Watch => Step::Watch { exists: false },
            Promise::Litter => Step::Litter,
        }
    }

    fn slot(&self) -> Slot {
        Slot::of_key(&self.key)
    }

    fn unserved(&self, world: &World) -> Micros {
        world.invariants.owners.unserved_in_all(self.slot())
    }

    fn broken(&self, what: &'static str, seen: impl std::fmt::Debug) -> Broken {
        (what, format!("{} in {}, {:?}: {seen:?}", self.key.escape_ascii(), self.slot(), self.step))
    }
}
