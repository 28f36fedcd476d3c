//! Derives keyspace events from the command table and the keys that a command changed. Also `PUBLISH`, for scripts.

use sunstar_base::limits::VALUE_MAX;
use sunstar_commands::Id;
use sunstar_commands::KeyspaceEventRule::{
    self, ChosenByArguments, ChosenByHandler, EmitAsNewKey, EmitEvenIfUnchanged, EmitForTwoKeys,
    EmitOrDel, EmitPerArg, EmitPerChangedKey, EmitThenTtlEvent, NoEvent, Rename, StreamAppend,
    TwoEvents,
};
use sunstar_store::effects::{DEL_EVENT, EventRecorder, EventType, KeyChange, NEW_KEY_EVENT};

use crate::calls::failure::static_limit_error;
use crate::calls::keyspace::GroupLogPosition;
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// Handles `PUBLISH` and `SPUBLISH`. Replies 0, which the script's host replaces if the call has brought a count.
pub(crate) fn publish(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    // Only the message can be sent in pieces, so the channel name must fit one frame.
    if args[1].len() > VALUE_MAX {
        return Err(static_limit_error("ERR the name of the channel exceeds 1 MiB"));
    }
    // Charge a large message's memory on every replica, so that all agree, although only one keeps the message. Small
    // messages are bounded by the event buffer's own limit.
    if args[2].len() > VALUE_MAX {
        space.working_memory_bytes += args[2].len();
        space.check_working_memory(0)?;
    }
    space.tables_mut().events_mut().add_message(args.id() == Id::CALL_SPUBLISH, args[1], args[2]);
    let GroupLogPosition { group, log_position } = space.group_position;
    let place = (group, log_position.index, log_position.within_entry);
    let publishers = &mut space.state_mut().script_activity.get_mut().publishers;
    if publishers.last() != Some(&place) {
        publishers.push(place);
    }
    reply.integer(0);
    Ok(())
}

#[inline(never)]
pub(super) fn run_recording_events(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    run: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
) -> Outcome {
    let mut event = args.command.event.resolve(&args);
    if matches!(event, NoEvent) {
        return run(space);
    }
    // Read a stream's length without charging instructions: only one replica records keyspace events, and all must
    // count the same. Small collections can be skipped, because a stream is never stored as one.
    let length = |space: &Keyspace<'_>| {
        let large = space.entry(args[1]).filter(|it| it.large_collection_len().is_some())?;
        Some(large.collection()?.end_of_entries())
    };
    // Note the length, to detect trimming later. It includes the stream's header, so a new stream starts at 1.
    let before = matches!(event, StreamAppend(..)).then(|| length(space).unwrap_or(1));
    let expiry = matches!(event, EmitThenTtlEvent(_)).then(|| space.expiry(args[1]));
    space.tables_mut().events_mut().replace_key_changes(Some(Vec::new()));
    let outcome = run(space);
    let events = space.tables_mut().events_mut();
    let mut touches = events.replace_key_changes(None).expect("such commands do not nest");
    outcome?;
    if let StreamAppend(added, trimmed) = event {
        event = if length(space) <= before {
            TwoEvents(added, trimmed)
        } else {
            EmitPerChangedKey(added)
        };
    }
    if let EmitThenTtlEvent(stored) = event {
        event = match space.expiry(args[1]) {
            same if Some(same) == expiry => EmitOrDel(stored),
            0 => TwoEvents(stored, (b'g', "persist")),
            _ => TwoEvents(stored, (b'g', "expire")),
        };
    }
    if matches!(event, EmitEvenIfUnchanged(_)) && touches.is_empty() && space.contains(args[1]) {
        let (database, key) = (space.scope.database, args[1].into());
        touches.push(KeyChange { database, key, is_new: false, is_removed: false });
    }
    // Merge consecutive writes to a key into one change, except for commands that emit an event for each write.
    if !(matches!(event, EmitPerArg(_))
        || matches!(event, EmitForTwoKeys(..)) && args[1] == args[2])
    {
        touches.dedup_by(|next, first| {
            let is_same = (next.database, &next.key) == (first.database, &first.key);
            first.is_removed = if is_same { next.is_removed } else { first.is_removed };
            is_same
        });
    }
    record_events(event, space.handler_keyspace_events, &touches, space.tables_mut().events_mut());
    Ok(())
}

fn record_events(
    event: KeyspaceEventRule,
    named: &[EventType],
    touches: &[KeyChange],
    recorder: &mut EventRecorder,
) {
    let mut add =
        |label, touch: &KeyChange| recorder.add_key_event(label, touch.database, &touch.key);
    for (position, touch) in touches.iter().enumerate() {
        let has_existed = !touch.is_removed || matches!(event, ChosenByHandler);
        if has_existed && (touch.is_new || matches!(event, EmitAsNewKey(_) | Rename(..))) {
            add(NEW_KEY_EVENT, touch);
        }
        match event {
            Rename(from, to) => {
                if let Some(source) = touches.get(1) {
                    add(from, source);
                }
                return add(to, touch);
            }
            EmitOrDel(_) | EmitPerArg(_) | EmitAsNewKey(_) | TwoEvents(..) if touch.is_removed => {}
            EmitPerChangedKey(label)
            | EmitEvenIfUnchanged(label)
            | EmitOrDel(label)
            | EmitPerArg(label)
            | EmitAsNewKey(label) => add(label, touch),
            TwoEvents(first, second) => {
                add(first, touch);
                add(second, touch);
            }
            ChosenByHandler => named.iter().for_each(|&label| add(label, touch)),
            EmitForTwoKeys(first, second) => add(if position == 0 { first } else { second }, touch),
            NoEvent | StreamAppend(..) | EmitThenTtlEvent(_) | ChosenByArguments(_) => {
                unreachable!("`run_recording_events` has resolved {event:?}")
            }
        }
        if touch.is_removed {
            add(DEL_EVENT, touch);
        }
    }
}
