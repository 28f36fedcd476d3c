//! Implements `redis.call`: which commands a script may run, and what each adds to its instruction count.
//!
//! From cluster version 4 on, commands count their own instructions, so nothing is added here. Older versions add an
//! estimate (`replay`).

use std::mem;

use sunstar_base::limits::{LONG_CALL_MAX, LONG_KEY_MAX};
use sunstar_commands::BehaviorInScripts::{Allowed, NotAllowed, ReplacedByCommand, UnknownCommand};
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::{Denial, KeyAccess, Need, sort_pattern_error};
use sunstar_commands::script_notes::{
    ScriptEvent, channel_hash, encode_command_for_monitor, receivers_of,
};
use sunstar_commands::{Command, Flags, Id};
use sunstar_lua::ScriptLimitIncrease;

use super::credit::ScriptCredit;
use super::replay::{self, BYTES_PER_INSTRUCTION, COMMAND_COST};
use crate::calls::failure::{Failure, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, atomicity};

const NON_LOCAL_KEY_ERROR: &str =
    "ERR Script attempted to access a non local key in a cluster node";

/// The reason that a script cannot call a command, regardless of permissions.
enum CallError {
    UnknownCommand,
    NotAllowed,
    Arity,
}

pub(super) struct ScriptHost<'h, 'k> {
    pub(super) space: &'h mut Keyspace<'k>,
    /// The reply to which the script's result will be added.
    pub(super) reply: &'h Reply,
    /// The permissions of the script's user, or `None` if everything is permitted.
    pub(super) grants: Option<Grants<'h>>,
    /// The encoded size of `grants`, which is charged as work for each key that is checked.
    pub(super) encoded_permissions_len: usize,
    pub(super) may_write: bool,
    /// The ID of the client that runs the script, and whether to report the script's commands to `MONITOR`.
    pub(super) client_id: &'h [u8],
    pub(super) is_monitored: bool,
    /// The encoded numbers of receivers of the channels, as the gateway has counted them.
    pub(super) receivers: Option<&'h [u8]>,
    /// The limit error of the command that ended the script, if any.
    pub(super) limit_error: Option<Failure>,
    /// The extra memory and work granted to the script, from cluster version 4 on.
    pub(super) script_credit: Option<ScriptCredit>,
}

impl sunstar_lua::Host for ScriptHost<'_, '_> {
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> u64 {
        self.call_as(args[0], args, out)
    }

    fn call_as(&mut self, name: &[u8], args: &[&[u8]], out: &mut Vec<u8>) -> u64 {
        let (mut reply, mut work) = (self.space.new_nested_reply(mem::take(out)), COMMAND_COST);
        let (bytes_before, is_undoable) =
            (self.space.tables().v3_memory_bytes(), self.space.rolls_back_if_over_limit());
        let mut outcome = self.execute(name, args, &mut reply, &mut work);
        if is_undoable && !outcome.as_ref().is_err_and(Failure::is_limit_error) {
            outcome = atomicity::check_call_limits(self.space, reply.len())
                .and_then(|()| self.space.check_working_memory(2 * reply.len()))
                .and(outcome);
        }
        if let Err(mut failure) = outcome {
            let is_non_local = matches!(failure, Failure::SlotNotServed);
            if is_non_local && self.space.may_cross_groups {
                failure = Failure::Locked;
            }
            if is_undoable && failure.is_limit_error() {
                self.limit_error = Some(failure);
                return u64::MAX;
            }
            work += reply.len() as u64;
            reply.truncate(0);
            // The script may already have written, so the error must not be one that makes clients retry.
            reply.error(if is_non_local { NON_LOCAL_KEY_ERROR } else { failure.message() });
        }
        *out = reply.into_bytes();
        if let Some(credit) = &mut self.script_credit {
            credit.raise_limits_after_command(self.space, out.len());
        }
        let grown =
            u64::try_from(self.space.tables().v3_memory_bytes() - bytes_before).unwrap_or(0);
        let bytes = grown + out.len() as u64;
        if self.space.rules().meters_calls() { 0 } else { work + bytes / BYTES_PER_INSTRUCTION }
    }

    fn reply_max(&self) -> Option<usize> {
        Some(self.reply.remaining_bytes())
    }

    fn ignores_sign_of_nan(&self) -> bool {
        self.space.rules().ignores_sign_of_nan()
    }

    fn meters_all_bytes(&self) -> bool {
        self.space.rules().meters_all_bytes()
    }

    fn follows_redis_7_4(&self) -> bool {
        self.space.rules().follows_redis_7_4()
    }

    fn logs(&self) -> bool {
        self.space.cross_slot_requests.as_ref().is_none_or(|remote| !remote.has_guessed_reply())
    }

    fn take_credit(&mut self) -> Option<ScriptLimitIncrease> {
        self.script_credit.as_mut()?.take_credit()
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        match self.resolve_command(args) {
            Ok(args) => Ok(self.check_permissions(args, false).is_ok()),
            Err(CallError::NotAllowed) => Ok(false),
            Err(_) => Err("ERR Invalid command passed to redis.acl_check_cmd()".to_owned()),
        }
    }
}

impl ScriptHost<'_, '_> {
    fn execute(
        &mut self,
        name: &[u8],
        args: &[&[u8]],
        reply: &mut Reply,
        work: &mut u64,
    ) -> Outcome {
        let args = self.resolve_command(args).map_err(|cause| {
            static_error(match cause {
                CallError::UnknownCommand => "ERR Unknown Redis command called from script",
                CallError::NotAllowed => "ERR This Redis command is not allowed from script",
                CallError::Arity => "ERR Wrong number of args calling Redis command from script",
            })
        })?;
        self.check_permissions(args, true)?;
        if !self.may_write && args.command.has(Flags::WRITE) {
            return Err(static_error("ERR Write commands are not allowed from read-only scripts."));
        }
        let bytes: usize = args.iter().map(|argument| argument.len()).sum();
        if self.space.rules().has_long_values() {
            args.iter().try_for_each(|it| self.space.check_value_length(it.len()))?;
            if bytes > LONG_CALL_MAX {
                return Err(Failure::ValueTooLarge);
            }
        } else {
            replay::check_argument_sizes(args, bytes)?;
        }
        if !self.space.rules().meters_calls() {
            *work += bytes as u64 / BYTES_PER_INSTRUCTION
                + replay::estimate_command_cost(self.space, args);
        }
        if let Some(keys) = &mut self.space.read_keys
            && args.command.has(Flags::READONLY)
        {
            args.keys().for_each(|key| keys.add(key));
        }
        // The scope is not restored: `SELECT` lasts until the script ends.
        let (slot, database) = (self.space.slot, self.space.scope.database);
        let outcome = self.space.dispatch(args, reply);
        self.space.slot = slot;
        if let Some(receivers) = self.receivers
            && matches!(args.id(), Id::CALL_PUBLISH | Id::CALL_SPUBLISH)
            && outcome.is_ok()
        {
            sunstar_meter::charge(args[1].len() as u64);
            let hash = channel_hash(args.id() == Id::CALL_SPUBLISH, args[1]);
            reply.truncate(0);
            reply.integer(receivers_of(receivers, hash).unwrap_or(0).into());
        }
        let mut activity = self.space.state().script_activity.borrow_mut();
        activity.count_command(args.command, outcome.is_err());
        if self.is_monitored {
            let call =
                &encode_command_for_monitor(name, &args.all[1..], activity.remaining_bytes());
            activity.push(ScriptEvent::CommandForMonitor { database, call });
        }
        outcome
    }

    fn resolve_command<'a>(&self, all: &'a [&'a [u8]]) -> Result<Args<'a>, CallError> {
        let rules = self.space.rules();
        let named = Command::for_client(all[0]).filter(|it| self.space.supports_command(it));
        let named = named.map(|command| command.resolve_subcommand(all.get(1).copied()));
        let command = match named.map(|command| (command, command.in_scripts)) {
            Some((command, _))
                if command.id == Id::SWAPDB && !rules.swaps_databases_in_scripts()
                    || matches!(command.id, Id::INFO | Id::WAIT) && !rules.follows_redis_7_4() =>
            {
                return Err(CallError::NotAllowed);
            }
            Some((command, Allowed)) => command,
            Some((_, ReplacedByCommand(call))) => call.command(),
            Some((_, NotAllowed)) => return Err(CallError::NotAllowed),
            Some((_, UnknownCommand)) | None => return Err(CallError::UnknownCommand),
        };
        if command.arity_ok(all.len()) { Ok(Args { command, all }) } else { Err(CallError::Arity) }
    }

    /// Checks the user's permissions for a command. If `is_called`, as opposed to just queried, a denial goes to `ACL LOG`.
    fn check_permissions(&self, args: Args<'_>, is_called: bool) -> Outcome {
        let Some(grants) = &self.grants else { return Ok(()) };
        let is_nested = matches!(args.id(), Id::CALL_MEMORY | Id::CALL_OBJECT);
        let names = if is_nested || args.command.is_subcommand() { 2 } else { 1 };
        let name = args[..names].join(&b'|').to_ascii_lowercase();
        let follows_redis_7_4 = self.space.rules().follows_redis_7_4();
        let amend = |need| match need {
            Need::Key(key, _) if args.id() == Id::PFCOUNT && !follows_redis_7_4 => {
                Need::Key(key, KeyAccess::ALL)
            }
            need => need,
        };
        let needs: Vec<_> = args.command.permissions(args.all).map(amend).collect();
        sunstar_meter::charge_bytes(0, self.encoded_permissions_len * (1 + needs.len()));
        let result = grants.check(&name, &needs);
        sunstar_meter::charge_version_gated(grants.take_steps() / 2);
        result.map_err(|denial| {
            let (reason, denied_name) = match denial {
                Denial::Unmet(_, Need::AllKeys(pattern)) if follows_redis_7_4 => {
                    return owned_error(sort_pattern_error(args.all, pattern));
                }
                Denial::Command => ("command", &name[..]),
                Denial::Unmet(_, need) | Denial::Undecided(need) => match need {
                    Need::Key(key, _) | Need::Prefix(key, _) | Need::AllKeys(key) => ("key", key),
                    Need::Channel(name) | Need::Channels(name) => ("channel", name),
                },
            };
            if is_called {
                let (client_id, user, reason) = (self.client_id, grants.user, reason.as_bytes());
                let denied_name = &denied_name[..denied_name.len().min(LONG_KEY_MAX)];
                let denial = ScriptEvent::DeniedByAcl { client_id, user, reason, denied_name };
                self.space.state().script_activity.borrow_mut().push(denial);
            }
            let [user, name] = [grants.user, &name].map(String::from_utf8_lossy);
            let reason = match denial {
                Denial::Command => {
                    &format!("User {user} has no permissions to run the '{name}' command")
                }
                Denial::Unmet(_, Need::Channel(_)) => "No permissions to access a channel",
                _ => "No permissions to access a key",
            };
            owned_error(format!("ERR ACL failure in script: {reason}"))
        })
    }
}
