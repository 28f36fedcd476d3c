//! `redis.call`: which commands a script may run, and what each adds to its count of instructions.
//!
//! From cluster version 4 on that is nothing, because commands pay the meter of the call themselves. Before, it is an
//! estimate (`legacy`).

use std::mem;

use sunstar_base::limits::{LONG_CALL_MAX, LONG_KEY_MAX};
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::{Denial, KeyAccess, Need, denial_of_pattern};
use sunstar_commands::script_notes::{Note, shown};
use sunstar_commands::{Command, Flags, Id, InScripts};
use sunstar_lua::Credit;

use super::credit::Account;
use super::legacy::{self, BYTES_PER_INSTRUCTION, COMMAND_COST};
use crate::calls::failure::{Failure, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, whole};

const NON_LOCAL: &str = "ERR Script attempted to access a non local key in a cluster node";

/// Why a script cannot call a command, whoever its user is.
enum Uncallable {
    Unknown,
    NotAllowed,
    Arity,
}

pub(super) struct Host<'h, 'k> {
    pub(super) space: &'h mut Keyspace<'k>,
    /// The reply to which the script's result will be added.
    pub(super) reply: &'h Reply,
    /// The rights of the script's user, or `None` if everything is permitted.
    pub(super) grants: Option<Grants<'h>>,
    /// The size of `grants`. Each key is compared with all of them, which counts as work.
    pub(super) grants_bytes: usize,
    pub(super) may_write: bool,
    /// The ID of the script's client, and whether `MONITOR` wants the script's commands.
    pub(super) client: &'h [u8],
    pub(super) is_monitored: bool,
    /// The limit that a command has met, which has ended the script.
    pub(super) limit: Option<Failure>,
    /// The script's credit, from cluster version 4 on.
    pub(super) account: Option<Account>,
}

impl sunstar_lua::Host for Host<'_, '_> {
    fn call(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> u64 {
        self.call_as(args[0], args, out)
    }

    fn call_as(&mut self, name: &[u8], args: &[&[u8]], out: &mut Vec<u8>) -> u64 {
        let (mut reply, mut work) = (self.space.inner_reply(mem::take(out)), COMMAND_COST);
        let (held, is_undoable) = (self.space.tables().nominal_bytes(), self.space.is_undoable());
        let mut outcome = self.execute(name, args, &mut reply, &mut work);
        if is_undoable && !outcome.as_ref().is_err_and(Failure::is_limit) {
            outcome = whole::check_running(self.space, reply.len())
                .and_then(|()| self.space.check_working_memory(2 * reply.len()))
                .and(outcome);
        }
        if let Err(failure) = outcome {
            let is_non_local = matches!(failure, Failure::Elsewhere);
            let failure =
                if is_non_local && self.space.may_go_across { Failure::Locked } else { failure };
            if is_undoable && failure.is_limit() {
                self.limit = Some(failure);
                return u64::MAX;
            }
            work += reply.len() as u64;
            reply.truncate(0);
            // The script may have written already, so no client must be invited to send it again.
            reply.error(if is_non_local { NON_LOCAL } else { failure.text() });
        }
        *out = reply.into_bytes();
        if let Some(account) = &mut self.account {
            account.note_command(self.space, out.len());
        }
        let grown = u64::try_from(self.space.tables().nominal_bytes() - held).unwrap_or(0);
        if self.space.rules().meters_calls() {
            0
        } else {
            work + (grown + out.len() as u64) / BYTES_PER_INSTRUCTION
        }
    }

    fn reply_max(&self) -> Option<usize> {
        Some(self.reply.room())
    }

    fn meters_all_bytes(&self) -> bool {
        self.space.rules().meters_all_bytes()
    }

    fn follows_redis_7_4(&self) -> bool {
        self.space.rules().follows_redis_7_4()
    }

    fn logs(&self) -> bool {
        self.space.remote.as_ref().is_none_or(|remote| !remote.has_guessed())
    }

    fn take_credit(&mut self) -> Option<Credit> {
        self.account.as_mut()?.take()
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        match self.resolve(args) {
            Ok(args) => Ok(self.check_rights(args, false).is_ok()),
            Err(Uncallable::NotAllowed) => Ok(false),
            Err(_) => Err("ERR Invalid command passed to redis.acl_check_cmd()".to_owned()),
        }
    }
}

impl Host<'_, '_> {
    fn execute(
        &mut self,
        name: &[u8],
        args: &[&[u8]],
        reply: &mut Reply,
        work: &mut u64,
    ) -> Outcome {
        let args = self.resolve(args).map_err(|cause| {
            fixed(match cause {
                Uncallable::Unknown => "ERR Unknown Redis command called from script",
                Uncallable::NotAllowed => "ERR This Redis command is not allowed from script",
                Uncallable::Arity => "ERR Wrong number of args calling Redis command from script",
            })
        })?;
        self.check_rights(args, true)?;
        if !self.may_write && args.command.has(Flags::WRITE) {
            return Err(fixed("ERR Write commands are not allowed from read-only scripts."));
        }
        let bytes: usize = args.iter().map(|argument| argument.len()).sum();
        if self.space.rules().has_long_values() {
            args.iter().try_for_each(|argument| self.space.check_length(argument.len()))?;
            if bytes > LONG_CALL_MAX {
                return Err(Failure::TooLarge);
            }
        } else {
            legacy::check_sizes(args, bytes)?;
        }
        if !self.space.rules().meters_calls() {
            *work += bytes as u64 / BYTES_PER_INSTRUCTION + legacy::work_of(self.space, args);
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
        let mut notes = self.space.state().script_notes.borrow_mut();
        notes.count(args.command, outcome.is_err());
        if self.is_monitored {
            let call = &shown(name, &args.all[1..], notes.room());
            notes.push(Note::Ran { database, call });
        }
        outcome
    }

    fn resolve<'a>(&self, all: &'a [&'a [u8]]) -> Result<Args<'a>, Uncallable> {
        let rules = self.space.rules();
        let named = Command::named(all[0]).filter(|command| self.space.knows(command));
        let named = named.map(|command| command.narrowed(all.get(1).copied()));
        let command = match named.map(|command| (command, command.in_scripts)) {
            Some((command, _))
                if command.id == Id::SWAPDB && !rules.swaps_databases_in_scripts()
                    || matches!(command.id, Id::INFO | Id::WAIT) && !rules.follows_redis_7_4() =>
            {
                return Err(Uncallable::NotAllowed);
            }
            Some((command, InScripts::Runs)) => command,
            Some((_, InScripts::RunsAs(call))) => call.command(),
            Some((_, InScripts::NotAllowed)) => return Err(Uncallable::NotAllowed),
            Some((_, InScripts::Unknown)) | None => return Err(Uncallable::Unknown),
        };
        if command.accepts(all.len()) { Ok(Args { command, all }) } else { Err(Uncallable::Arity) }
    }

    /// Checks the user's rights for a command. `is_called`: the script runs it rather than just asks, so a denial goes to `ACL LOG`.
    fn check_rights(&self, args: Args<'_>, is_called: bool) -> Outcome {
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
        let needs: Vec<_> = args.command.needs(args.all).map(amend).collect();
        sunstar_meter::charge_bytes(0, self.grants_bytes * (1 + needs.len()));
        let verdict = grants.check(&name, &needs);
        sunstar_meter::surcharge(grants.take_steps() / 2);
        verdict.map_err(|denial| {
            let (reason, object) = match denial {
                Denial::Unmet(_, Need::AllKeys(pattern)) if follows_redis_7_4 => {
                    return worded(denial_of_pattern(args.all, pattern));
                }
                Denial::Command => ("command", &name[..]),
                Denial::Unmet(_, need) | Denial::Undecided(need) => match need {
                    Need::Key(key, _) | Need::AllKeys(key) => ("key", key),
                    Need::Channel(name) | Need::Channels(name) => ("channel", name),
                },
            };
            if is_called {
                let (client, user, reason) = (self.client, grants.user, reason.as_bytes());
                let object = &object[..object.len().min(LONG_KEY_MAX)];
                self.space.state().script_notes.borrow_mut().push(Note::Denied {
                    client,
                    user,
                    reason,
                    object,
                });
            }
            let [user, name] = [grants.user, &name].map(String::from_utf8_lossy);
            let reason = match denial {
                Denial::Command => {
                    &format!("User {user} has no permissions to run the '{name}' command")
                }
                Denial::Unmet(_, Need::Channel(_)) => "No permissions to access a channel",
                _ => "No permissions to access a key",
            };
            worded(format!("ERR ACL failure in script: {reason}"))
        })
    }
}
