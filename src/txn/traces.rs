//! Records of unfinished transactions, which groups report during recovery from a lost quorum (`schema/across.md`).

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};

use crate::encoding::{bytes_of, slots_of, take_slot};
use crate::transaction::Transaction;

/// The size limit of a group's report of unfinished transactions, which must fit in one message.
const TRACES_BYTES_MAX: usize = 2 << 20;

/// Past this many bytes, a report of unfinished transactions omits their commands, to leave space for their slots.
const DETAILED_TRACES_BYTES_MAX: usize = 512 << 10;

/// A record of an unfinished transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trace {
    /// The transaction is prepared in one slot, or in the range from `first` to `last`.
    Hold {
        /// The first slot of the range that the transaction has locked. This slot stores its prepared writes.
        first: Slot,
        /// The last slot of the range, or `first` if only one slot is prepared.
        last: Slot,
        /// A human-readable description of the prepared commands and their keys, for the operator.
        writes: String,
    },
    /// The two-phase commit was decided as committed, so these slots must apply their prepared writes.
    Decision(Vec<Slot>),
}

/// Encodes as many records of unfinished transactions as fit in one message.
pub fn encode(traces: impl Iterator<Item = (Transaction, Trace)>) -> Vec<u8> {
    let mut all = Vec::new();
    for (transaction, trace) in traces {
        let rest = match trace {
            Trace::Hold { first, last, writes } => {
                let writes =
                    if all.len() < DETAILED_TRACES_BYTES_MAX { writes.as_bytes() } else { &[] };
                [b"#", &bytes_of(&[first, last])[..], writes].concat()
            }
            Trace::Decision(slots) => [b"^", &bytes_of(&slots)[..]].concat(),
        };
        if all.len() + size_of::<u32>() + Transaction::BYTES + rest.len() <= TRACES_BYTES_MAX {
            push_argument(&mut all, &[&transaction.to_bytes()[..], &rest].concat());
        }
    }
    all
}

/// Decodes the records that [`encode`] wrote. Skips malformed ones, so that they cannot delay a recovery.
pub fn decode(bytes: &[u8]) -> impl Iterator<Item = (Transaction, Trace)> {
    arguments_of(bytes).into_iter().flatten().filter_map(|mut bytes| {
        let transaction = Transaction::take(&mut bytes)?;
        let trace = match bytes.split_first()? {
            (b'#', mut rest) => {
                let (first, last) = (take_slot(&mut rest)?, take_slot(&mut rest)?);
                Trace::Hold { first, last, writes: String::from_utf8_lossy(rest).into_owned() }
            }
            (b'^', rest) => Trace::Decision(slots_of(rest)?),
            _ => return None,
        };
        Some((transaction, trace))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_prepares_round_trip_and_the_first_keep_their_writes() {
        let home = Slot::default();
        let transaction = Transaction { since: 1, nonce: 2, home, fence: 3, lease_ms: 4, joins: 0 };
        let hold = |first| Trace::Hold { first, last: first, writes: "SET k ".repeat(50) };
        let mut input = vec![Trace::Decision(Slot::all().collect())];
        input.extend(Slot::all().map(hold));
        let bytes = encode(input.iter().map(|it| (transaction, it.clone())));
        let (transactions, traces): (Vec<_>, Vec<_>) = decode(&bytes).unzip();
        assert_eq!(transactions, vec![transaction; input.len()]);
        assert_eq!(traces[..100], input[..100]);
        assert_eq!(decode(&bytes[..bytes.len() - 1]).count(), 0);
    }
}
