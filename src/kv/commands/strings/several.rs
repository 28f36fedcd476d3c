//! `MSET`, `MSETNX` and `MSETEX`, which set all of their keys or none.

use sunstar_commands::Id;
use sunstar_store::slots::AHEAD;

use super::options::{Condition, Options};
use super::storing::store;
use crate::calls::arguments::magnitude;
use crate::calls::failure::{Failure, fixed, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, number};

/// The latest expiry, because `TTL` and its kin compute with signed numbers.
const EXPIRY_MAX: u64 = i64::MAX.cast_unsigned();

/// The checked arguments of `MSET`, `MSETNX` or `MSETEX`.
pub(crate) struct Assignments<'a> {
    /// Keys and their values.
    pub(crate) pairs: &'a [[&'a [u8]; 2]],
    id: Id,
    options: Options<'a>,
    expiry: Option<u64>,
}

pub(super) fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let all = Assignments::read(space, args)?;
    all.pairs.iter().try_for_each(|[_, value]| space.check_length(value.len()))?;
    let holds = |wanted| all.pairs.iter().all(|[key, _]| space.has(key) == wanted);
    let is_allowed = all.must_exist().is_none_or(holds);
    let first_now = space.now();
    for (at, &[key, value]) in all.pairs.iter().enumerate().filter(|_| is_allowed) {
        if at.is_multiple_of(AHEAD) {
            space.prefetch(all.pairs[at..].iter().map(|&[key, _]| key));
        }
        // A slot that has moved keeps its own time.
        let expiry = all.expiry.map(|it| {
            it.saturating_add_signed(space.at_key(key).now() - first_now).min(EXPIRY_MAX)
        });
        store(space, key, value, expiry, all.options.keep);
    }
    all.write_reply(is_allowed, reply);
    Ok(())
}

impl<'a> Assignments<'a> {
    pub(crate) fn read(space: &Keyspace<'_>, args: Args<'a>) -> Result<Self, Failure> {
        let id = args.id();
        let (pairs, options) = if id == Id::MSETEX {
            let count = number::integer(args[1]).filter(|it| (1..=i32::MAX.into()).contains(it));
            let count = magnitude(count.ok_or(fixed("ERR invalid numkeys value"))?);
            let pairs = args.all[2..].as_chunks().0.get(..count);
            let pairs = pairs.ok_or(fixed("ERR wrong number of key-value pairs"))?;
            (pairs, Options::read(space, args, 2 + 2 * count)?)
        } else {
            let (pairs, []) = args.all[1..].as_chunks() else { return Err(wrong_arity(args[0])) };
            let condition = (id == Id::MSETNX).then_some(Condition::Absent);
            (pairs, Options { condition, ..Options::default() })
        };
        Ok(Self { pairs, id, options, expiry: options.expiry(space, args[0])? })
    }

    /// Whether all keys must exist, or none may; `None` if it does not matter.
    pub(crate) fn must_exist(&self) -> Option<bool> {
        self.options.condition.map(|condition| condition == Condition::Present)
    }

    /// The options with which `SET` gives one key the same lifetime.
    pub(crate) fn lifetime(&self) -> &[&'a [u8]] {
        match &self.options.until {
            Some((_, words)) => words,
            None if self.options.keep => &[b"KEEPTTL"],
            None => &[],
        }
    }

    pub(crate) fn write_reply(&self, are_set: bool, reply: &mut Reply) {
        if self.id == Id::MSET { reply.ok() } else { reply.integer(are_set.into()) }
    }
}
