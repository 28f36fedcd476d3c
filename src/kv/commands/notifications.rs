//! Derives keyspace events from a command's row and the keys that it has changed. Also `PUBLISH`, for scripts.

use sunstar_base::limits::VALUE_MAX;
use sunstar_commands::Event::{
    self, Always, Append, Both, ByOptions, Edit, Named, Rename, Replace, Silent, Store, StoreEach,
    StoreTimed, Transfer,
};
use sunstar_commands::Id;
use sunstar_store::effects::{DEL, Label, NEW, Recorder, Touch};

use crate::calls::failure::fixed_limit;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};

/// `PUBLISH` and `SPUBLISH`. The reply is part of the state, so it cannot count subscribers.
pub(crate) fn publish(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // Only the message can travel in pieces.
    if args[1].len() > VALUE_MAX {
        return Err(fixed_limit("ERR the name of the channel exceeds 1 MiB"));
    }
    // The recorder bounds shorter messages itself. Every replica counts the memory, although only one records.
    if args[2].len() > VALUE_MAX {
        space.working_bytes += args[2].len();
        space.check_working_memory(0)?;
    }
    space.tables_mut().recorder_mut().add_message(args.id() == Id::CALL_SPUBLISH, args[1], args[2]);
    reply.integer(0);
    Ok(())
}

/// Runs a command, and records its events.
#[inline(never)]
pub(super) fn observe(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    run: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
) -> Outcome {
    let mut event = args.command.event.of(&args);
    if matches!(event, Silent) {
        return run(space);
    }
    // Only one replica observes, so this must charge nothing. Streams are always large.
    let length = |space: &Keyspace<'_>| {
        let large = space.entry(args[1]).filter(|it| it.large_len().is_some())?;
        Some(large.collection()?.end_of_entries())
    };
    // A new stream begins with its header.
    let before = matches!(event, Append(..)).then(|| length(space).unwrap_or(1));
    let expiry = matches!(event, StoreTimed(_)).then(|| space.expiry(args[1]));
    space.tables_mut().recorder_mut().replace_touches(Some(Vec::new()));
    let outcome = run(space);
    let mut touches =
        space.tables_mut().recorder_mut().replace_touches(None).expect("such commands do not nest");
    outcome?;
    if let Append(added, trimmed) = event {
        event = if length(space) <= before { Both(added, trimmed) } else { Edit(added) };
    }
    if let StoreTimed(stored) = event {
        event = match space.expiry(args[1]) {
            same if Some(same) == expiry => Store(stored),
            0 => Both(stored, (b'g', "persist")),
            _ => Both(stored, (b'g', "expire")),
        };
    }
    if matches!(event, Always(_)) && touches.is_empty() && space.has(args[1]) {
        let (database, key) = (space.scope.database, args[1].into());
        touches.push(Touch { database, key, is_new: false, is_gone: false });
    }
    // Only these events may change a key twice. Otherwise, several touches are the steps of one change.
    if !(matches!(event, StoreEach(_)) || matches!(event, Transfer(..)) && args[1] == args[2]) {
        touches.dedup_by(|next, first| {
            let is_same = (next.database, &next.key) == (first.database, &first.key);
            first.is_gone = if is_same { next.is_gone } else { first.is_gone };
            is_same
        });
    }
    record(event, space.named_events, &touches, space.tables_mut().recorder_mut());
    Ok(())
}

fn record(event: Event, named: &[Label], touches: &[Touch], recorder: &mut Recorder) {
    let mut add = |label, touch: &Touch| recorder.add_key(label, touch.database, &touch.key);
    for (position, touch) in touches.iter().enumerate() {
        let has_lived = !touch.is_gone || matches!(event, Named);
        if has_lived && (touch.is_new || matches!(event, Replace(_) | Rename(..))) {
            add(NEW, touch);
        }
        match event {
            Rename(from, to) => {
                if let Some(source) = touches.get(1) {
                    add(from, source);
                }
                return add(to, touch);
            }
            Store(_) | StoreEach(_) | Replace(_) | Both(..) if touch.is_gone => {}
            Edit(label) | Always(label) | Store(label) | StoreEach(label) | Replace(label) => {
                add(label, touch);
            }
            Both(first, second) => {
                add(first, touch);
                add(second, touch);
            }
            Named => named.iter().for_each(|&label| add(label, touch)),
            Transfer(first, second) => add(if position == 0 { first } else { second }, touch),
            Silent | Append(..) | StoreTimed(_) | ByOptions(_) => {
                unreachable!("`observe` has resolved {event:?}")
            }
        }
        if touch.is_gone {
            add(DEL, touch);
        }
    }
}
