//! The results of history checks, and their human-readable form.

use std::fmt::{self, Write as _};

use super::record::{Operation, Outcome, Place, Record, Status};

/// The result of one check.
#[derive(Clone, Debug, Default)]
pub struct CheckReport {
    /// The check's name.
    pub name: &'static str,
    /// The number of command replies in the history that were checked.
    pub checked: u64,
    /// The number of command replies that the checker could prove neither valid nor invalid.
    pub undecided_answers: u64,
    /// The violations found.
    pub contradictions: Vec<Contradiction>,
    /// The keys left unchecked because the linearizability search reached its step limit.
    pub unfinished_keys: Vec<Vec<u8>>,
}

/// A set of history records that contradict each other.
#[derive(Clone, Debug)]
pub struct Contradiction {
    /// A sentence that explains the contradiction.
    pub text: String,
    /// The recorded client operations that contradict each other.
    pub records: Vec<Record>,
}

impl CheckReport {
    /// Creates an empty result for the named check.
    pub fn new(name: &'static str) -> Self {
        Self { name, ..Self::default() }
    }

    /// Whether the check finished and found no violation.
    pub fn is_clean(&self) -> bool {
        self.contradictions.is_empty() && self.unfinished_keys.is_empty()
    }

    /// Records that `records` contradict each other.
    pub(super) fn add_contradiction<'a>(
        &mut self,
        text: impl Into<String>,
        records: impl IntoIterator<Item = &'a Record>,
    ) {
        let records = records.into_iter().cloned().collect();
        self.contradictions.push(Contradiction { text: text.into(), records });
    }
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.text)?;
        self.records.iter().try_for_each(|record| write!(f, "\n    {record}"))
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, checked, undecided_answers, contradictions, unfinished_keys } = self;
        write!(f, "{name:<8} {checked:>9} answers")?;
        if *undecided_answers > 0 {
            write!(f, ", {undecided_answers} not decided")?;
        }
        match contradictions.len() {
            0 if unfinished_keys.is_empty() => write!(f, ", nothing contradicts")?,
            0 => {}
            count => write!(f, ", {count} contradictions")?,
        }
        if !unfinished_keys.is_empty() {
            write!(f, ", UNFINISHED for {} keys:", unfinished_keys.len())?;
            for key in unfinished_keys.iter().take(PRINTED_FINDINGS_MAX) {
                write!(f, " {}", quote(key))?;
            }
        }
        for contradiction in contradictions.iter().take(PRINTED_FINDINGS_MAX) {
            write!(f, "\n  {contradiction}")?;
        }
        match contradictions.len().saturating_sub(PRINTED_FINDINGS_MAX) {
            0 => Ok(()),
            more => write!(f, "\n  … and {more} more"),
        }
    }
}

const PRINTED_FINDINGS_MAX: usize = 8;

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, operation, invoked, completed, outcome, .. } = self;
        write!(f, "client {client} [{}..{}] {operation} {}", invoked.0, completed.0, quote(key))?;
        match outcome {
            Outcome::Applied(answer) => {
                write!(f, " -> {}", answer.status.name())?;
                if answer.number != 0 {
                    write!(f, " {}", answer.number)?;
                }
                if let Some(value) = &answer.value {
                    write!(f, " {}", quote(value))?;
                }
                if answer.place.is_known() { write!(f, " at {}", answer.place) } else { Ok(()) }
            }
            Outcome::Rejected { reason } => write!(f, " -> rejected: {reason}"),
            Outcome::Unknown { reason } => write!(f, " -> unknown: {reason}"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => write!(f, "get"),
            Self::Put { value } => write!(f, "put {} to", quote(value)),
            Self::Append { value } => write!(f, "append {} to", quote(value)),
            Self::Delete => write!(f, "delete"),
            Self::CompareAndSet { expected, value } => match expected {
                Some(expected) => write!(f, "set {} for {} in", quote(value), quote(expected)),
                None => write!(f, "set {} for nothing in", quote(value)),
            },
            Self::Increment { delta } => write!(f, "add {delta} to"),
            Self::Compare { expected } => match expected {
                Some(expected) => write!(f, "compare {} with", quote(expected)),
                None => write!(f, "compare nothing with"),
            },
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}.{}", self.group, self.index, self.position)
    }
}

impl Status {
    /// Returns the status's name in history files and messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "ok",
            Self::NotFound => "not_found",
            Self::CompareFailed => "compare_failed",
            Self::NotANumber => "not_a_number",
            Self::Overflow => "overflow",
            Self::ValueTooLarge => "value_too_large",
        }
    }
}

/// Quotes and escapes bytes for display, omitting the middle of long values.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    let hidden = bytes.len().checked_sub(BYTES_SHOWN_MAX).filter(|&hidden| hidden > 0);
    let (head, tail) = match hidden {
        None => (bytes, &[][..]),
        Some(_) => (&bytes[..BYTES_SHOWN_MAX / 2], &bytes[bytes.len() - BYTES_SHOWN_MAX / 2..]),
    };
    write!(out, "{}", head.escape_ascii()).expect("memory");
    if let Some(hidden) = hidden {
        write!(out, "… {hidden} bytes …{}", tail.escape_ascii()).expect("memory");
    }
    out.push('"');
    out
}

const BYTES_SHOWN_MAX: usize = 80;

pub(super) fn format_value(held: Option<&[u8]>) -> String {
    held.map_or_else(|| "nothing".to_owned(), quote)
}

#[cfg(test)]
mod tests {
    use sunstar_base::{Sequence, SessionId, Time};

    use super::*;

    #[test]
    fn a_record_reads_like_a_sentence() {
        let place =
            Place { group: sunstar_base::GroupId(1), index: sunstar_base::Index(9), position: 4 };
        let answer = super::super::Answer { status: Status::Done, number: 12, value: None, place };
        let record = Record {
            client: 3,
            session: SessionId(1),
            sequence: Sequence(1),
            key: b"k".to_vec(),
            operation: Operation::Append { value: b"a\n".to_vec() },
            invoked: Time(10),
            completed: Time(20),
            outcome: Outcome::Applied(answer),
        };
        let expected = r#"client 3 [10..20] append "a\n" to "k" -> ok 12 at g1:9.4"#;
        assert_eq!(record.to_string(), expected);
    }

    #[test]
    fn long_values_are_abbreviated_in_the_middle() {
        assert_eq!(quote(&[b'x'; 81]), format!("\"{0}… 1 bytes …{0}\"", "x".repeat(40)));
    }
}
