//! `MSET`, `MSETNX` and `MSETEX`, which set all of their keys or none.

use sunstar_commands::Id;
use sunstar_store::slots::PREFETCH_BATCH;

use super::options::{Options, SetCondition};
use super::store::store_string;
use crate::calls::arguments::abs_usize;
use crate::calls::failure::{static_error, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply, number};

/// The maximum expiry, because `TTL` and related commands compute with signed numbers.
const EXPIRY_MS_MAX: u64 = i64::MAX.cast_unsigned();

/// The checked arguments of `MSET`, `MSETNX` or `MSETEX`.
pub(crate) struct MsetArgs<'a> {
    /// The key-value pairs to set.
    pub(crate) pairs: &'a [[&'a [u8]; 2]],
    command_id: Id,
    options: Options<'a>,
    expiry: Option<u64>,
}

pub(super) fn mset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let all = MsetArgs::parse(space, args)?;
    all.pairs.iter().try_for_each(|[_, value]| space.check_value_length(value.len()))?;
    let holds = |wanted| all.pairs.iter().all(|[key, _]| space.contains(key) == wanted);
    let is_allowed = all.must_exist().is_none_or(holds);
    let first_now = space.now();
    for (at, &[key, value]) in all.pairs.iter().enumerate().filter(|_| is_allowed) {
        if at.is_multiple_of(PREFETCH_BATCH) {
            space.prefetch(all.pairs[at..].iter().map(|&[key, _]| key));
        }
        // Convert the expiry to the clock of each key's slot, because a slot that has migrated has its own clock offset.
        let expiry = all.expiry.map(|it| {
            it.saturating_add_signed(space.select_slot_of(key).now() - first_now).min(EXPIRY_MS_MAX)
        });
        store_string(space, key, value, expiry, all.options.keep_ttl);
    }
    all.write_reply(is_allowed, reply);
    Ok(())
}

impl<'a> MsetArgs<'a> {
    pub(crate) fn parse(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let command_id = args.id();
        let (pairs, options) = if command_id == Id::MSETEX {
            let count = number::to_i64(args[1]).filter(|it| (1..=i32::MAX.into()).contains(it));
            let count = abs_usize(count.ok_or(static_error("ERR invalid numkeys value"))?);
            let pairs = args.all[2..].as_chunks().0.get(..count);
            let pairs = pairs.ok_or(static_error("ERR wrong number of key-value pairs"))?;
            (pairs, Options::parse(space, args, 2 + 2 * count)?)
        } else {
            let (pairs, []) = args.all[1..].as_chunks() else { return Err(wrong_arity(args[0])) };
            let condition = (command_id == Id::MSETNX).then_some(SetCondition::Absent);
            (pairs, Options { condition, ..Options::default() })
        };
        Ok(Self { pairs, command_id, options, expiry: options.expiry(space, args[0])? })
    }

    /// Returns whether all keys must exist, or none may; `None` if it does not matter.
    pub(crate) fn must_exist(&self) -> Option<bool> {
        self.options.condition.map(|condition| condition == SetCondition::Present)
    }

    /// Returns the `SET` options that give a single key this command's TTL.
    pub(crate) fn ttl_options(&self) -> &[&'a [u8]] {
        match &self.options.expiry {
            Some((_, words)) => words,
            None if self.options.keep_ttl => &[b"KEEPTTL"],
            None => &[],
        }
    }

    pub(crate) fn write_reply(&self, are_set: bool, reply: &mut Reply) {
        if self.command_id == Id::MSET { reply.ok() } else { reply.integer(are_set.into()) }
    }
}
