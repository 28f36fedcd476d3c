//! The calls of an `XREAD` that is polled.
//!
//! Every `$` becomes the ID of its stream's last entry, all at one moment: otherwise a reply could have one half of a
//! transaction, and never the other. Two rounds of reads that agree show such a moment. If they differ, a transaction reads.

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Slot, decimal};
use sunstar_commands::Command;
use sunstar_wire::resp::elements_of;

use super::crossing::Told;
use crate::connection::{Asked, Next, Poller};
use crate::plan::Work;
use crate::protocol::{Args, UNREADABLE, keys};

/// Precedes every entry.
const START: &[u8] = b"0-0";

type Words<'a> = Vec<&'a [u8]>;

/// The arguments of `XREAD`.
#[derive(Clone, Copy)]
pub(super) struct Streams<'a> {
    args: Args<'a>,
    count: usize,
}

impl<'a> Streams<'a> {
    pub(super) fn of(command: &Command, args: Args<'a>) -> Self {
        Self { args, count: keys::of(command, args).count() }
    }

    /// `None` without `BLOCK`. If it is malformed, the first call says so.
    pub(super) fn timeout(self) -> Option<Micros> {
        let options: Words<'_> = self.options().collect();
        let [_, given] =
            options.as_chunks().0.iter().rfind(|[it, _]| it.eq_ignore_ascii_case(b"BLOCK"))?;
        let millis = decimal::read(given).and_then(|it| u64::try_from(it).ok());
        Some(Micros(millis.map_or(1, |it| it.saturating_mul(1_000))))
    }

    /// The next step towards the meaning of `$`, given the outcome of the last one; `None` once that is known.
    pub(super) fn resolve(
        self,
        poller: &mut Poller,
        (asked, replies): (Asked, &[Told]),
        database: u8,
    ) -> Option<Next> {
        if poller.is_resolved {
            return None;
        }
        let last_entry = |(key, _)| {
            let words: [&[u8]; 6] = [b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"];
            (Slot::of_key(key), Scope::of(database).around(&call_of(words)))
        };
        let calls: Vec<_> = self.given().filter(|(_, id)| id == b"$").map(last_entry).collect();
        let ids = match ids_in(asked, replies) {
            Ok(ids) => ids,
            Err(error) => return Some(Next::Fail(error)),
        };
        let is_same = ids == poller.last_ids;
        poller.last_ids = ids;
        let next;
        (poller.asked, next) = match asked {
            Asked::Nothing if !calls.is_empty() => (Asked::LastIds, Next::Read(calls)),
            Asked::LastIds if calls.len() > 1 => (Asked::LastIdsAgain, Next::Read(calls)),
            Asked::LastIdsAgain if !is_same => (Asked::LastIdsAtOnce, transaction_of(calls)),
            _ => {
                poller.is_resolved = true;
                return None;
            }
        };
        Some(next)
    }

    /// For each stream, its key and a command that shows whether it has something to read.
    pub(super) fn looks<'p>(self, poller: &'p Poller) -> impl Iterator<Item = (&'p [u8], Words<'p>)>
    where
        'a: 'p,
    {
        self.resolved(poller).into_iter().map(move |(key, id)| {
            let mut words: Words<'p> = vec![b"XREAD"];
            words.extend(self.options().map(|it| -> &'p [u8] { it }));
            words.extend([b"COUNT", &b"1"[..], b"STREAMS", key, id]);
            (key, words)
        })
    }

    /// The keys that are read, and the arguments that read them.
    pub(super) fn whole<'p>(self, poller: &'p Poller) -> (Words<'p>, Words<'p>)
    where
        'a: 'p,
    {
        // `XREAD` takes one stream at least.
        let has_any = poller.ignored.contains(&false);
        let is_read = |at: usize| !(has_any && poller.ignored[at]);
        let streams = self.resolved(poller).into_iter().enumerate().filter(|(at, _)| is_read(*at));
        let (keys, ids): (Words<'p>, Words<'p>) = streams.map(|(_, it)| it).unzip();
        let options: Words<'p> = self.options().collect();
        let words = [&options[..], &[b"STREAMS"], &keys, &ids].concat();
        (keys, words)
    }

    fn options(self) -> impl Iterator<Item = &'a [u8]> {
        self.args.from(1).take(self.args.len() - 2 - 2 * self.count)
    }

    /// Each key with its ID.
    fn given(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let ids = self.args.len() - self.count;
        self.args.from(ids - self.count).zip(self.args.from(ids))
    }

    /// The same without `$`.
    fn resolved<'p>(self, poller: &'p Poller) -> Vec<(&'p [u8], &'p [u8])>
    where
        'a: 'p,
    {
        let mut last_ids = poller.last_ids.iter().map(Vec::as_slice);
        let resolve = |(key, id): (&'a [u8], &'a [u8])| -> (&'p [u8], &'p [u8]) {
            (key, if id == b"$" { last_ids.next().expect("there is one for each") } else { id })
        };
        self.given().map(resolve).collect()
    }
}

pub(super) fn is_wrong_type(error: &str) -> bool {
    error.starts_with("WRONGTYPE")
}

fn transaction_of(reads: Vec<(Slot, Vec<u8>)>) -> Next {
    let (mut calls, mut work) = (Vec::new(), Work { is_transaction: true, ..Work::default() });
    for (slot, call) in reads {
        push_argument(&mut calls, &call);
        work.slots.push(slot);
        work.key_counts.push(1);
    }
    Next::Run(Box::new(Work { calls: calls.into(), ..work }))
}

fn ids_in(asked: Asked, replies: &[Told]) -> Result<Vec<Vec<u8>>, String> {
    match (asked, replies) {
        (Asked::LastIdsAtOnce, [whole]) => {
            let whole = whole.as_ref().map_err(String::clone)?;
            elements_of(whole).ok_or_else(|| error_in(whole))?.into_iter().map(id_in).collect()
        }
        _ => replies
            .iter()
            .map(|it| it.as_ref().map_or_else(|it| id_after(it), |it| id_in(it)))
            .collect(),
    }
}

/// The ID in a reply of at most one entry.
fn id_in(reply: &[u8]) -> Result<Vec<u8>, String> {
    if !reply.starts_with(b"*") {
        return id_after(&error_in(reply));
    }
    let id = reply.split(|&byte| byte == b'\n').nth(3);
    Ok(id.map_or(START, <[u8]>::trim_ascii_end).to_vec())
}

/// A wrong type is left to `XREAD` itself, which may have another error to tell first.
fn id_after(error: &str) -> Result<Vec<u8>, String> {
    if is_wrong_type(error) { Ok(START.to_vec()) } else { Err(error.to_owned()) }
}

fn error_in(reply: &[u8]) -> String {
    let words = reply.strip_prefix(b"-").map(|it| String::from_utf8_lossy(it.trim_ascii_end()));
    words.map_or_else(|| UNREADABLE.to_owned(), String::from)
}
