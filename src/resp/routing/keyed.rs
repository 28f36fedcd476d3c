//! Commands on keys: to the group that owns them, in the burst that they may join.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::eviction::UNTOUCHED;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags, Id};

use super::state::Router;
use crate::blocking::block;
use crate::connection::Connection;
use crate::context::{Context, rope_of, write_head};
use crate::plan::{Reach, Way};
use crate::protocol::{Args, Rope, Unfit, Verdict, keys};

impl Router {
    /// Puts a command on keys in flight, or says who has them.
    pub(crate) fn keyed(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let way = if command.reads() { Way::Read } else { Way::Write };
        let (key, slot) = match keys::slot_of(keys::of(command, args)) {
            Ok(Some(_)) if has_patterns(command, args) && self.follows_keys(cx, state.mode()) => {
                return self.spread_command(cx, state, command, args);
            }
            Ok(Some(found)) => found,
            Err(Unfit::CrossSlot) if state.mode().forwards() => {
                return self.spread_command(cx, state, command, args);
            }
            _ if !state.takes(way) => return Verdict::Wait,
            // Its count of keys is wrong. Any group can say how.
            Ok(None) => {
                return begin_keyed(cx, state, command, way.into(), args.at(0), args);
            }
            Err(unfit) => return cx.reject(state, command, &unfit.text()),
        };
        if let Some(moved) = cx.moved(state, slot, way) {
            return cx.reject(state, command, &moved);
        }
        if command.has(Flags::BLOCKING) && may_wait(command, args) {
            return block(cx, state, command, slot, &call_for(state, command, args));
        }
        if state.modes.no_touch && way == Way::Read && cx.version.has_settings() {
            return read_untouched(cx, state, command, slot, args);
        }
        if state.burst.is_merged() && (way == Way::Write || may_log(cx, state, command)) {
            return self.spread_command(cx, state, command, args);
        }
        if cx.defers(state, way.on(slot), || args.size()) {
            return defer_keyed(cx, state, command, way, (key, slot), args);
        }
        // A long command is alone already, and no fallback could repeat it.
        let reach =
            if args.is_long() { Some(way.on(slot)) } else { admit(cx, state, command, way, slot) };
        let Some(reach) = reach else { return Verdict::Wait };
        begin_keyed(cx, state, command, reach, key, args)
    }
}

/// Whether it is a `SORT` that may read keys which it does not name.
#[inline]
pub(crate) fn has_patterns(command: &Command, args: Args<'_>) -> bool {
    matches!(command.id, Id::SORT | Id::SORT_RO) && args.from(2).any(|word| word.contains(&b'*'))
}

/// A command as a call in the connection's database.
pub(super) fn call_for(state: &Connection, command: &Command, args: Args<'_>) -> Rope {
    let mut head = Vec::new();
    write_head(Scope::of(state.modes.database), command, &mut head);
    rope_of(head, args.within(1))
}

/// Puts a read in flight that does not count as a use of its keys.
#[cold]
fn read_untouched(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    slot: Slot,
    args: Args<'_>,
) -> Verdict {
    let mut head = Vec::new();
    write_head(state.mode().scope_of(command, state.modes.database), command, &mut head);
    // A staged call runs in an entry, which knows no such prefix.
    let is_staged = cx.is_staged(call_of([UNTOUCHED]).len() + head.len() + args.within(1).size());
    cx.calls.buffer = [call_of((!is_staged).then_some(UNTOUCHED)), head].concat();
    cx.begin_with(state, command, (Way::Read, slot), args.within(1))
}

/// Puts a command in flight whose keys share the slot of `key`.
fn begin_keyed(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    reach: Reach,
    key: &[u8],
    args: Args<'_>,
) -> Verdict {
    let is_staged = cx.is_staged(args.size());
    if is_staged && !state.takes(Way::Node) {
        return Verdict::Wait;
    }
    let scope = state.mode().scope_of(command, state.modes.database);
    match cx.submit_keyed(command, (reach, scope), key, args) {
        Ok((ticket, shape)) => {
            cx.put_in_flight(ticket, state.begin_call(command, (reach, shape), cx.now));
            if is_staged {
                state.keep_alone();
            }
            Verdict::Begun
        }
        Err(error) => cx.reject(state, command, &error),
    }
}

/// The same of one that the burst defers.
#[inline(never)]
fn defer_keyed(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    way: Way,
    (key, slot): (&[u8], Slot),
    args: Args<'_>,
) -> Verdict {
    write_head(state.mode().scope_of(command, state.modes.database), command, &mut cx.calls.buffer);
    // `SORT` may also use keys that it does not name.
    let has_one_key =
        keys::of(command, args).nth(1).is_none() && !matches!(command.id, Id::SORT | Id::SORT_RO);

    let stays_out = way == Way::Read && !may_log(cx, state, command);
    let verdict =
        cx.defer(state, command, way.on(slot), (slot, has_one_key.then_some(key)), args.within(1));
    state.burst.deferred.iter_mut().filter(|_| stays_out).for_each(|it| it.keep_out_of_log());
    verdict
}

/// Puts a subcommand (`OBJECT ENCODING`) in flight, whose key is the argument behind both names.
pub(crate) fn call_subcommand(cx: &mut Context, state: &mut Connection, args: Args<'_>) -> Verdict {
    let way = if state.called().reads() { Way::Read } else { Way::Write };
    if !state.takes(way.on(Slot::of_key(args.at(2)))) {
        return Verdict::Wait;
    }
    let command = state.called().container();
    let (key, slot) = match keys::slot_of(std::iter::once(args.at(2))) {
        Ok(found) => found.expect("there is one"),
        Err(unfit) => return cx.reject(state, command, &unfit.text()),
    };
    match cx.moved(state, slot, way) {
        Some(moved) => cx.reject(state, command, &moved),
        None => begin_keyed(cx, state, command, way.on(slot), key, args),
    }
}

/// Whether a blocking command may wait. Without `BLOCK`, `XREAD` is a plain read and `XREADGROUP` a plain write.
pub(super) fn may_wait(command: &Command, args: Args<'_>) -> bool {
    !matches!(command.id, Id::Stream(_)) || (1..args.len()).any(|at| args.is(at, "BLOCK"))
}

/// Chooses how a command on `slot` joins the burst; `None` if it has to wait for the next one.
fn admit(
    cx: &Context,
    state: &mut Connection,
    command: &Command,
    way: Way,
    slot: Slot,
) -> Option<Reach> {
    let plain = state.takes(way.on(slot)).then_some(way.on(slot));
    if way == Way::Write {
        state.burst.logged_reads.write_followed |= state.burst.has_read(slot);
        return plain;
    }
    // `READONLY` also reads slots that are led elsewhere, where no write of this connection can follow.
    let expects_writes = state.burst.logged_reads.expects_writes && !state.modes.read_only;
    let logged = Way::LoggedRead.on(slot);
    if (plain.is_none() || expects_writes) && may_log(cx, state, command) && state.takes(logged) {
        return Some(logged);
    }
    plain
}

fn may_log(cx: &Context, state: &Connection, command: &Command) -> bool {
    // `LCS` takes quadratic time. `BITPOS` has other edge cases in entries of the first cluster version.
    !matches!(command.id, Id::LCS | Id::BITPOS)
        && !state.burst.logged_reads.has_large_replies
        // The client's own earlier write would invalidate what it has just read.
        && state.tracking.is_none()
        // Whoever pauses writes expects clients to add nothing to the log.
        && cx.postponed.pause.is_none()
}
