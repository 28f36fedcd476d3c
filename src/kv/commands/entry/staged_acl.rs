//! Checks ACL permissions for a large command that a native client uploaded in pieces, once it is reassembled.

use sunstar_base::ReplayRules;
use sunstar_base::call::arguments_of;
use sunstar_base::stage::operations_of;
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::command_of_operation;
use sunstar_commands::{Command, Id};
use sunstar_meter as meter;
use sunstar_txn::envelope::Envelope;

use crate::calls::arguments::split_watches_and_calls;
use crate::calls::failure::{Failure, static_error};
use crate::calls::{Outcome, work};

const DENIED_ERROR: Failure = static_error(sunstar_base::signal::DENIED);

/// Checks the permissions for a command that was uploaded in pieces. Only native operations and commands on keys
/// (alone, in a transaction or in `ONCE`) can be allowed.
pub(super) fn check_permissions(grants: &[u8], args: &[&[u8]], rules: ReplayRules) -> Outcome {
    let permissions =
        Permissions { grants: Grants::read(grants, rules), encoded_len: grants.len() };
    if let Some(operations) = operations_of(args) {
        return operations.iter().try_for_each(|operation| {
            let (command, args, count) =
                command_of_operation(operation.kind, operation.key).ok_or(DENIED_ERROR)?;
            permissions.check_command(command, &args[..count])
        });
    }
    match (Command::by_call_name(args[0]).ok_or(DENIED_ERROR)?.id, args) {
        (Id::CALL_EXEC, [_, _, ..]) => {
            let (watched, calls) = split_watches_and_calls(&args[1..]).ok_or(DENIED_ERROR)?;
            permissions.check_command(Id::EXEC.command(), &args[..1])?;
            for [key, _] in watched {
                permissions.check_command(Id::WATCH.command(), &[b"WATCH", key])?;
            }
            calls.iter().try_for_each(|call| {
                permissions.check_key_command(&arguments_of(call).ok_or(DENIED_ERROR)?)
            })
        }
        (Id::CALL_ONCE, _)
            if let Some(Envelope::AtMostOnce(inner @ [_, ..])) = Envelope::read(args) =>
        {
            permissions.check_command(Id::ONCE.command(), args)?;
            permissions.check_key_command(inner)
        }
        _ => permissions.check_key_command(args),
    }
}

struct Permissions<'a> {
    grants: Grants<'a>,
    encoded_len: usize,
}

impl Permissions<'_> {
    fn check_key_command(&self, args: &[&[u8]]) -> Outcome {
        let command = Command::from_call(args).filter(|it| it.id.is_keyed());
        self.check_command(command.ok_or(DENIED_ERROR)?, args)
    }

    fn check_command(&self, command: &Command, args: &[&[u8]]) -> Outcome {
        let needs: Vec<_> = command.permissions(args).collect();
        meter::charge_bytes(0, self.encoded_len * (1 + needs.len()));
        work::check_work_limits(0)?;
        self.grants.check(command.name.as_bytes(), &needs).map_err(|_| DENIED_ERROR)
    }
}
