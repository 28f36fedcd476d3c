//! Commands on keys. Nearly all are one plain call, which is written straight from the client's bytes into its frame.

use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::eviction::UNTOUCHED;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags};

use super::state::Router;
use super::waiting::BlockingCommand;
use crate::connection::{Connection, ReplyShape};
use crate::context::{Context, build_call, write_call_prefix};
use crate::plan::{BlockingLocation, CallKind, CommandSummary, OwnedCommand, Plan, Route, Traits};
use crate::protocol::{Args, KeyError, Verdict, keys};

/// The bytes that the prefix for `CLIENT NO-TOUCH` adds to a read's call.
const NO_TOUCH_BYTES: usize = size_of::<u32>() + UNTOUCHED.len();

/// The key that a command is routed by, and the key's slot.
#[derive(Clone, Copy)]
struct RoutingKey<'a> {
    key: &'a [u8],
    slot: Slot,
}

impl Router {
    /// Plans a command on keys, and begins it unless it must wait or is redirected. It may be a subcommand.
    pub(crate) fn run_key_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        called: &'static Command,
        args: Args<'_>,
    ) -> Verdict {
        let mut traits = Traits::from_command(called, args);
        let (key, slot) = match keys::slot_of_command(called, args) {
            Ok(Some(found)) => found,
            // The command's count of keys is invalid. Any group can answer with the right error.
            Ok(None) => {
                traits &= Traits::READS;
                traits |= Traits::KEYLESS | Traits::DIRECT | Traits::UNLOGGED;
                (args.at(0), Slot::of_key(args.at(0)))
            }
            Err(KeyError::CrossSlot) => {
                return self.run_copied_command(cx, state, called, args, None);
            }
            Err(error) => return cx.reject(state, called, &error.text()),
        };
        let (mut size, mut is_untouched) = (args.size(), false);
        if called.is_read() {
            is_untouched = state.modes.no_touch && cx.rules.has_untouched_reads();
            size += usize::from(is_untouched) * NO_TOUCH_BYTES;
            traits |= Traits::DIRECT.only_if(is_untouched)
                | Traits::UNLOGGED.only_if(is_untouched || !may_log_read(cx, state, args));
        }
        let plan =
            match self.admit(cx, state, called, CommandSummary { slots: &[slot], traits, size }) {
                Ok(plan) => plan,
                Err(status) => return status,
            };
        let scope = state.mode().scope_of(called, state.modes.database);
        match plan.route {
            Route::OneGroup(CallKind::Plain) if is_untouched => {
                send_no_touch_read(cx, state, called, args, plan, slot, scope)
            }
            Route::OneGroup(CallKind::Plain) => {
                send_key_command(cx, state, called, args, plan, scope, RoutingKey { key, slot })
            }
            Route::LockedBatch => {
                write_call_prefix(scope, called, &mut cx.calls.buffer);
                add_to_locked_batch(cx, state, called, args, plan, traits, RoutingKey { key, slot })
            }
            _ => self.run_copied_command(cx, state, called, args, Some(plan)),
        }
    }

    /// Begins a subcommand such as `OBJECT ENCODING`, whose key follows both names. Statistics count it for its container.
    pub(crate) fn run_keyed_subcommand(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
    ) -> Verdict {
        let (subcommand, command) = (state.command(), state.command().container());
        let (key, slot) = match keys::slot_of(std::iter::once(args.at(2))) {
            Ok(found) => found.expect("there is one"),
            Err(error) => return cx.reject(state, command, &error.text()),
        };
        let traits = Traits::from_command(subcommand, args) | Traits::DIRECT | Traits::UNLOGGED;
        let scope = Scope::of(state.modes.database);
        let summary = CommandSummary { slots: &[slot], traits, size: args.size() };
        let routing_key = RoutingKey { key, slot };
        match self.admit(cx, state, command, summary) {
            Ok(plan) => send_key_command(cx, state, command, args, plan, scope, routing_key),
            Err(status) => status,
        }
    }

    /// Starts a command that must be copied into its own buffer. `admitted`: its plan, if it was planned already.
    #[inline(never)]
    fn run_copied_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
        admitted: Option<Plan>,
    ) -> Verdict {
        let slots: Vec<_> = keys::command_keys(command, args).map(Slot::of_key).collect();
        let traits = Traits::from_command(command, args)
            | Traits::from_slots(command, args, &slots)
            | Traits::RESUMED.only_if(state.prefetch.is_some());
        let mut head = Vec::new();
        write_call_prefix(Scope::of(state.modes.database), command, &mut head);
        let work = OwnedCommand::from_call(build_call(head, args.skip(1)), slots, traits);
        match admitted.map_or_else(|| self.admit(cx, state, command, work.summary()), Ok) {
            Ok(Plan { route: Route::Blocking(BlockingLocation::Gateway), .. }) => {
                self.advance_wait(cx, state, &BlockingCommand::parse(state, command, args))
            }
            Ok(plan) => self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work),
            Err(status) => status,
        }
    }
}

/// Puts a command in flight as a plain call, or as the native operation that does the same.
#[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
#[inline(always)]
fn send_key_command(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    plan: Plan,
    scope: Scope,
    RoutingKey { key, slot }: RoutingKey<'_>,
) -> Verdict {
    match cx.submit_keyed(command, plan.access, scope, key, slot, args) {
        Ok((ticket, shape)) => cx.mark_call_in_flight(state, command, plan, shape, Ok(ticket)),
        Err(error) => cx.reject(state, command, &error),
    }
}

/// Sends a read for a `CLIENT NO-TOUCH` client, which does not count as an access to its keys.
#[cold]
fn send_no_touch_read(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    plan: Plan,
    slot: Slot,
    scope: Scope,
) -> Verdict {
    let mut head = Vec::new();
    write_call_prefix(scope, command, &mut head);
    // A request that must run alone is sent in chunks through the Raft log, which does not support `NO-TOUCH`.
    cx.calls.buffer = [call_of((!plan.is_exclusive).then_some(UNTOUCHED)), head].concat();
    let ticket = cx.submit_buffered_call(slot, args.skip(1), plan.access.mode);
    cx.mark_call_in_flight(state, command, plan, ReplyShape::Raw, ticket)
}

/// Queues a command in its connection's key-locking pipeline. Its encoded prefix must be in `calls.buffer`.
#[inline(never)]
fn add_to_locked_batch(
    cx: &Context,
    state: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    plan: Plan,
    traits: Traits,
    RoutingKey { key, slot }: RoutingKey<'_>,
) -> Verdict {
    let has_one_key =
        keys::command_keys(command, args).nth(1).is_none() && !command.has(Flags::KEY_PATTERNS);
    let pending = state.begin_call(command, plan.access, ReplyShape::Raw, cx.now);
    let may_log = !traits.contains(Traits::UNLOGGED);
    state.enqueue(pending, may_log, slot, has_one_key.then_some(key), |calls| {
        calls.extend_from_slice(&cx.calls.buffer);
        args.iter_from(1).for_each(|it| push_argument(calls, it));
    })
}

/// Whether the connection's state and the command's size let a read go through the Raft log with pipelined writes.
#[inline]
fn may_log_read(cx: &Context, state: &Connection, args: Args<'_>) -> bool {
    // A read too long for the input buffer could not be retried if the group refused its log entry.
    !args.is_long_command()
        && !state.batch.logged_reads.has_large_replies
        // A caching client's own earlier write would invalidate what it has just read.
        && state.tracking.is_none()
        // `CLIENT PAUSE WRITE` promises that clients add nothing to the log.
        && cx.postponed.pause.is_none()
}
