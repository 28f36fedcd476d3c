//! `SCAN`, `KEYS`, `RANDOMKEY`, `DBSIZE`, `FLUSHALL`, `FLUSHDB`: the keys of all slots that clients look for at this
//! node, and `CLUSTER COUNTKEYSINSLOT` and `GETKEYSINSLOT`.
//!
//! The runs of slots are read one after another, each from the group that serves it at that time.
//!
//! A cursor of `SCAN` is where to go on: the slot in the lower 14 bits, the place in it above them. Nothing is
//! kept for it.

use sunstar_base::call::call_of;
use sunstar_base::decimal::read as integer;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_client::{self as client, Reply};
use sunstar_commands::Id;
use sunstar_wire::resp::{Reader, Token, Writer};

use crate::connection::{Connection, Shape};
use crate::context::Context;
use crate::gateway::Gateway;
use crate::plan::{ExecReply, Step, Steps, Way};
use crate::protocol::{
    Answered, Args, Extent, Failure, NOT_AN_INTEGER, Refusal, Rope, Shared, UNREADABLE, Verdict,
    write_array, write_failure, write_reply,
};
use crate::routing::{self, MultiStep};

/// Bits of a cursor that are the slot.
const SLOT_BITS: u32 = SLOT_COUNT.trailing_zeros();

const _: () = assert!(SLOT_COUNT.is_power_of_two(), "slots fill their bits");

/// Bytes of keys that `KEYS` collects although the budget is used up, at most.
const CROWDED_KEYS_MAX: usize = 1 << 20;

/// Calls that one `SCAN` makes where there are few keys, at most.
const SCAN_CALLS_MAX: u32 = 16;

/// Decodes the reply to `SCANSLOTS`: the slot and the cursor to go on with, and the keys.
fn scanned(reply: Reply) -> Result<(u16, i64, Vec<Reply>), Failure> {
    let Reply::Array(parts) = reply else { return Err(UNREADABLE) };
    match <[Reply; 3]>::try_from(parts) {
        Ok([Reply::Integer(slot), Reply::Integer(cursor), Reply::Array(keys)]) => {
            Ok((u16::try_from(slot).unwrap_or(SLOT_COUNT), cursor, keys))
        }
        _ => Err(UNREADABLE),
    }
}

/// Decodes the reply to `COUNTSLOTS`: the slot to go on with, the number of keys, and slots that have keys.
fn counted(reply: Reply) -> Result<(u16, i64, Vec<Slot>), Failure> {
    let (next, keys, slots) = scanned(reply)?;
    let slot = |reply: Reply| match reply {
        Reply::Integer(number) => Slot::new(u16::try_from(number).ok()?),
        _ => None,
    };
    let slots: Option<Vec<Slot>> = slots.into_iter().map(slot).collect();
    Ok((next, keys, slots.ok_or(UNREADABLE)?))
}

impl Steps<'_> {
    /// Asks how many keys there are from a slot on, and for the first `slots` that have any.
    fn count_from(&mut self, from: u16, slots: u16) {
        if let Some(slot) = self.served_from(from) {
            self.read(
                Step { slot, part: self.database.into() },
                ["COUNTSLOTS", &slots.to_string()],
            );
        }
    }

    /// Asks for keys from a place on.
    fn scan_from(&mut self, (from, cursor): (u16, i64), words: &[Vec<u8>]) {
        let Some(slot) = self.served_from(from) else { return };
        let cursor = if slot.number() == from { cursor } else { 0 };
        let (name, cursor) = (b"SCANSLOTS".to_vec(), cursor.to_string().into_bytes());
        self.read(Step { slot, part: 0 }, [name, cursor].iter().chain(words));
    }
}

pub(super) fn scan(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(cursor) = sunstar_commands::cursor::read(args.at(1)) else {
        return state.fail("ERR invalid cursor");
    };
    let slot = u16::try_from(cursor % u64::from(SLOT_COUNT)).expect("less than there are slots");
    // A cursor that this server never returned may have any bits set.
    let place = (cursor >> SLOT_BITS & u64::from(u32::MAX)).cast_signed();
    let words: Vec<Vec<u8>> = args.from(2).map(<[u8]>::to_vec).collect();
    let count = words.iter().position(|word| word.eq_ignore_ascii_case(b"count"));
    let count = count.and_then(|at| integer(words.get(at + 1)?)).unwrap_or(10);
    let count = usize::try_from(count).unwrap_or(0);
    let (calls_left, keys) = (SCAN_CALLS_MAX, Ok(Vec::new()));
    let job = Scan { words: words.clone(), count, calls_left, cursor: 0, keys };
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
        steps.scan_from((slot, place), &words);
    })
}

#[derive(Debug)]
struct Scan {
    words: Vec<Vec<u8>>,
    /// Roughly how many keys the client wants (`COUNT`).
    count: usize,
    calls_left: u32,
    /// The cursor to return; 0 when the scan is complete.
    cursor: i64,
    keys: Result<Vec<Reply>, Failure>,
}

impl MultiStep for Scan {
    fn take(&mut self, _: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>) {
        match (outcome.and_then(scanned), &mut self.keys) {
            (Ok((slot, cursor, more)), Ok(keys)) => {
                keys.extend(more);
                self.calls_left -= 1;
                let next = steps.served_from(slot);
                let cursor = if next.map(Slot::number) == Some(slot) { cursor } else { 0 };
                self.cursor = next.map_or(0, |next| cursor << SLOT_BITS | i64::from(next.number()));
                if keys.len() < self.count && self.calls_left > 0 {
                    steps.scan_from((slot, cursor), &self.words);
                }
            }
            (Err(error), _) => self.keys = Err(error),
            (_, Err(_)) => {}
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.keys {
            Ok(keys) => {
                writer.array(2);
                writer.text(&self.cursor.to_string());
                write_array(keys, writer);
            }
            Err(error) => write_failure(error, writer),
        }
    }
}

pub(super) fn keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let words = [&b"COUNT"[..], b"10000", b"MATCH", args.at(1)].map(<[u8]>::to_vec);
    let job = Matches { words: words.clone(), count: 0, found: Ok(Rope::default()) };
    gateway
        .router
        .begin_keyspace(&mut gateway.cx, state, args, job, |steps| steps.scan_from((0, 0), &words))
}

#[derive(Debug)]
struct Matches {
    words: [Vec<u8>; 4],
    count: usize,
    /// The keys as the groups have encoded them.
    found: Result<Rope, Failure>,
}

impl routing::EncodedMultiStep for Matches {
    fn take(&mut self, _: Step, outcome: Answered, steps: &mut Steps<'_>) {
        if let Err(error) = outcome.and_then(|reply| self.add(&reply, steps)) {
            self.found = Err(error);
        }
    }

    fn finish(&mut self, _: &mut Connection) {}

    fn take_reply(&mut self) -> Option<ExecReply> {
        let mut array = Rope::from(format!("*{}\r\n", self.count).into_bytes());
        Some(match &self.found {
            Ok(keys) => {
                array.append(keys);
                ExecReply::Reply(array)
            }
            Err(error) => ExecReply::Error(error.clone()),
        })
    }
}

impl Matches {
    /// Takes a reply to `SCANSLOTS`, and asks for the next.
    fn add(&mut self, reply: &Shared, steps: &mut Steps<'_>) -> Result<(), Failure> {
        let mut reader = Reader::new(reply);
        let [
            Ok(Token::Array(3)),
            Ok(Token::Integer(slot)),
            Ok(Token::Integer(cursor)),
            Ok(Token::Array(count)),
        ] = [(); 4].map(|()| reader.token())
        else {
            return Err(UNREADABLE);
        };
        let keys = self.found.as_mut().expect("no step follows an error");
        if steps.room == 0 && keys.len() > CROWDED_KEYS_MAX {
            return Err(Refusal::NoRoom.into());
        }
        keys.push(reply.slice(reader.position()..reply.len()));
        self.count += count;
        steps.scan_from((u16::try_from(slot).unwrap_or(SLOT_COUNT), cursor), &self.words);
        Ok(())
    }
}

pub(super) fn size(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let job = Size(Ok(0));
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| steps.count_from(0, 0))
}

/// A `DBSIZE` in flight, with the number of keys so far.
#[derive(Debug)]
struct Size(Result<i64, Failure>);

impl MultiStep for Size {
    fn take(&mut self, _: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>) {
        self.0 = outcome.and_then(counted).and_then(|(next, keys, _)| {
            steps.count_from(next, 0);
            self.0.clone().map(|before| before + keys)
        });
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.0 {
            Ok(keys) => writer.integer(*keys),
            Err(error) => write_failure(error, writer),
        }
    }
}

pub(super) fn random(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let start = gateway.cx.random.u16(..SLOT_COUNT);
    let number = gateway.cx.random.u32(..);
    let job = Random { start, number, has_turned: false, key: Ok(Reply::Null) };
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
        // This node may serve no slot from `start` on.
        let from = steps.served_from(start).map_or(0, Slot::number);
        steps.count_from(from, 1);
    })
}

/// A `RANDOMKEY` in flight. It picks a key of the first slot that has any, from a random slot on.
#[derive(Debug)]
struct Random {
    start: u16,
    number: u32,
    /// The search has wrapped around from the last slot to the first.
    has_turned: bool,
    key: Result<Reply, Failure>,
}

impl Random {
    /// Goes on in the slots from `next` on, and ends where it began.
    fn proceed(&mut self, next: u16, steps: &mut Steps<'_>) {
        if !self.has_turned && steps.served_from(next).is_none() {
            self.has_turned = true;
            steps.count_from(0, 1);
        } else if !self.has_turned || next < self.start {
            steps.count_from(next, 1);
        }
    }
}

impl MultiStep for Random {
    fn take(&mut self, step: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>) {
        match outcome {
            Err(error) => self.key = Err(error),
            Ok(Reply::Null) => self.proceed(step.slot.number() + 1, steps),
            Ok(key @ Reply::Bulk(_)) => self.key = Ok(key),
            Ok(reply) => match counted(reply) {
                Err(error) => self.key = Err(error),
                Ok((next, _, slots)) => match slots.first() {
                    Some(&slot) => {
                        let number = self.number.to_string();
                        steps.read(Step { slot, part: 1 }, ["RANDOMSLOT", &number]);
                    }
                    None => self.proceed(next, steps),
                },
            },
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.key {
            Ok(key) => write_reply(key, writer),
            Err(error) => write_failure(error, writer),
        }
    }
}

/// `FLUSHALL` and `FLUSHDB`.
pub(super) fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let command = state.called().container();
    if !state.is_settled() {
        return Verdict::Wait;
    }
    let is_plain =
        args.len() == 1 || args.len() == 2 && (args.is(1, "async") || args.is(1, "sync"));
    if !is_plain {
        return state.fail("ERR syntax error");
    }
    let job = Flush { is_begun: false, error: None };
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
        let own = steps.database;
        for database in (0..DATABASES).filter(|&it| it == own || command.id == Id::FLUSHALL) {
            steps.database = database;
            steps.count_from(0, SLOT_COUNT);
        }
    })
}

/// A flush in flight that is not atomic: it empties one slot after another.
#[derive(Debug)]
struct Flush {
    /// Whether a slot was flushed.
    is_begun: bool,
    error: Option<Failure>,
}

impl MultiStep for Flush {
    fn take(&mut self, step: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>) {
        steps.database = u8::try_from(step.part).expect("each part is a database");
        match outcome {
            // Before cluster version 3 there is only database 0.
            Err(error) if error.is_unknown_call() => {}
            // `FLUSHSLOT` returns how many keys are left in the slot.
            Ok(Reply::Integer(left)) => {
                self.is_begun = true;
                if left > 0 {
                    steps.write(step, ["FLUSHSLOT"]);
                }
            }
            outcome => match outcome.and_then(counted) {
                Ok((next, _, slots)) => {
                    for slot in slots {
                        steps.write(Step { slot, ..step }, ["FLUSHSLOT"]);
                    }
                    steps.count_from(next, SLOT_COUNT);
                }
                Err(error) => self.error = Some(error),
            },
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.error {
            None => writer.ok(),
            Some(error) if self.is_begun => {
                write_failure(&Failure::in_part(Extent::SomeFlushed, error.clone()), writer);
            }
            Some(error) => write_failure(error, writer),
        }
    }
}

pub(super) fn count_keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match slot_number(args.at(2)) {
        Ok(slot) => ask_slot(&mut gateway.cx, state, slot, &call_of(["COUNTSLOT"])),
        Err(error) => state.fail(error),
    }
}

pub(super) fn get_keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let count = integer(args.at(3));
    match (slot_number(args.at(2)), count) {
        (Ok(slot), Some(0..)) => {
            ask_slot(&mut gateway.cx, state, slot, &call_of([&b"KEYSSLOT"[..], args.at(3)]))
        }
        (_, None) => state.fail(NOT_AN_INTEGER),
        _ => state.fail("ERR Invalid slot or number of keys"),
    }
}

fn slot_number(text: &[u8]) -> Result<Slot, &'static str> {
    let number = integer(text).ok_or(NOT_AN_INTEGER)?;
    u16::try_from(number).ok().and_then(Slot::new).ok_or("ERR Invalid slot")
}

/// Sends a read to one slot, wherever that is led, and answers the current command with its reply.
fn ask_slot(cx: &mut Context, state: &mut Connection, slot: Slot, call: &[u8]) -> Verdict {
    if !state.takes(Way::Read) {
        return Verdict::Wait;
    }
    let command = state.called().container();
    let call = &Scope::of(state.modes.database).around(call);
    let native = client::Command::CallSlot { slot, call, reads: true };
    cx.begin(state, command, (Way::Read, Shape::Reply), native)
}
