//! Submits commands to the client core, either as the equivalent native operation or as a generic call.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::decimal::read as integer;
use sunstar_base::limits::{KEY_MAX, LONG_CALL_MAX};

use sunstar_base::scope::Scope;
use sunstar_base::{ConnectionId, Slot};
use sunstar_client::core::Tail;
use sunstar_client::{self as client, CommandError};
use sunstar_commands::{Command, Id};

use super::state::Context;
use crate::connection::{Connection, Pending, ReplyShape};
use crate::node::{Parameter, ParameterChange};
use crate::plan::{AccessMode, Plan, ScriptSource, SlotAccess, WatchedKey};
use crate::protocol::{Args, NOT_AN_INTEGER, Rope, Verdict};

/// Marks a `WATCH` sign as that of a missing key, for which the group stores a placeholder record.
const MISSING_KEY_MARK: u8 = b'.';

/// A placeholder connection ID that no client ever has.
const NO_CONNECTION: ConnectionId = ConnectionId(u64::MAX);

impl Context {
    /// Changes a node-local setting. The Raft groups that execute commands cannot see this node's settings, so a
    /// lowered `proto-max-bulk-len` is sent along with each command.
    pub(crate) fn change_parameter(&mut self, change: ParameterChange) {
        self.stats.node_parameters.apply_change(change);
        let bytes_max = self.stats.node_parameters.get_usize(Parameter::ArgumentBytesMax);
        self.calls.client.limit_strings(bytes_max);
    }

    /// Submits a single-slot command. Returns its ticket and the shape of its reply, or the error to reply with.
    pub(crate) fn submit_single_slot(
        &mut self,
        command: &Command,
        access: SlotAccess,
        scope: Scope,
        key: &[u8],
        slot: Slot,
        args: Args<'_>,
    ) -> Result<(usize, ReplyShape), String> {
        let has_plain_key = (1..=KEY_MAX).contains(&key.len());
        let needs_call = args.is_long_command()
            || access.mode == AccessMode::ReadViaLog
            || self.calls.client.limits_strings() && command.id == Id::APPEND;
        let may_be_native = scope.database == 0 && has_plain_key && !needs_call;
        let native =
            if may_be_native { to_native_protocol_command(command.id, key, args)? } else { None };
        let (ticket, shape) = if let Some((native, shape)) = native {
            (self.submit(native, None, slot), shape)
        } else {
            let mut head = std::mem::take(&mut self.calls.head_buffer);
            write_scope_and_name(scope, command, &mut head);
            let (key, reads) = (has_plain_key.then_some(key), access.mode == AccessMode::Read);
            let ticket = self.submit_arguments(slot, key, &head, args.skip(1), reads);
            self.calls.head_buffer = head;
            (ticket, ReplyShape::Raw)
        };
        Ok((ticket.map_err(|error| format!("ERR {error}"))?, shape))
    }

    /// Submits the encoded prefix `head` and `args` as one request, routed by `key` if given, or else by `slot`.
    fn submit_arguments(
        &mut self,
        slot: Slot,
        key: Option<&[u8]>,
        head: &[u8],
        args: Args<'_>,
        reads: bool,
    ) -> Result<usize, CommandError> {
        if args.is_long_command() {
            return self.submit_call(slot, build_call(head.to_vec(), args), reads);
        }
        let call = match key {
            Some(key) => client::Command::Call { key, call: head, reads },
            None => client::Command::CallSlot { slot, call: head, reads },
        };
        // The arguments go from where they were received straight into the frame.
        let write = |out: &mut Vec<u8>| args.iter_from(0).for_each(|it| push_argument(out, it));
        self.submit(call, Some(&Tail::new(args.encoded_size(), &write)), slot)
    }

    /// Submits a call of any length to the client core.
    pub(crate) fn submit_call(
        &mut self,
        slot: Slot,
        call: Rope,
        reads: bool,
    ) -> Result<usize, CommandError> {
        if call.len() > LONG_CALL_MAX {
            return Err(CommandError::CallTooLong(call.len()));
        }
        if !self.calls.client.is_long(call.len()) {
            return call.with_bytes(|call| self.submit_short_call(slot, call, reads));
        }
        let ticket = self.calls.free_tickets.pop().unwrap_or(self.calls.pending_by_ticket.len());
        self.calls.long_calls.push(ticket, slot, call, reads);
        Ok(ticket)
    }

    /// The `MOVED` error for a cluster client, if the slot is served elsewhere.
    ///
    /// All commands on the slot that arrived together get the same error, even if this node becomes the leader meanwhile.
    /// Otherwise the last one could run here, before the earlier ones that the client sends again.
    pub(crate) fn moved_error(
        &self,
        state: &mut Connection,
        slot: Slot,
        mode: AccessMode,
    ) -> Option<String> {
        if state.mode().proxies() || state.client_modes.read_only && mode == AccessMode::Read {
            return None;
        }
        if let Some(cached) = state.input.moved_error_by_slot.get(&slot) {
            return Some(cached.clone());
        }
        if self.listing.is_master_of(slot) {
            return None;
        }
        let (host, port) = self.topology.redirect_address(slot, state.client.listener.index)?;
        let cached = format!("MOVED {slot} {host}:{port}");
        state.client.listing_version = self.listing.version;
        state.input.moved_error_by_slot.insert(slot, cached.clone());
        Some(cached)
    }

    /// Submits a request made of the encoded prefix in `calls.head_buffer`, followed by `args`.
    pub(crate) fn submit_buffered_call(
        &mut self,
        slot: Slot,
        args: Args<'_>,
        mode: AccessMode,
    ) -> Result<usize, CommandError> {
        let head = std::mem::take(&mut self.calls.head_buffer);
        let ticket = self.submit_arguments(slot, None, &head, args, mode == AccessMode::Read);
        self.calls.head_buffer = head;
        ticket
    }

    /// Attaches a script's source to the request `ticket`, which has only its SHA-1, in case the group asks for it.
    pub(crate) fn attach_script_source(&mut self, ticket: usize, source: &ScriptSource) {
        self.calls.client.lend_source(ticket as u64, &source.hash, &source.text);
    }

    /// Marks a submitted single-group call as in flight, or rejects its command if the submission failed.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(crate) fn mark_call_in_flight(
        &mut self,
        state: &mut Connection,
        command: &'static Command,
        plan: Plan,
        shape: ReplyShape,
        ticket: Result<usize, CommandError>,
    ) -> Verdict {
        let ticket = match ticket {
            Ok(ticket) => ticket,
            Err(error) => return self.reject(state, command, &format!("ERR {error}")),
        };
        let pending = state.begin_call(command, plan.access, shape, self.now);
        self.put_in_flight(ticket, pending);
        if plan.is_exclusive {
            state.make_batch_exclusive();
        }
        Verdict::InFlight
    }

    /// Submits a call that fits one frame to the client core, and returns the ticket of its outcome.
    pub(crate) fn submit_short_call(
        &mut self,
        slot: Slot,
        call: &[u8],
        reads: bool,
    ) -> Result<usize, CommandError> {
        self.submit(client::Command::CallSlot { slot, call, reads }, None, slot)
    }

    /// Gives a command to the client core, and returns the ticket of its outcome. `tail` writes the command's last
    /// bytes straight into the frame. `slot` saves hashing the key again.
    pub(crate) fn submit(
        &mut self,
        native: client::Command<'_>,
        tail: Option<&Tail<'_>>,
        slot: Slot,
    ) -> Result<usize, CommandError> {
        let ticket = self.calls.free_tickets.pop().unwrap_or(self.calls.pending_by_ticket.len());
        let taken =
            self.calls.client.submit_with_tail(self.now, ticket as u64, (native, tail), Some(slot));
        if taken.is_err() && ticket < self.calls.pending_by_ticket.len() {
            self.calls.free_tickets.push(ticket);
        }
        taken.map(|()| ticket)
    }

    /// Records the command that waits for this ticket's outcome.
    #[expect(clippy::inline_always, reason = "`pending` is then built in its place")]
    #[inline(always)]
    pub(crate) fn put_in_flight(&mut self, ticket: usize, pending: Pending) {
        if ticket == self.calls.pending_by_ticket.len() {
            self.calls.pending_by_ticket.push(None);
        }
        self.calls.pending_by_ticket[ticket] = Some(pending);
    }

    /// Removes the placeholders that `WATCH` stored in groups for nonexistent keys, because no `EXEC` will follow. The
    /// requests are fire-and-forget: if one is lost, its placeholders expire.
    pub(crate) fn unwatch(&mut self, watched: &[WatchedKey]) {
        let mut calls = BTreeMap::new();
        let missing_keys = watched.iter().filter(|it| it.sign.contains(&MISSING_KEY_MARK));
        for WatchedKey { key, sign, .. } in missing_keys {
            let call = calls.entry(Slot::of_key(key)).or_insert_with(|| call_of(["UNWATCH"]));
            push_argument(call, key);
            push_argument(call, sign);
        }
        for (slot, call) in calls {
            self.fire_and_forget(slot, &call);
        }
    }

    /// Sends a write and ignores its outcome.
    pub(crate) fn fire_and_forget(&mut self, slot: Slot, call: &[u8]) {
        let ticket = self.submit_short_call(slot, call, false);
        // A group skips chained requests after one that it cannot run, so unlink this write from the next command.
        self.calls.client.break_chain();
        let Ok(ticket) = ticket else { return };
        self.put_in_flight(ticket, self.pending_without_client(AccessMode::Write.on_slot(slot)));
    }

    /// The [`Pending`] of a call that no client waits for.
    pub(crate) fn pending_without_client(&self, access: SlotAccess) -> Pending {
        Pending {
            connection: NO_CONNECTION,
            reply_position: 0,
            no_reply: true,
            reply_shape: ReplyShape::Ok,
            command: Id::UNWATCH.command(),
            access,
            database: 0,
            command_input_offset: 0,
            is_speculative: false,
            start: self.now,
        }
    }
}

pub(crate) fn build_call(head: Vec<u8>, args: Args<'_>) -> Rope {
    let mut call = Rope::from(head);
    args.append_to(&mut call);
    call
}

/// Overwrites `call` with the start of an encoded command: its `Scope` (such as the database) and upper-case name.
pub(crate) fn write_scope_and_name(scope: Scope, command: &Command, call: &mut Vec<u8>) {
    call.clear();
    push_scope_and_name(scope, command, call);
}

/// Appends what [`write_scope_and_name`] writes.
#[inline]
pub(crate) fn push_scope_and_name(scope: Scope, command: &Command, call: &mut Vec<u8>) {
    scope.write(call);
    // For a subcommand, write only its parent command's name, because its own name is among the arguments.
    let command = if command.is_subcommand() { command.id.command().container() } else { command };
    push_argument(call, command.name.as_bytes());
    let name = call.len() - command.name.len();
    call[name..].make_ascii_uppercase();
}

/// Returns a command's equivalent native operation, if any, and its reply shape. It is shorter than a generic call.
fn to_native_protocol_command<'a>(
    id: Id,
    key: &'a [u8],
    args: Args<'a>,
) -> Result<Option<(client::Command<'a>, ReplyShape)>, &'static str> {
    use client::Command::{Append, Delete, Get, Increment, Put};
    Ok(Some(match id {
        Id::GET => (Get { key }, ReplyShape::ValueOrNull),
        Id::SET if args.len() == 3 => (Put { key, value: args.at(2) }, ReplyShape::Ok),
        Id::APPEND => (Append { key, value: args.at(2) }, ReplyShape::Number),
        Id::INCR => (Increment { key, delta: 1 }, ReplyShape::Number),
        Id::DECR => (Increment { key, delta: -1 }, ReplyShape::Number),
        Id::INCRBY | Id::DECRBY => {
            let sign = if id == Id::INCRBY { 1 } else { -1 };
            let by = integer(args.at(2)).ok_or(NOT_AN_INTEGER)?;
            let delta = by.checked_mul(sign).ok_or("ERR decrement would overflow")?;
            (Increment { key, delta }, ReplyShape::Number)
        }
        Id::DEL | Id::UNLINK if args.len() == 2 => (Delete { key }, ReplyShape::Number),
        _ => return Ok(None),
    }))
}
