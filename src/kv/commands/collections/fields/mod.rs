//! The lifetimes of a hash's fields. Like those of keys they are kept in log time.

mod options;

use sunstar_base::Rules;
use sunstar_commands::Id;
use sunstar_meter as meter;
use sunstar_store::collection::Kind::Hash;
use sunstar_store::collection::{Collection, Field};
use sunstar_store::effects::Label;

use self::options::{Expire, Lifetime, Options};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};

pub(super) use self::options::fields_of;

const HDEL: Label = (b'h', "hdel");
const HEXPIRE: Label = (b'h', "hexpire");
const HPERSIST: Label = (b'h', "hpersist");
const HSET: Label = (b'h', "hset");

/// The replies for one field.
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

/// `HEXPIRE`, `HPEXPIRE`, `HEXPIREAT` and `HPEXPIREAT`.
pub(super) fn expire(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.collection(args[1], Hash)?;
    let Expire { moment, conditions, fields } = Expire::read(space, args)?;
    let (lifetime, rules) = (Lifetime::until(moment, space), space.rules());
    reply.array(fields.len());
    change(space, args[1], lifetime, |hash| {
        for name in fields {
            reply.integer(match hash.field(name) {
                None => NO_FIELD,
                Some(it) if !conditions.allow(it.deadline.cast_signed(), moment) => UNCHANGED,
                Some(_) => give(hash, name, lifetime, rules),
            });
        }
        reply.check()
    })
}

/// `HPERSIST`.
pub(super) fn persist(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let rules = space.rules();
    change(space, args[1], Lifetime::Endless, |hash| {
        let fields = fields_of(args.all)?;
        reply.array(fields.len());
        for name in fields {
            reply.integer(give(hash, name, Lifetime::Endless, rules));
        }
        reply.check()
    })
}

/// `HTTL`, `HPTTL`, `HEXPIRETIME` and `HPEXPIRETIME`. Redis rounds seconds up here, unlike those of keys.
pub(super) fn remaining(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[4..])?;
    let fields = fields_of(args.all)?;
    let is_relative = matches!(args.id(), Id::HTTL | Id::HPTTL);
    let unit = if matches!(args.id(), Id::HPTTL | Id::HPEXPIRETIME) { 1 } else { 1_000 };
    reply.array(fields.len());
    for name in fields {
        reply.integer(match hash.field(name) {
            None => NO_FIELD,
            Some(Field { deadline: 0, .. }) => NO_DEADLINE,
            Some(Field { deadline, .. }) => {
                let since = if is_relative { space.now() } else { -space.date_ahead() };
                let millis = deadline.cast_signed().saturating_sub(since).saturating_add(unit - 1);
                if is_relative {
                    space.note_countdown(millis % unit);
                }
                millis / unit
            }
        });
    }
    reply.check()
}

/// `HGETEX`.
pub(super) fn get(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.collection(args[1], Hash)?;
    let Options { lifetime, items, .. } = Options::read(space, args)?;
    let (lifetime, rules) = (lifetime.unwrap_or(Lifetime::Kept), space.rules());
    reply.array(items.len());
    // A reply that grows too long is a limit, so the call is undone.
    change(space, args[1], lifetime, |hash| {
        items.iter().try_for_each(|name| {
            reply.maybe_bulk(hash.get(name));
            give(hash, name, lifetime, rules);
            reply.check()
        })
    })
}

/// `HSETEX`.
pub(super) fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let Options { lifetime, items, key_exists, fields_exist } = Options::read(space, args)?;
    let (hash, pairs) = (space.collection(args[1], Hash)?, items.as_chunks().0);
    let is_allowed = key_exists.is_none_or(|exists| exists != hash.is_empty())
        && fields_exist.is_none_or(|exist| pairs.iter().all(|[it, _]| hash.contains(it) == exist));
    reply.integer(is_allowed.into());
    if !is_allowed {
        return Ok(());
    }
    space.edit(args[1], Hash, |hash| {
        for [name, value] in pairs {
            match lifetime {
                Some(Lifetime::Kept) => hash.put_keeping(name, value),
                Some(Lifetime::Until(deadline)) => hash.put_until(name, value, deadline),
                _ => hash.put(name, value),
            };
        }
    })?;
    space.named_events = match lifetime {
        Some(Lifetime::Until(_)) => &[HSET, HEXPIRE],
        // The fields go in a second edit, so that watchers and listeners learn of a key that has come and gone.
        Some(Lifetime::Over) => {
            space
                .edit(args[1], Hash, |hash| pairs.iter().for_each(|[it, _]| _ = hash.remove(it)))?;
            &[HSET, HDEL]
        }
        _ => &[HSET],
    };
    Ok(())
}

/// Edits a hash by giving fields this lifetime.
fn change(
    space: &mut Keyspace<'_>,
    key: &[u8],
    lifetime: Lifetime,
    edit: impl FnOnce(&mut Collection<'_>) -> Outcome,
) -> Outcome {
    space.named_events = match lifetime {
        Lifetime::Kept => &[],
        Lifetime::Endless => &[HPERSIST],
        Lifetime::Until(_) => &[HEXPIRE],
        Lifetime::Over => &[HDEL],
    };
    space.edit(key, Hash, edit)?
}

/// Gives a field a lifetime, and returns the reply for it.
fn give(hash: &mut Collection<'_>, name: &[u8], lifetime: Lifetime, rules: Rules) -> i64 {
    let Some(field) = hash.field(name) else { return NO_FIELD };
    // Setting a deadline copies the value. A deadline that is there is set only so that watchers and listeners see a write.
    let skips_repeats = hash.is_changed() && rules.bounds_repeated_arguments();
    match lifetime {
        Lifetime::Kept => return UNCHANGED,
        Lifetime::Endless if field.deadline == 0 => return NO_DEADLINE,
        Lifetime::Endless => hash.set_deadline(name, 0),
        Lifetime::Until(deadline) if skips_repeats && deadline == field.deadline => {}
        // The call is going to be undone. Failing here instead would change which limit released entries report.
        Lifetime::Until(_) if meter::is_exhausted() => {}
        Lifetime::Until(deadline) => hash.set_deadline(name, deadline),
        Lifetime::Over => {
            hash.remove(name);
            return REMOVED;
        }
    }
    CHANGED
}
