//! Commands on keys. Nearly all are one plain call, which is written straight from the client's bytes into its frame.

use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_base::eviction::UNTOUCHED;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags};

use super::state::Router;
use super::waiting::BlockingCommand;
use crate::connection::{Connection, ReplyShape};
use crate::context::{Context, build_call, write_scope_and_name};
use crate::plan::{
    AccessMode, BlockingWaitLocation, CommandSummary, OneGroupCallKind, OwnedCommand, Plan, Route,
    Traits,
};
use crate::protocol::{Args, KeyError, Verdict, keys};

/// The bytes that the prefix for `CLIENT NO-TOUCH` adds to a read's call.
const NO_TOUCH_PREFIX_BYTES: usize = size_of::<u32>() + UNTOUCHED.len();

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
        let (key, slot) = match keys::command_key_and_slot(called, args) {
            Ok(Some(found)) => found,
            // The command's count of keys is invalid. Any group can answer with the right error.
            Ok(None) => {
                traits &= Traits::READS;
                traits |= Traits::KEYLESS | Traits::DIRECT | Traits::UNLOGGED;
                (args.at(0), Slot::of_key(args.at(0)))
            }
            Err(KeyError::CrossSlot) => {
                return self.copy_and_begin_command(cx, state, called, args, None);
            }
            Err(error) => return cx.reject(state, called, &error.text()),
        };
        let (mut size, mut is_untouched) = (args.encoded_size(), false);
        if called.is_read() {
            is_untouched = state.client_modes.no_touch;
            size += usize::from(is_untouched) * NO_TOUCH_PREFIX_BYTES;
            traits |= Traits::DIRECT.only_if(is_untouched)
                | Traits::UNLOGGED.only_if(is_untouched || !may_read_via_log(cx, state, args));
            // In the log, the read runs behind the step that unlocks what its client has just committed.
            if self.commit_batcher.is_releasing_for(state.id)
                && self.txn_context.unlocking_slots.borrow().contains(slot)
            {
                state.batch.reads_via_log.expects_writes = true;
            }
        }
        let plan =
            match self.admit(cx, state, called, CommandSummary { slots: &[slot], traits, size }) {
                Ok(plan) => plan,
                Err(status) => return status,
            };
        let scope = state.mode().key_access_scope(called, state.client_modes.database);
        match plan.route {
            Route::OneGroup(OneGroupCallKind::Plain) if is_untouched => {
                send_no_touch_read(cx, state, called, args, plan, slot, scope)
            }
            _ if fits_fast_path(cx, state, plan) => admit_to_fast_path(cx, state, called, plan),
            Route::OneGroup(OneGroupCallKind::Plain) => {
                send_key_command(cx, state, called, args, plan, scope, RoutingKey { key, slot })
            }
            Route::LockedBatch => {
                write_scope_and_name(scope, called, &mut cx.calls.head_buffer);
                add_to_locked_batch(cx, state, called, args, plan, traits, RoutingKey { key, slot })
            }
            _ => self.copy_and_begin_command(cx, state, called, args, Some(plan)),
        }
    }

    /// Starts a subcommand whose key is its third word, as in `FEED INFO key`. Statistics count it as its parent.
    pub(crate) fn run_keyed_subcommand(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
    ) -> Verdict {
        let (subcommand, command) = (state.command(), state.command().container());
        let (key, slot) = match keys::first_key_and_slot(std::iter::once(args.at(2))) {
            Ok(found) => found.expect("there is one"),
            Err(error) => return cx.reject(state, command, &error.text()),
        };
        let traits = Traits::from_command(subcommand, args) | Traits::DIRECT | Traits::UNLOGGED;
        let scope = Scope::of(state.client_modes.database);
        let summary = CommandSummary { slots: &[slot], traits, size: args.encoded_size() };
        let routing_key = RoutingKey { key, slot };
        match self.admit(cx, state, command, summary) {
            Ok(plan) => send_key_command(cx, state, command, args, plan, scope, routing_key),
            Err(status) => status,
        }
    }

    /// Copies a command out of the input buffer and starts it. `admitted` is its routing plan, if it already has one.
    #[inline(never)]
    fn copy_and_begin_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
        admitted: Option<Plan>,
    ) -> Verdict {
        let slots: Vec<_> = keys::command_keys(command, args).map(Slot::of_key).collect();
        let traits = Traits::from_command(command, args)
            | Traits::from_key_slots(command, args, &slots)
            | Traits::RESUMED.only_if(state.prefetched_data.is_some());
        let mut head = Vec::new();
        write_scope_and_name(Scope::of(state.client_modes.database), command, &mut head);
        let work = OwnedCommand::from_call(build_call(head, args.skip(1)), slots, traits);
        match admitted.map_or_else(|| self.admit(cx, state, command, work.summary()), Ok) {
            Ok(Plan { route: Route::Blocking(BlockingWaitLocation::Gateway), .. }) => {
                self.advance_wait(cx, state, &BlockingCommand::parse(state, command, args))
            }
            Ok(plan) if fits_fast_path(cx, state, plan) => {
                admit_to_fast_path(cx, state, command, plan)
            }
            Ok(plan) => self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work),
            Err(status) => status,
        }
    }
}

/// Whether the command begins a batch that was offered to the fast path, and the planner sends it to one group as a read.
#[inline]
pub(super) fn fits_fast_path(cx: &Context, state: &Connection, plan: Plan) -> bool {
    cx.fast_path.offered_target.is_some()
        && matches!(plan.route, Route::OneGroup(_))
        && plan.access.mode == AccessMode::Read
        && state.batch.in_flight == 0
}

#[inline]
pub(super) fn admit_to_fast_path(
    cx: &mut Context,
    state: &mut Connection,
    command: &'static Command,
    plan: Plan,
) -> Verdict {
    let first = state.begin_call(command, plan.access, ReplyShape::ValueOrNull, cx.now);
    cx.fast_path.admitted = Some(first);
    Verdict::InFlight
}

/// Sends a command to its group: as a Redis command, or as the equivalent operation of the native protocol.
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
    match cx.submit_single_slot(command, plan.access, scope, key, slot, args) {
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
    write_scope_and_name(scope, command, &mut head);
    // Omit `NO-TOUCH` for an exclusive request: it goes through the Raft log in pieces, where that is unsupported.
    cx.calls.head_buffer = [call_of((!plan.is_exclusive).then_some(UNTOUCHED)), head].concat();
    let ticket = cx.submit_buffered_call(slot, args.skip(1), plan.access.mode);
    cx.mark_call_in_flight(state, command, plan, ReplyShape::Raw, ticket)
}

/// Queues a command of a pipeline that locks its keys to stay in order across groups. `calls.head_buffer` must hold the
/// encoded start of the command, to which the arguments are appended.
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
        calls.extend_from_slice(&cx.calls.head_buffer);
        args.iter_from(1).for_each(|it| push_argument(calls, it));
    })
}

/// Whether a pipelined read may be put in the Raft log along with the writes, given its size and its connection.
#[inline]
fn may_read_via_log(cx: &Context, state: &Connection, args: Args<'_>) -> bool {
    // Keep an oversized read out of the log: it is not in the input buffer, so it could not be retried if refused.
    !args.is_long_command()
        && !state.batch.reads_via_log.has_large_replies
        // Not with `CLIENT TRACKING`: a write earlier in the batch would invalidate the value that the client just read.
        && state.tracking.is_none()
        // `CLIENT PAUSE WRITE` promises that clients add nothing to the log.
        && cx.postponed_clients.active_client_pause.is_none()
}
