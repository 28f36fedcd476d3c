//! Probes: clients that each check one guarantee which the history cannot express. A probe has one request in flight at
//! a time, on keys of its own, so it knows what the answer has to be.
//!
//! | probe | guarantee |
//! |---|---|
//! | availability | a write succeeds during a lasting fault, at any stage of its slot's migration |
//! | TTL | a key with `PX n` lives n ms of true time, whatever clocks show and wherever its slot goes |
//! | watch | `EXEC` fails if and only if the watched key was changed, even if it was created and deleted again |
//! | expiry cleanup | keys that have expired take no memory for long |

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;

use self::ProbeStep::{
    CountKeys, CreateKey, Exec, Get, SetExpiringKeys, SetKeyWithTtl, Watch, Write, WriteDuringWatch,
};
use super::redis_calls::other_key_in_slot;
use super::world::World;

/// The timeout of a write that must succeed: 5 s for its slot to be unavailable, plus 5 s to find the slot's owner.
const WRITE_TIMEOUT: Micros = Micros::from_secs(10);

const TTL_TOLERANCE: Micros = Micros::from_millis(100);

/// The number of keys that expire at once (far more than one log entry removes), and the deadline for their removal.
const EXPIRING_KEY_COUNT: usize = 4_000;
const EXPIRY_CLEANUP_TIMEOUT: Micros = Micros::from_millis(400);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guarantee {
    Availability,
    Ttl,
    Watch,
    ExpiryCleanup,
}

/// A violated guarantee: a short description, and the details.
pub(super) type Violation = (&'static str, String);

/// A simulated client that repeatedly checks one guarantee, such as availability or TTL accuracy, on its own keys.
#[derive(Debug)]
pub(super) struct GuaranteeProbe {
    guarantee: Guarantee,
    /// The keys of the main workload. The probe picks its own keys so that they hash to the same slots.
    workload_keys: Vec<Vec<u8>>,
    /// The key of the current check. It is never reused, since a request of unknown outcome may execute at any time.
    key: Vec<u8>,
    step: ProbeStep,
    /// When the next request is due; `None` while one is in flight.
    due_at: Option<Time>,
    sent_at: Time,
    random: fastrand::Rng,
}

/// The current or next request of a client that checks a guarantee such as availability or TTL accuracy.
#[derive(Clone, Debug)]
enum ProbeStep {
    /// A write that checks availability. Its deadline counts from `must_be_available_since`, when its slot had to be available.
    Write { must_be_available_since: Time },
    /// Sets a key with a TTL. `slot_downtime_at_start` is the total time for which its slot has been unserved so far.
    SetKeyWithTtl { ttl: Micros, slot_downtime_at_start: Micros },
    /// Reads a key that must expire within `expiry_range`, plus any time for which its slot was frozen for migration.
    Get { expiry_range: (Time, Time), slot_downtime_at_start: Micros },
    /// Creates the key that will be watched.
    CreateKey,
    /// Reads the key's version with `WATCH`.
    Watch { key_exists: bool },
    /// Sends a write that changes the watched key only if `changes_key` is set.
    WriteDuringWatch { key_exists: bool, sign: Vec<u8>, changes_key: bool },
    /// Sends a transaction, which must abort exactly if the watched key changed.
    Exec { sign: Vec<u8>, key_changed: bool },
    /// Sets many keys that expire at once.
    SetExpiringKeys,
    /// Counts the slot's keys, to check that the expired ones were removed.
    CountKeys,
}

impl GuaranteeProbe {
    pub(super) fn new(
        guarantee: Guarantee,
        workload_keys: Vec<Vec<u8>>,
        world: &World,
        random: fastrand::Rng,
    ) -> Self {
        let (key, step, now) = (Vec::new(), CreateKey, world.now());
        let mut probe =
            Self { guarantee, workload_keys, key, step, due_at: Some(now), sent_at: now, random };
        probe.step = probe.start_check(world);
        probe
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// Returns the next request if it is due: its key, its command, and whether it only reads.
    pub(super) fn poll_request(&mut self, now: Time) -> Option<(Vec<u8>, Vec<u8>, bool)> {
        self.due_at.take_if(|at| *at <= now)?;
        self.sent_at = now;
        let key = &self.key[..];
        let (set, delete) = (call_of([b"SET", key, b"v"]), call_of([b"DEL", key]));
        let call = match &self.step {
            Write { .. }
            | CreateKey
            | WriteDuringWatch { key_exists: true, changes_key: true, .. } => set,
            SetKeyWithTtl { ttl, .. } => {
                call_of([b"SET", key, b"v", b"PX", (ttl.0 / 1_000).to_string().as_bytes()])
            }
            Get { .. } => call_of([b"GET", key]),
            Watch { .. } => call_of([b"WATCH", key]),
            WriteDuringWatch { key_exists: false, changes_key: true, .. } => {
                call_of([&b"EXEC"[..], b"0", &set, &delete])
            }
            // The key's value `v` already has bit 0 clear, so this `SETBIT` does not modify the watched key.
            WriteDuringWatch { key_exists: true, .. } => call_of([b"SETBIT", key, b"0", b"0"]),
            WriteDuringWatch { .. } => delete,
            Exec { sign, .. } => call_of([b"EXEC", &b"1"[..], key, sign, &delete]),
            SetExpiringKeys => {
                let name = |number: usize| [key, number.to_string().as_bytes()].concat();
                let sets = (0..EXPIRING_KEY_COUNT)
                    .map(|it| call_of([b"SET", &name(it)[..], b"", b"PX", b"1"]));
                call_of([b"EXEC".to_vec(), b"0".to_vec()].into_iter().chain(sets))
            }
            CountKeys => call_of(["COUNTSLOT"]),
        };
        let reads = matches!(self.step, Get { .. } | CountKeys);
        Some((self.key.clone(), call, reads))
    }

    /// Fails if a write that must succeed is overdue.
    pub(super) fn check_overdue(&mut self, world: &World) -> Result<(), Violation> {
        let (slot, now) = (self.slot(), world.now());
        let Write { must_be_available_since } = &mut self.step else { return Ok(()) };
        if !world.must_accept_writes_to(slot) {
            *must_be_available_since = now;
        }
        if *must_be_available_since + WRITE_TIMEOUT >= now {
            return Ok(());
        }
        let (holder, owner) =
            (world.invariants.slot_owners.serving_group(slot), world.shard_map().group_of(slot));
        let detail =
            format!("{slot} is with {holder:?}, for {owner}\n{}", world.describe_replicas());
        Err(("a slot takes no write while a fault lasts elsewhere", detail))
    }

    /// Checks a reply, and advances to the next step. `reply` is `None` for a rejection or an unknown outcome.
    pub(super) fn on_reply(
        &mut self,
        reply: Option<Reply>,
        world: &World,
    ) -> Result<(), Violation> {
        let now = world.now();
        let mut next_at = now + Micros(self.random.u64(1_000..600_000));
        self.step = match (self.step.clone(), reply) {
            (step @ Write { .. }, None) if world.must_accept_writes_to(self.slot()) => step,
            (Write { .. }, _)
            | (_, None)
            | (Exec { key_changed: true, .. }, Some(Reply::Null))
            | (Exec { key_changed: false, .. }, Some(Reply::Array(_))) => self.start_check(world),
            (SetKeyWithTtl { ttl, slot_downtime_at_start }, Some(Reply::Simple(_))) => {
                Get { expiry_range: (self.sent_at + ttl, now + ttl), slot_downtime_at_start }
            }
            (step @ Get { expiry_range, slot_downtime_at_start }, Some(Reply::Bulk(_))) => {
                let (_, last) = expiry_range;
                let moving = Micros(self.slot_downtime(world).0 - slot_downtime_at_start.0);
                if self.sent_at > last + moving + TTL_TOLERANCE {
                    let overdue = self.sent_at.since(last);
                    return Err(self.violation("a key is read after its time", overdue));
                }
                // Read more often near the expiry time, where errors show.
                next_at =
                    next_at.min((now + Micros(30_000)).max(Time(last.0 - 2 * TTL_TOLERANCE.0)));
                step
            }
            (Get { expiry_range: (first, _), .. }, Some(Reply::Null)) => {
                if now + TTL_TOLERANCE < first {
                    return Err(self.violation("a key is gone before its time", first.since(now)));
                }
                self.start_check(world)
            }
            (CreateKey, Some(Reply::Simple(_))) => Watch { key_exists: true },
            (Watch { key_exists }, Some(Reply::Array(versions))) => match &versions[..] {
                [Reply::Bulk(sign)] => WriteDuringWatch {
                    key_exists,
                    sign: sign.clone(),
                    changes_key: self.random.bool(),
                },
                _ => return Err(self.violation("a watched key has no sign", versions)),
            },
            (WriteDuringWatch { sign, changes_key, .. }, _) => {
                Exec { sign, key_changed: changes_key }
            }
            (Exec { .. }, reply) => {
                return Err(self.violation("a transaction misjudges its watched key", reply));
            }
            (SetExpiringKeys, Some(Reply::Array(_))) => {
                next_at = now + EXPIRY_CLEANUP_TIMEOUT;
                CountKeys
            }
            // All expired keys are gone, so this probe is done: it runs only once, before any fault is injected.
            (CountKeys, Some(Reply::Integer(0))) => return Ok(()),
            (CountKeys, reply) => return Err(self.violation("expired keys pile up", reply)),
            (_, reply) => {
                return Err(self.violation("a call has a reply that is none to it", reply));
            }
        };
        self.due_at = Some(next_at);
        Ok(())
    }

    fn start_check(&mut self, world: &World) -> ProbeStep {
        self.key =
            other_key_in_slot(&self.workload_keys[self.random.usize(..self.workload_keys.len())]);
        self.key.extend_from_slice(format!("{:x}.", self.random.u64(..)).as_bytes());
        match self.guarantee {
            Guarantee::Availability => Write { must_be_available_since: world.now() },
            Guarantee::Ttl => {
                let ttl_max = if self.random.bool() { 1_500 } else { 12_000 };
                let ttl = Micros::from_millis(self.random.u64(1..ttl_max));
                SetKeyWithTtl { ttl, slot_downtime_at_start: self.slot_downtime(world) }
            }
            Guarantee::Watch if self.random.bool() => CreateKey,
            Guarantee::Watch => Watch { key_exists: false },
            Guarantee::ExpiryCleanup => SetExpiringKeys,
        }
    }

    fn slot(&self) -> Slot {
        Slot::of_key(&self.key)
    }

    fn slot_downtime(&self, world: &World) -> Micros {
        world.invariants.slot_owners.total_downtime(self.slot())
    }

    fn violation(&self, what: &'static str, seen: impl std::fmt::Debug) -> Violation {
        (what, format!("{} in {}, {:?}: {seen:?}", self.key.escape_ascii(), self.slot(), self.step))
    }
}
