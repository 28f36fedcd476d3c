//! The permissions that each command requires. They derive from the command table, so new commands are covered too.

use std::cell::LazyCell;

use sunstar_acl::{CommandRequest, DEFAULT_USER, DenialEvent, DenialReason, Login, User};
use sunstar_base::Rules;
use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::unscoped;
use sunstar_commands::grants::{ADMIN_GRANT, Grants};
use sunstar_commands::rights::{Denial, Need, sort_pattern_error};
use sunstar_commands::{Command, Flags, Id};
use sunstar_kv::sequence_with_user;
use sunstar_txn::envelope::Envelope;

use crate::connection::Connection;
use crate::protocol::ONCE_COMMAND_ARG_INDEX;

/// Commands of Redis 7.2 that rules may name although they are not served, so that existing rules can be kept.
const UNSUPPORTED_COMMANDS: &str = "\
    cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|delslots cluster|delslotsrange cluster|failover \
    cluster|flushslots cluster|forget cluster|meet cluster|replicate cluster|reset cluster|saveconfig \
    cluster|set-config-epoch cluster|setslot debug failover migrate module|load module|loadex module|unload psync \
    replicaof restore-asking shutdown slaveof";

const ACL_CHECK_TOO_SLOW: &str = "The user's patterns take too long to compare with this command: send fewer or shorter \
                         names, or begin the patterns with fixed text";

const PREFIX_DENIED: &str = "NOPERM No permissions to access every key with this prefix: name a longer prefix, or \
                             give the user a key pattern that matches it and ends in *";

/// A command that a user may not run.
#[derive(Debug)]
pub(crate) struct AclViolation {
    reason: DenialReason,
    /// The name of the command, key or channel that was denied.
    denied_name: Vec<u8>,
    /// No rule denies the command: the check took too long, and was given up.
    is_check_too_slow: bool,
    /// The error to reply with, if a pattern of `SORT` or a feed's prefix was denied.
    own_error: Option<String>,
}

/// Looks up a command name in an ACL rule. Returns whether it has subcommands, or `None` if it is unknown.
pub fn has_subcommands(name: &[u8]) -> Option<bool> {
    if let Some(command) = Command::by_full_name(name) {
        return Some(command.is_container());
    }
    let suffixes =
        || UNSUPPORTED_COMMANDS.split(' ').filter_map(|known| known.as_bytes().strip_prefix(name));
    suffixes().any(<[u8]>::is_empty).then(|| suffixes().any(|rest| rest.starts_with(b"|")))
}

/// Checks a command and, for `ONCE`, the command inside.
pub(crate) fn authorize(
    user: &User,
    command: &'static Command,
    args: &[&[u8]],
) -> Result<(), AclViolation> {
    if command.has(Flags::NO_AUTH) {
        return Ok(());
    }
    let request =
        CommandRequest { first_argument: args.get(1).copied(), ..CommandRequest::by_name(command) };
    let (needs, is_pattern) =
        (command.permissions(args), |need: &Need<'_>| matches!(need, Need::AllKeys(_)));
    // The patterns of `SORT` may be granted by another selector than its keys.
    user.authorize(request, &needs.clone().filter(|need| !is_pattern(need)))
        .and_then(|()| match needs.clone().find(is_pattern) {
            Some(pattern) => user.authorize(request, &[pattern].into_iter()),
            None => Ok(()),
        })
        .map_err(|denial| match denial {
            Denial::Command => AclViolation::denied_command(command.name.as_bytes()),
            Denial::Unmet(_, need @ Need::AllKeys(pattern)) => AclViolation {
                own_error: Some(sort_pattern_error(args, pattern)),
                ..AclViolation::from_missing_permission(need)
            },
            Denial::Unmet(_, need) => AclViolation::from_missing_permission(need),
            Denial::Undecided(need) => AclViolation {
                is_check_too_slow: true,
                ..AclViolation::from_missing_permission(need)
            },
        })?;
    match args.get(ONCE_COMMAND_ARG_INDEX..).filter(|_| command.id == Id::ONCE) {
        // Authorize a `SWAPDB` inside `ONCE` directly, as `check_nested_call` rejects arguments without keys.
        Some(inner @ [name, ..]) if Id::SWAPDB.command().is_named(name) => {
            authorize(user, Id::SWAPDB.command(), inner)
        }
        Some(inner @ [_, ..]) => check_nested_call(user, inner),
        _ => Ok(()),
    }
}

/// Returns the sequence number of `ONCE` as groups get it. It names the user, unless that is `default` with all rights:
/// native clients with all rights count as that one, because their frames are not looked into.
pub(crate) fn users_sequence(rules: Rules, state: &Connection, sequence: &[u8]) -> Vec<u8> {
    let is_named = |it: &&Login| !it.is_unrestricted() || it.user().name() != DEFAULT_USER;
    match state.auth.login.as_ref().filter(is_named) {
        Some(login) if rules.identifies_repeats() => {
            sequence_with_user(sequence, login.user().name())
        }
        _ => sequence.to_vec(),
    }
}

/// Checks `user`'s permission for a command in the internal form that groups execute (`schema/values.md`). An internal
/// command without a Redis equivalent is rejected.
pub(super) fn check_call(user: &User, args: &[&[u8]]) -> Result<(), AclViolation> {
    if let Some(Envelope::BlockingWait { call: call @ &[name, ..], .. }) = Envelope::read(args)
        && name != b"BLOCK"
    {
        return check_call(user, call);
    }
    let command = match Command::from_call(args) {
        Some(call) if call.id == Id::CALL_EXEC => return check_transaction(user, args),
        Some(call) if call.id == Id::CALL_UNWATCH => return check_watched_keys(user, &args[1..]),
        Some(&Command { stands_for: Some(id), .. }) => return authorize(user, id.command(), args),
        Some(call) if call.id.is_keyed() => Some(call),
        _ => Command::from_args(args),
    };
    let command = command.filter(|it| !it.keys.is_empty() || it.publishes() || args.len() <= 2);
    authorize(user, command.ok_or_else(|| AclViolation::denied_command(args[0]))?, args)
}

/// Checks already encoded commands against the user's current ACL permissions, skipping any database prefix.
pub(crate) fn recheck_calls<'a>(
    user: &User,
    calls: impl IntoIterator<Item = Vec<&'a [u8]>>,
) -> Result<(), AclViolation> {
    let present = LazyCell::new(|| encode_permissions(user));
    calls.into_iter().try_for_each(|args| {
        let args = unscoped(&args);
        match Command::by_call_name(args[0]).map(|it| it.id) {
            Some(Id::CALL_RUN | Id::CALL_RUN_RO) if args[2] == *present => Ok(()),
            Some(Id::CALL_RUN | Id::CALL_RUN_RO) => Err(AclViolation::denied_command(b"eval")),
            Some(Id::CALL_KEYSPACE) => {
                let command = Command::for_client(args[1])
                    .ok_or_else(|| AclViolation::denied_command(args[1]))?;
                authorize(user, command, &args[1..])
            }
            _ => check_call(user, args),
        }
    })
}

/// Encodes a user's permissions for a script; empty for an unrestricted user.
pub(super) fn encode_permissions(user: &User) -> Vec<u8> {
    if user.has_all_permissions() {
        return Vec::new();
    }
    let ((root, others), mut grants) = (user.selectors(), call_of([user.name()]));
    for selector in [root].into_iter().chain(others) {
        let (mut allowed, mut denied) = (Vec::new(), Vec::new());
        // Scripts can call only those subcommands that have keys.
        let commands = Command::all_with_subcommands();
        let commands = commands.filter(|it| !it.is_subcommand() || !it.keys.is_empty());
        let requests = commands.map(|it| (it.name, CommandRequest::by_name(it)));
        for (name, request) in requests.chain([(ADMIN_GRANT, CommandRequest::for_admin())]) {
            let names = if selector.permits(request) { &mut allowed } else { &mut denied };
            names.push(name.to_owned());
        }
        let mut patterns = [selector.key_rules(), selector.channel_rules()].concat();
        // Shorten `%RW~*` to the equivalent `~*`, the only form that scripts' ACL checks recognize as "all keys".
        if let Some(all) = patterns.iter_mut().find(|pattern| *pattern == b"%RW~*") {
            *all = b"~*".to_vec();
        }
        Grants::push_selector(&mut grants, &allowed, &denied, &patterns);
    }
    grants
}

/// Checks the permissions for an encoded transaction: `EXEC count (key sign)* call*`.
fn check_transaction(user: &User, args: &[&[u8]]) -> Result<(), AclViolation> {
    authorize(user, Id::EXEC.command(), &args[..1])?;
    let count = args.get(1).and_then(|count| str::from_utf8(count).ok()?.parse::<usize>().ok());
    let parts = count.and_then(|count| args[2..].split_at_checked(count.checked_mul(2)?));
    let malformed = || AclViolation::denied_command(b"exec");
    let (watched, calls) = parts.ok_or_else(malformed)?;
    check_watched_keys(user, watched)?;
    let mut calls = calls.iter().map(|call| arguments_of(call).ok_or_else(malformed));
    calls.try_for_each(|call| check_nested_call(user, &call?))
}

fn check_watched_keys(user: &User, pairs: &[&[u8]]) -> Result<(), AclViolation> {
    let mut keys = pairs.iter().step_by(2);
    keys.try_for_each(|key| authorize(user, Id::WATCH.command(), &[b"WATCH", key]))
}

/// Checks a call inside `EXEC` or `ONCE`. Commands that hold others do not nest, which bounds the recursion.
fn check_nested_call(user: &User, args: &[&[u8]]) -> Result<(), AclViolation> {
    let is_named = |id: Id| id.command().is_named(args[0]);
    if args[0].eq_ignore_ascii_case(b"BLOCK") || is_named(Id::EXEC) || is_named(Id::ONCE) {
        return Err(AclViolation::denied_command(args[0]));
    }
    check_call(user, args)
}

impl AclViolation {
    pub(super) fn denied_command(name: &[u8]) -> Self {
        Self::new(DenialReason::Command, &name.to_ascii_lowercase())
    }

    fn from_missing_permission(need: Need<'_>) -> Self {
        match need {
            Need::Key(key, _) | Need::AllKeys(key) => Self::new(DenialReason::Key, key),
            Need::Prefix(prefix, _) => Self {
                own_error: Some(PREFIX_DENIED.to_owned()),
                ..Self::new(DenialReason::Key, prefix)
            },
            Need::Channel(name) | Need::Channels(name) => Self::new(DenialReason::Channel, name),
        }
    }

    fn new(reason: DenialReason, object: &[u8]) -> Self {
        Self { reason, denied_name: object.to_vec(), is_check_too_slow: false, own_error: None }
    }

    /// The reason for the refusal, as `ACL DRYRUN` gives it.
    pub(crate) fn explanation(&self, user: &User) -> String {
        if self.is_check_too_slow {
            return ACL_CHECK_TOO_SLOW.to_owned();
        }
        let [name, object] = [user.name(), &self.denied_name].map(String::from_utf8_lossy);
        let verb = if self.reason == DenialReason::Command { "run" } else { "access" };
        let noun = self.reason.name();
        format!("User {name} has no permissions to {verb} the '{object}' {noun}")
    }

    /// The error that the client gets.
    pub(super) fn error(&self, user: &User) -> String {
        match self.reason {
            _ if let Some(error) = &self.own_error => error.clone(),
            DenialReason::Key | DenialReason::Channel if !self.is_check_too_slow => {
                format!("NOPERM No permissions to access a {}", self.reason.name())
            }
            _ => format!("NOPERM {}", self.explanation(user)),
        }
    }

    pub(super) fn into_event(self, user: &User, context: &'static str) -> DenialEvent {
        let user = user.name().to_vec();
        DenialEvent { reason: self.reason, context, object: self.denied_name, user }
    }
}
