//! Commands on the TTLs of hash fields. Like key expiries, these are stored in log time.

mod options;

use sunstar_base::ReplayRules;
use sunstar_meter as meter;
use sunstar_store::collection::Kind::Hash;
use sunstar_store::collection::{Collection, HashField};
use sunstar_store::effects::EventType;

use self::options::{ExpireArgs, FieldOptions, TtlChange};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::keys::expiry::report_expiry;

pub(super) use self::options::parse_fields;

const HDEL_EVENT: EventType = (b'h', "hdel");
const HEXPIRE_EVENT: EventType = (b'h', "hexpire");
const HPERSIST_EVENT: EventType = (b'h', "hpersist");
const HSET_EVENT: EventType = (b'h', "hset");

/// The per-field reply codes of the hash TTL commands.
const REPLY_NO_FIELD: i64 = -2;
const REPLY_NO_TTL: i64 = -1;
const REPLY_TTL_UNCHANGED: i64 = 0;
const REPLY_TTL_CHANGED: i64 = 1;
const REPLY_FIELD_DELETED: i64 = 2;

/// Handles `HEXPIRE`, `HPEXPIRE`, `HEXPIREAT` and `HPEXPIREAT`.
pub(super) fn expire(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.collection_or_empty(args[1], Hash)?;
    let ExpireArgs { deadline, conditions, fields } = ExpireArgs::parse(space, args)?;
    let (ttl_change, rules) = (TtlChange::from_deadline(deadline, space), space.rules());
    reply.array(fields.len());
    edit_ttls(space, args[1], ttl_change, |hash| {
        for name in fields {
            reply.integer(match hash.field(name) {
                None => REPLY_NO_FIELD,
                Some(it) if !conditions.allows(it.deadline.cast_signed(), deadline) => {
                    REPLY_TTL_UNCHANGED
                }
                Some(_) => set_field_ttl(hash, name, ttl_change, rules),
            });
        }
        reply.check_size()
    })
}

pub(super) fn hpersist(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let rules = space.rules();
    edit_ttls(space, args[1], TtlChange::Persist, |hash| {
        let fields = parse_fields(args.all)?;
        reply.array(fields.len());
        for name in fields {
            reply.integer(set_field_ttl(hash, name, TtlChange::Persist, rules));
        }
        reply.check_size()
    })
}

/// Handles `HTTL`, `HPTTL`, `HEXPIRETIME` and `HPEXPIRETIME`. As in Redis, seconds are rounded up, unlike for keys.
pub(super) fn httl(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let hash = space.look_up_elements(args[1], Hash, &args[4..])?;
    let fields = parse_fields(args.all)?;
    reply.array(fields.len());
    for name in fields {
        reply.integer(match hash.field(name) {
            None => REPLY_NO_FIELD,
            Some(HashField { deadline: 0, .. }) => REPLY_NO_TTL,
            Some(HashField { deadline, .. }) => report_expiry(space, args.id(), deadline),
        });
    }
    reply.check_size()
}

pub(super) fn hgetex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.collection_or_empty(args[1], Hash)?;
    let FieldOptions { ttl_change, field_args, .. } = FieldOptions::parse(space, args)?;
    let (ttl_change, rules) = (ttl_change.unwrap_or(TtlChange::Keep), space.rules());
    reply.array(field_args.len());
    // It is safe to change TTLs before the reply is complete: if it grows too large, the whole command is rolled back.
    edit_ttls(space, args[1], ttl_change, |hash| {
        field_args.iter().try_for_each(|name| {
            reply.maybe_bulk(hash.get(name));
            set_field_ttl(hash, name, ttl_change, rules);
            reply.check_size()
        })
    })
}

pub(super) fn hsetex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let FieldOptions { ttl_change, field_args, must_key_exist, must_fields_exist } =
        FieldOptions::parse(space, args)?;
    let (hash, pairs) = (space.collection_or_empty(args[1], Hash)?, field_args.as_chunks().0);
    let is_allowed = must_key_exist.is_none_or(|exists| exists != hash.is_empty())
        && must_fields_exist
            .is_none_or(|exist| pairs.iter().all(|[it, _]| hash.contains(it) == exist));
    reply.integer(is_allowed.into());
    if !is_allowed {
        return Ok(());
    }
    space.modify_collection(args[1], Hash, |hash| {
        for [name, value] in pairs {
            match ttl_change {
                Some(TtlChange::Keep) => hash.put_keep_ttl(name, value),
                Some(TtlChange::ExpireAt(deadline)) => {
                    hash.put_with_deadline(name, value, deadline)
                }
                _ => hash.put(name, value),
            };
        }
    })?;
    space.handler_keyspace_events = match ttl_change {
        Some(TtlChange::ExpireAt(_)) => &[HSET_EVENT, HEXPIRE_EVENT],
        // The fields are removed in a second edit, so that `WATCH` and keyspace events see the key created and deleted.
        Some(TtlChange::Expired) => {
            space.modify_collection(args[1], Hash, |hash| {
                for [field, _] in pairs {
                    _ = hash.remove(field);
                }
            })?;
            &[HSET_EVENT, HDEL_EVENT]
        }
        _ => &[HSET_EVENT],
    };
    Ok(())
}

/// Runs `edit` on a hash, and selects the keyspace events for `ttl_change`.
fn edit_ttls(
    space: &mut Keyspace<'_>,
    key: &[u8],
    ttl_change: TtlChange,
    edit: impl FnOnce(&mut Collection<'_>) -> Outcome,
) -> Outcome {
    space.handler_keyspace_events = match ttl_change {
        TtlChange::Keep => &[],
        TtlChange::Persist => &[HPERSIST_EVENT],
        TtlChange::ExpireAt(_) => &[HEXPIRE_EVENT],
        TtlChange::Expired => &[HDEL_EVENT],
    };
    space.tables_mut().set_edits_only_ttls(!matches!(ttl_change, TtlChange::Expired));
    let outcome = space.modify_collection(key, Hash, edit);
    space.tables_mut().set_edits_only_ttls(false);
    outcome?
}

/// Applies a TTL change to one field, and returns the field's reply code.
fn set_field_ttl(
    hash: &mut Collection<'_>,
    name: &[u8],
    lifetime: TtlChange,
    rules: ReplayRules,
) -> i64 {
    let Some(field) = hash.field(name) else { return REPLY_NO_FIELD };
    // Setting a TTL copies the field's value, so skip an unchanged TTL if the hash is already marked as changed.
    // Otherwise the write is still needed to trigger `WATCH` and keyspace events.
    let skips_repeats = hash.is_changed() && rules.bounds_repeated_arguments();
    match lifetime {
        TtlChange::Keep => return REPLY_TTL_UNCHANGED,
        TtlChange::Persist if field.deadline == 0 => return REPLY_NO_TTL,
        TtlChange::Persist => hash.set_deadline(name, 0),
        TtlChange::ExpireAt(deadline) if skips_repeats && deadline == field.deadline => {}
        // The instruction limit is exceeded, so skip the update: the call will be rolled back. Failing here instead
        // would give a different error than older releases.
        TtlChange::ExpireAt(_) if meter::is_over_limit() => {}
        TtlChange::ExpireAt(deadline) => hash.set_deadline(name, deadline),
        TtlChange::Expired => {
            hash.remove(name);
            return REPLY_FIELD_DELETED;
        }
    }
    REPLY_TTL_CHANGED
}
