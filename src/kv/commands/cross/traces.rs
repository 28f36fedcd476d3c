//! Holds and decisions as an operator is told of them after a lost majority: with commands and keys, but no values.

use sunstar_base::call::arguments_of;
use sunstar_base::cross::{Transaction, slots_of, take_argument};
use sunstar_base::scope::Scope;
use sunstar_base::traces::Trace;
use sunstar_commands::{Command, Id};

use super::hold::Hold;
use crate::calls::Args;
use crate::slot_tables::{SlotTables, transaction_of};

/// So many writes of a hold are named, each with so many keys, and so many bytes of each key.
const NAMED_MAX: usize = 8;
const KEY_BYTES_MAX: usize = 100;

pub(crate) fn traces_in(tables: &SlotTables) -> impl Iterator<Item = (Transaction, Trace)> {
    tables.unfinished_records().filter_map(|(slots, is_hold, record)| {
        let bytes = record.text()?.bytes();
        let trace = if is_hold {
            let writes = describe_all(&Hold::decode(&bytes, None)?.writes);
            Trace::Hold { first: *slots.start(), last: *slots.end(), writes }
        } else {
            Trace::Decision(slots_of(bytes.get(Transaction::BYTES..)?)?)
        };
        Some((transaction_of(record)?, trace))
    })
}

fn describe_all(mut writes: &[u8]) -> String {
    list(std::iter::from_fn(|| take_argument(&mut writes)).filter_map(describe), ", ")
}

/// Nothing of the check of a watched key, which changes no key.
fn describe(request: &[u8]) -> Option<String> {
    let args = arguments_of(request)?;
    let (scope, all) = Scope::default().enter(&args);
    let command = Command::of_call(all[0]).filter(|it| it.accepts(all.len()))?;
    let what = match command.id {
        Id::CALL_EXEC => return None,
        Id::CALL_KEYSPACE => list(all[1..].iter().map(|word| shown(word)), " "),
        _ => {
            let keys = Args { command, all }.keys().map(|key| format!("\"{}\"", shown(key)));
            format!("{} {}", shown(all[0]), list(keys, " "))
        }
    };
    Some(if scope.database == 0 { what } else { format!("{what} in database {}", scope.database) })
}

fn list(mut items: impl Iterator<Item = String>, between: &str) -> String {
    let mut named: Vec<_> = items.by_ref().take(NAMED_MAX).collect();
    named.extend(
        Some(items.count()).filter(|&more| more > 0).map(|more| format!("and {more} more")),
    );
    named.join(between)
}

fn shown(word: &[u8]) -> String {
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
        assert_eq!(describe_all(&call_of(requests.map(|it| call_of(it.split(' '))))), expected);
    }
}
