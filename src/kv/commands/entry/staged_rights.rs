//! Checks a staged call of a restricted native client, which no node has seen whole, against the rights that it carries.

use sunstar_base::call::arguments_of;
use sunstar_base::stage::operations_of;
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::command_of_operation;
use sunstar_commands::{Command, Id};
use sunstar_meter as meter;
use sunstar_txn::envelope::Envelope;

use crate::calls::arguments::split_exec;
use crate::calls::failure::{Failure, fixed};
use crate::calls::{Outcome, work};

const DENIED: Failure = fixed(sunstar_base::signal::DENIED);

/// Checks the rights for a staged call. Only commands on keys, alone, in a transaction or in `ONCE`, and native operations
/// can be permitted.
pub(super) fn check(grants: &[u8], args: &[&[u8]]) -> Outcome {
    let rights = Rights { grants: Grants::read(grants), bytes: grants.len() };
    if let Some(operations) = operations_of(args) {
        return operations.iter().try_for_each(|operation| {
            let (command, args, count) =
                command_of_operation(operation.kind, operation.key).ok_or(DENIED)?;
            rights.permit(command, &args[..count])
        });
    }
    match (Command::of_call(args[0]).ok_or(DENIED)?.id, args) {
        (Id::CALL_EXEC, [_, _, ..]) => {
            let (watched, calls) = split_exec(&args[1..]).ok_or(DENIED)?;
            rights.permit(Id::EXEC.command(), &args[..1])?;
            for [key, _] in watched {
                rights.permit(Id::WATCH.command(), &[b"WATCH", key])?;
            }
            calls
                .iter()
                .try_for_each(|call| rights.permit_keyed(&arguments_of(call).ok_or(DENIED)?))
        }
        (Id::CALL_ONCE, _) if let Some(Envelope::Once(inner @ [_, ..])) = Envelope::read(args) => {
            rights.permit(Id::ONCE.command(), args)?;
            rights.permit_keyed(inner)
        }
        _ => rights.permit_keyed(args),
    }
}

struct Rights<'a> {
    grants: Grants<'a>,
    bytes: usize,
}

impl Rights<'_> {
    fn permit_keyed(&self, args: &[&[u8]]) -> Outcome {
        let command = Command::executed_for(args).filter(|it| it.id.is_keyed());
        self.permit(command.ok_or(DENIED)?, args)
    }

    fn permit(&self, command: &Command, args: &[&[u8]]) -> Outcome {
        let needs: Vec<_> = command.needs(args).collect();
        meter::charge_bytes(0, self.bytes * (1 + needs.len()));
        work::check(0)?;
        self.grants.check(command.name.as_bytes(), &needs).map_err(|_| DENIED)
    }
}
