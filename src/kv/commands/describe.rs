//! Describes commands for an operator: with names and keys, but no values.

use sunstar_base::call::arguments_of;
use sunstar_base::scope::Scope;
use sunstar_base::stage::STAGE;
use sunstar_commands::{Command, Id};
use sunstar_txn::GROUPED;
use sunstar_txn::encoding::take_argument;
use sunstar_txn::envelope::Envelope::{self, BlockingWait};
use sunstar_txn::envelope::StepCall::{Commit, Prepare, PrepareCommands, TryExecute};
use sunstar_txn::guests::JOIN_TXN_SUBCOMMAND;

use crate::api::command::Operation;
use crate::calls::Args;
use crate::calls::arguments::split_watches_and_calls;

/// A description lists at most `LISTED_ITEMS_MAX` commands and keys per command, and `KEY_BYTES_MAX` bytes of each key.
const LISTED_ITEMS_MAX: usize = 8;
const KEY_BYTES_MAX: usize = 100;

/// The nesting depth up to which calls are described.
const CALL_NESTING_MAX: u32 = 8;

impl Operation<'_> {
    /// Returns a one-line description for logging, with command names and keys but no values.
    pub fn describe(&self) -> String {
        let name = match *self {
            Self::Put { .. } => "SET",
            Self::Append { .. } => "APPEND",
            Self::Delete { .. } => "DEL",
            Self::CompareAndSet { .. } => "compare and set",
            Self::Increment { .. } => "INCRBY",
            Self::Compare { .. } => "compare",
            Self::Call { args, .. } => return describe_nested_calls([args].into_iter(), 0),
        };
        format!("{name} \"{}\"", escape_truncated(self.key()))
    }
}

fn describe_nested_calls<'a>(calls: impl Iterator<Item = &'a [u8]>, depth: u32) -> String {
    let texts = calls.map(|call| describe_call(&arguments_of(call).unwrap_or_default(), depth + 1));
    join_truncated(texts, ", ")
}

/// Describes a call, skipping the envelopes that gateways wrap around a client's command.
fn describe_call(args: &[&[u8]], depth: u32) -> String {
    let (scope, all) = Scope::default().enter(args);
    let description = match all {
        _ if depth > CALL_NESTING_MAX => "...".to_owned(),
        [] => "a malformed call".to_owned(),
        _ if let Some(envelope) = Envelope::read(all) => describe_envelope(&envelope, all, depth),
        [name @ (STAGE | b"BLOCK"), step, ..] => {
            format!("{} {}", escape_truncated(name), escape_truncated(step))
        }
        [b"EXEC", rest @ ..] => {
            let calls = split_watches_and_calls(rest).unwrap_or_default().1.iter();
            format!("EXEC: {}", describe_nested_calls(calls.copied(), depth))
        }
        [name, ..] => describe_command(all).unwrap_or_else(|| escape_truncated(name)),
    };
    append_database(description, scope)
}

/// Describes an internal wrapper call, such as `ONCE`. `all`: the arguments that `envelope` was decoded from.
fn describe_envelope(envelope: &Envelope<'_>, all: &[&[u8]], depth: u32) -> String {
    let inner = |call| describe_call(call, depth + 1);
    let content = match *envelope {
        Envelope::AtMostOnce(call) => return format!("ONCE {}", inner(call)),
        _ if let Some(call) = envelope.wrapped_call() => return inner(call),
        Envelope::ScriptSources(_, call)
        | Envelope::ServeWaiters(_, call)
        | BlockingWait { subcommand: b"START", call, .. }
        | BlockingWait { subcommand: JOIN_TXN_SUBCOMMAND, call: [_, call @ ..], .. } => {
            return inner(call);
        }
        BlockingWait { subcommand: b"PUSH", .. } => return "BLOCK PUSH".to_owned(),
        BlockingWait { subcommand, call, .. } => {
            return format!("BLOCK {}: {}", escape_truncated(subcommand), inner(call));
        }
        Envelope::MultiClientCalls(calls) => {
            return describe_nested_calls(calls.iter().copied(), depth);
        }
        Envelope::TxnStep(TryExecute { call, .. }) => inner(call),
        Envelope::TxnStep(PrepareCommands(_, requests, _)) => describe_requests(requests),
        Envelope::TxnStep(Prepare(header, body, _) | Commit { header, body, .. }) => {
            let is_grouped = header.covers_all_slots_in_group;
            let plans =
                if is_grouped { arguments_of(body).unwrap_or_default() } else { vec![body] };
            let writes = plans.into_iter().filter_map(|plan| arguments_of(plan)?.get(3).copied());
            describe_requests(&writes.collect::<Vec<_>>().concat())
        }
        Envelope::TxnStep(_) => {
            return join_truncated(all.iter().take(2).map(|word| escape_truncated(word)), " ");
        }
        _ => return escape_truncated(all[0]),
    };
    format!("CROSS {}: {content}", escape_truncated(all[1 + usize::from(all[1] == GROUPED)]))
}

/// Returns a one-line description of the encoded requests that a transaction has prepared in a slot.
pub(super) fn describe_requests(mut requests: &[u8]) -> String {
    let describe = |request| {
        let args = arguments_of(request)?;
        let (scope, all) = Scope::default().enter(&args);
        Some(append_database(describe_command(all)?, scope))
    };
    join_truncated(std::iter::from_fn(|| take_argument(&mut requests)).filter_map(describe), ", ")
}

/// Formats a command's name and keys for an operator. `None` for a `WATCH` check, which changes no key.
fn describe_command(all: &[&[u8]]) -> Option<String> {
    let ([b"INSTALL", _, _, _, _, all @ ..] | [b"VACATE", _, all @ ..] | all) = all;
    let command = Command::from_call(all).filter(|it| it.arity_ok(all.len()))?;
    let name = match command.id {
        Id::CALL_EXEC => return None,
        Id::CALL_KEYSPACE => {
            return Some(join_truncated(all[1..].iter().map(|word| escape_truncated(word)), " "));
        }
        Id::CALL_RUN | Id::CALL_RUN_RO if all[3].is_empty() => "EVAL".to_owned(),
        Id::CALL_RUN | Id::CALL_RUN_RO => format!("FCALL {}", escape_truncated(all[3])),
        _ => escape_truncated(all[0]),
    };
    let keys = Args { command, all }.keys().map(|key| format!("\"{}\"", escape_truncated(key)));
    Some(format!("{name} {}", join_truncated(keys, " ")).trim_end().to_owned())
}

fn append_database(what: String, scope: Scope) -> String {
    if scope.database == 0 { what } else { format!("{what} in database {}", scope.database) }
}

fn join_truncated(mut items: impl Iterator<Item = String>, separator: &str) -> String {
    let mut named: Vec<_> = items.by_ref().take(LISTED_ITEMS_MAX).collect();
    let more = items.count();
    named.extend((more > 0).then(|| format!("and {more} more")));
    named.join(separator)
}

fn escape_truncated(word: &[u8]) -> String {
    let (head, rest) = word.split_at(word.len().min(KEY_BYTES_MAX));
    format!("{}{}", head.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;

    use super::*;

    #[test]
    fn writes_are_described_without_their_values() {
        let long = format!("DEL {}", "k".repeat(101));
        let requests = [
            "EXEC 1 w 5",
            "IN 3 SET a\n secret",
            "SET",
            "KEYSPACE SWAPDB 0 1",
            "DEL 1 2 3 4 5 6 7 8 9",
            &long,
        ];
        let expected = format!(
            r#"SET "a\n" in database 3, SWAPDB 0 1, DEL "1" "2" "3" "4" "5" "6" "7" "8" and 1 more, DEL "{}...""#,
            "k".repeat(100)
        );
        assert_eq!(
            describe_requests(&call_of(requests.map(|it| call_of(it.split(' '))))),
            expected
        );
    }
}
