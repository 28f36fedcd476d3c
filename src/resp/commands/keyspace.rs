//! `SCAN`, `KEYS`, `RANDOMKEY`, `DBSIZE`, `FLUSHALL`, `FLUSHDB`: the keys of all slots that clients look for at this
//! node, and `CLUSTER COUNTKEYSINSLOT` and `GETKEYSINSLOT`.
//!
//! The runs of slots are taken in order, each from the group that serves it at that time. `ReadAhead` overlaps the reads.
//!
//! A cursor of `SCAN` is where to go on: the slot in the lower 14 bits, the place in it above them. Nothing is
//! kept for it.

use sunstar_base::call::call_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;
use sunstar_wire::resp::{Reader, Token};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{ExecReply, Step, Steps, Traits, Work};
use crate::protocol::{
    Answered, Args, Extent, Failure, Handled, Refusal, Rope, Shared, UNREADABLE, Verdict,
};
use crate::routing::{MultiStep, ReadAhead, WITHIN_SLOT, Window};

/// Bits of a cursor that are the slot.
const SLOT_BITS: u32 = SLOT_COUNT.trailing_zeros();

const _: () = assert!(SLOT_COUNT.is_power_of_two(), "slots fill their bits");

/// Bytes of keys that `KEYS` collects although the budget is used up, at most.
const CROWDED_KEYS_MAX: usize = 1 << 20;

/// Calls that one `SCAN` makes where there are few keys, at most.
const SCAN_CALLS_MAX: usize = 16;

/// The runs of slots that `KEYS` reads ahead. Each answer may have half a MiB.
const KEYS_WINDOW: Window = Window::Fixed(32);

/// A group's reply to `SCANSLOTS` or `COUNTSLOTS`.
struct Page {
    /// The slot to go on with; `SLOT_COUNT` behind the last.
    next: u16,
    /// `SCANSLOTS`: the cursor in that slot. `COUNTSLOTS`: the number of keys.
    number: i64,
    /// How many keys or slots follow, and those as the group has encoded them.
    count: usize,
    items: Shared,
}

impl Page {
    fn read(reply: &Shared) -> Result<Self, Failure> {
        use Token::{Array, Integer};
        let mut reader = Reader::new(reply);
        let [Ok(Array(3)), Ok(Integer(next)), Ok(Integer(number)), Ok(Array(count))] =
            [(); 4].map(|()| reader.token())
        else {
            return Err(UNREADABLE);
        };
        let items = reply.slice(reader.position()..reply.len());
        Ok(Self { next: u16::try_from(next).unwrap_or(SLOT_COUNT), number, count, items })
    }

    /// The slots with keys that `COUNTSLOTS` has named.
    fn slots(&self) -> Result<Vec<Slot>, Failure> {
        let mut reader = Reader::new(&self.items);
        let slots = (0..self.count).map(|_| match reader.token() {
            Ok(Token::Integer(number)) => slot_of(number),
            _ => None,
        });
        slots.collect::<Option<_>>().ok_or(UNREADABLE)
    }
}

impl Steps<'_> {
    /// Asks how many keys there are from a slot on, and for the first `slots` that have any.
    fn count_from(&mut self, from: u16, slots: u16) {
        if let Some(slot) = self.served_from(from) {
            let part = self.database.into();
            self.read(Step { slot, part }, ["COUNTSLOTS", &slots.to_string()]);
        }
    }

    /// Asks for keys from a place on.
    fn scan_from(&mut self, from: u16, cursor: i64, words: &[Vec<u8>]) {
        let Some(slot) = self.served_from(from) else { return };
        let cursor = if slot.number() == from { cursor } else { 0 };
        let part = if cursor == 0 { 0 } else { WITHIN_SLOT };
        let (name, cursor) = (b"SCANSLOTS".to_vec(), cursor.to_string().into_bytes());
        self.read(Step { slot, part }, [name, cursor].iter().chain(words));
    }
}

pub(super) fn scan(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let cursor = sunstar_commands::cursor::read(args.at(1)).ok_or("ERR invalid cursor")?;
    let slot = u16::try_from(cursor % u64::from(SLOT_COUNT)).expect("less than there are slots");
    // A cursor that this server never returned may have any bits set.
    let place = (cursor >> SLOT_BITS & u64::from(u32::MAX)).cast_signed();
    let words: Vec<Vec<u8>> = args.from(2).map(<[u8]>::to_vec).collect();
    let count = (2..args.len()).find(|&at| args.is(at, "count"));
    let count = count.and_then(|at| args.integer(at + 1).ok()).unwrap_or(10);
    let wanted = Some(usize::try_from(count).unwrap_or(0));
    let job = Scan { words: words.clone(), wanted, ..Scan::default() };
    Ok(gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
        steps.scan_from(slot, place, &words);
    }))
}

pub(super) fn keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let words = [&b"COUNT"[..], b"10000", b"MATCH", args.at(1)].map(<[u8]>::to_vec);
    let job = ReadAhead::new(Scan { words: words.to_vec(), ..Scan::default() }, KEYS_WINDOW);
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
        steps.scan_from(0, 0, &words);
    })
}

/// A `SCAN` or `KEYS` in flight.
#[derive(Debug, Default)]
struct Scan {
    words: Vec<Vec<u8>>,
    /// Roughly how many keys a `SCAN` wants (`COUNT`); `None` for `KEYS`, which goes on to the end.
    wanted: Option<usize>,
    calls: usize,
    /// The cursor to return; 0 when the scan is complete.
    cursor: i64,
    /// How many keys were found so far, and those as the groups have encoded them.
    count: usize,
    keys: Rope,
}

impl MultiStep for Scan {
    fn take(&mut self, _: Step, outcome: Answered, steps: &mut Steps<'_>) -> Result<(), Failure> {
        let page = Page::read(&outcome?)?;
        if self.wanted.is_none() && steps.room == 0 && self.keys.len() > CROWDED_KEYS_MAX {
            return Err(Refusal::NoRoom.into());
        }
        self.calls += 1;
        self.count += page.count;
        self.keys.push(page.items);
        let next = steps.served_from(page.next);
        let cursor = if next.map(Slot::number) == Some(page.next) { page.number } else { 0 };
        self.cursor = next.map_or(0, |next| cursor << SLOT_BITS | i64::from(next.number()));
        if self.wanted.is_none_or(|wanted| self.count < wanted && self.calls < SCAN_CALLS_MAX) {
            steps.scan_from(page.next, cursor, &self.words);
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let cursor = self.cursor.to_string();
        let head = self.wanted.map(|_| format!("*2\r\n${}\r\n{cursor}\r\n", cursor.len()));
        let head = format!("{}*{}\r\n", head.unwrap_or_default(), self.count);
        let mut reply = Rope::from(head.into_bytes());
        reply.append(&self.keys);
        Some(ExecReply::Reply(reply))
    }
}

pub(super) fn size(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let job = ReadAhead::new(Size(0), Window::All);
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| steps.count_from(0, 0))
}

/// A `DBSIZE` in flight, with the number of keys so far.
#[derive(Debug)]
struct Size(i64);

impl MultiStep for Size {
    fn take(&mut self, _: Step, outcome: Answered, steps: &mut Steps<'_>) -> Result<(), Failure> {
        let page = Page::read(&outcome?)?;
        self.0 += page.number;
        steps.count_from(page.next, 0);
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        Some(ExecReply::encoded(format!(":{}\r\n", self.0)))
    }
}

pub(super) fn random(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let start = gateway.cx.random.u16(..SLOT_COUNT);
    let number = gateway.cx.random.u32(..);
    let job =
        ReadAhead::new(Random { start, number, has_turned: false, key: None }, Window::Growing);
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
    key: Option<Shared>,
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
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        let reply = outcome?;
        match Reader::new(&reply).token() {
            Ok(Token::Null) => self.proceed(step.slot.number() + 1, steps),
            Ok(Token::Bulk(_)) => self.key = Some(reply),
            _ => {
                let (page, number) = (Page::read(&reply)?, self.number.to_string());
                match page.slots()?.first() {
                    Some(&slot) => {
                        steps.read(Step { slot, part: WITHIN_SLOT }, ["RANDOMSLOT", &number]);
                    }
                    None => self.proceed(page.next, steps),
                }
            }
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let reply = self.key.take().map(|key| ExecReply::Reply(key.into()));
        Some(reply.unwrap_or_else(|| ExecReply::encoded("_\r\n")))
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
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        steps.database = u8::try_from(step.part).expect("each part is a database");
        let taken = outcome.and_then(|reply| {
            // `FLUSHSLOT` returns how many keys are left in the slot.
            if let Ok(Token::Integer(left)) = Reader::new(&reply).token() {
                self.is_begun = true;
                if left > 0 {
                    steps.write(step, ["FLUSHSLOT"]);
                }
                return Ok(());
            }
            let page = Page::read(&reply)?;
            for slot in page.slots()? {
                steps.write(Step { slot, ..step }, ["FLUSHSLOT"]);
            }
            steps.count_from(page.next, SLOT_COUNT);
            Ok(())
        });
        // Before cluster version 3 there is only database 0. The certainty of another failure shows only at the end.
        self.error = taken.err().filter(|it| !it.is_unknown_call()).or(self.error.take());
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        Some(match self.error.take() {
            None => ExecReply::ok(),
            Some(it) if self.is_begun => {
                ExecReply::Error(Failure::in_part(Extent::SomeFlushed, it))
            }
            Some(it) => ExecReply::Error(it),
        })
    }
}

pub(super) fn count_keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let slot = slot_of(args.integer(2)?).ok_or("ERR Invalid slot")?;
    Ok(ask_slot(gateway, state, slot, &call_of(["COUNTSLOT"])))
}

pub(super) fn get_keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let count = args.integer(3)?;
    let slot = args.integer(2).ok().and_then(slot_of).filter(|_| count >= 0);
    let slot = slot.ok_or("ERR Invalid slot or number of keys")?;
    Ok(ask_slot(gateway, state, slot, &call_of([&b"KEYSSLOT"[..], args.at(3)])))
}

fn slot_of(number: i64) -> Option<Slot> {
    Slot::new(u16::try_from(number).ok()?)
}

/// Sends a read to one slot, wherever that is led, and answers the current command with its reply.
fn ask_slot(gateway: &mut Gateway, state: &mut Connection, slot: Slot, call: &[u8]) -> Verdict {
    let call = Scope::of(state.modes.database).around(call).into();
    let traits = Traits::READS | Traits::KEYLESS | Traits::DIRECT | Traits::UNLOGGED;
    let command = state.called().container();
    gateway.router.execute(&mut gateway.cx, state, command, Work::command(call, vec![slot], traits))
}
