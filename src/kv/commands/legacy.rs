//! Decides which commands a node accepts when out of memory in cluster versions 1 to 3, whose log entries carry no
//! memory limit.

use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::{Command, Flags, Id};
use sunstar_txn::Step;
use sunstar_txn::envelope::Envelope;
use sunstar_txn::envelope::StepCall::{Malformed, ReleasePipelineLock, RunUnderLock};

/// Returns whether a call removes data, continues a blocking wait or is a script with `allow-oom`. Before cluster
/// version 4, no other call is accepted when memory is full.
pub fn is_allowed_when_full(call: &[u8]) -> bool {
    let args = arguments_of(call).unwrap_or_default();
    let args = unscoped(match Envelope::read(&args) {
        Some(
            Envelope::TxnStep(RunUnderLock { call, .. })
            | Envelope::BlockingWait { subcommand: b"START", call, .. },
        ) => call,
        _ => &args,
    });
    match args {
        _ if let Some(Envelope::TxnStep(step)) = Envelope::read(args) => {
            matches!(step, ReleasePipelineLock(_) | Malformed(Some(Step::Release)))
        }
        [b"BLOCK", b"RENEW" | b"CANCEL" | b"RETURN" | b"PUSH", ..] => true,
        [name, rest @ ..] => Command::by_call_name(name).is_some_and(|it| match (it.id, rest) {
            (Id::CALL_RUN, [b"allow-oom", ..]) | (Id::CALL_REGISTRY, [b"FORGET", ..]) => true,
            _ if it.has(Flags::ELEMENTS) => !it.has(Flags::READONLY | Flags::DENYOOM),
            _ => it.has(Flags::REMOVES_KEYS),
        }),
        [] => false,
    }
}
