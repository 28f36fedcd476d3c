//! Histories as files: JSON Lines, described in `schema/history.md`.

use std::borrow::Cow;
use std::io::{BufRead, Read, Write};

use serde::Deserialize;
use sunstar_base::{GroupId, Index, Sequence, SessionId, Time};

use super::record::{Answer, Begun, Operation, Outcome, Place, Record, Status};

const FORMAT_VERSION: u64 = 2;

/// The size limit of the first line. Without it, a wrong file that has no line ends would be read whole.
const HEADER_BYTES_MAX: u64 = 64 << 10;

/// Writes a history.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    /// A reused buffer for the current line.
    line: Vec<u8>,
}

/// An error in reading or joining histories.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// A line is malformed.
    #[error("line {line}: {cause}")]
    MalformedLine {
        /// The line number, starting at 1.
        line: u64,
        /// A description of the error and of the expected content.
        cause: String,
    },
    /// Two histories cannot be joined, because they use different clocks.
    #[error(
        "their times are of different clocks ({0} and {1}): only histories taken on one machine, since \
         it was started, can be checked together"
    )]
    ClockMismatch(String, String),
}

/// A history parsed from a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The ID of the clock that all timestamps refer to.
    pub clock_id: String,
    /// The commands, as their clients observed them.
    pub records: Vec<Record>,
}

impl<W: Write> Writer<W> {
    /// Writes the header of a history whose timestamps refer to `clock`.
    ///
    /// # Errors
    /// If writing fails.
    pub fn new(mut out: W, clock: &str) -> std::io::Result<Self> {
        let clock = serde_json::Value::from(clock);
        writeln!(out, "{{\"sunstar_history\":{FORMAT_VERSION},\"clock\":{clock}}}")?;
        Ok(Self { out, line: Vec::new() })
    }

    /// Adds a record.
    ///
    /// # Errors
    /// If writing fails.
    pub fn write(&mut self, record: &Record) -> std::io::Result<()> {
        self.line.clear();
        write_line(&mut self.line, record)?;
        self.out.write_all(&self.line)
    }

    /// Flushes the underlying writer.
    ///
    /// # Errors
    /// If flushing fails.
    pub fn flush(&mut self) -> std::io::Result<()> {
        self.out.flush()
    }

    /// Flushes and returns the underlying writer.
    ///
    /// # Errors
    /// If flushing fails.
    pub fn finish(mut self) -> std::io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }
}

fn write_line(line: &mut Vec<u8>, record: &Record) -> std::io::Result<()> {
    let Record { client, session, sequence, key, operation, invoked, completed, outcome } = record;
    write!(line, "{{\"client\":{client}")?;
    if session.0 != 0 {
        write!(line, ",\"session\":{},\"sequence\":{}", session.0, sequence.0)?;
    }
    write!(line, ",\"op\":\"{}\"", operation.name())?;
    write_escaped_field(line, "key", key)?;
    match operation {
        Operation::Get | Operation::Delete => {}
        Operation::Put { value } | Operation::Append { value } => {
            write_escaped_field(line, "value", value)?;
        }
        Operation::CompareAndSet { expected, value } => {
            write_escaped_field(line, "value", value)?;
            if let Some(expected) = expected {
                write_escaped_field(line, "expected", expected)?;
            }
        }
        Operation::Increment { delta } => write!(line, ",\"delta\":{delta}")?,
        Operation::Compare { expected } => {
            if let Some(expected) = expected {
                write_escaped_field(line, "expected", expected)?;
            }
        }
    }
    write!(line, ",\"from\":{},\"to\":{}", invoked.0, completed.0)?;
    let mut failed = |name: &str, reason: &str| {
        let reason = serde_json::Value::from(reason);
        write!(line, ",\"outcome\":\"{name}\",\"reason\":{reason}")
    };
    match outcome {
        Outcome::Rejected { reason } => failed("rejected", reason)?,
        Outcome::Unknown { reason } => failed("unknown", reason)?,
        Outcome::Applied(Answer { status, number, value, place }) => {
            write!(line, ",\"outcome\":\"{}\"", status.name())?;
            if *number != 0 {
                write!(line, ",\"number\":{number}")?;
            }
            if let Some(value) = value {
                write_escaped_field(line, "read", value)?;
            }
            if place.is_known() {
                let Place { group, index, position } = place;
                write!(line, ",\"place\":[{},{},{position}]", group.0, index.0)?;
            }
        }
    }
    line.extend_from_slice(b"}\n");
    Ok(())
}

fn write_escaped_field(line: &mut Vec<u8>, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    write!(line, ",\"{name}\":\"")?;
    for &byte in bytes {
        if (b' '..=b'~').contains(&byte) && !matches!(byte, b'"' | b'%' | b'\\') {
            line.push(byte);
        } else {
            write!(line, "%{byte:02X}")?;
        }
    }
    line.push(b'"');
    Ok(())
}

impl History {
    /// Reads a history.
    ///
    /// # Errors
    /// If it cannot be read, or a line is not as `schema/history.md` says.
    pub fn read(mut input: impl BufRead) -> Result<Self, HistoryError> {
        let mut history: Option<Self> = None;
        let mut text = Vec::new();
        for line in 1.. {
            text.clear();
            let limit = if history.is_none() { HEADER_BYTES_MAX } else { u64::MAX };
            let count = input.by_ref().take(limit).read_until(b'\n', &mut text)?;
            if count == 0 || count as u64 == limit {
                break;
            }
            let refuse = |cause: String| HistoryError::MalformedLine { line, cause };
            let Some(text) = text.strip_suffix(b"\n") else {
                return Err(refuse("cut short: no line ends here".to_owned()));
            };
            if let Some(history) = &mut history {
                history.records.push(parse_record(text).map_err(refuse)?);
            } else {
                let clock_id = parse_header(text).map_err(refuse)?;
                history = Some(Self { clock_id, records: Vec::new() });
            }
        }
        let cause = BAD_HEADER_ERROR.to_owned();
        history.ok_or(HistoryError::MalformedLine { line: 1, cause })
    }

    /// Merges a concurrent history into this one, and renumbers its clients to keep them distinct.
    ///
    /// # Errors
    /// If their clocks differ.
    pub fn merge(&mut self, other: Self) -> Result<(), HistoryError> {
        if self.clock_id != other.clock_id {
            return Err(HistoryError::ClockMismatch(self.clock_id.clone(), other.clock_id));
        }
        let clients = self.records.iter().map(|record| record.client + 1).max().unwrap_or(0);
        self.records.extend(other.records.into_iter().map(|record| {
            let client = record.client.saturating_add(clients);
            Record { client, ..record }
        }));
        Ok(())
    }
}

const BAD_HEADER_ERROR: &str = "no history of Sunstar's: its first line would be \
                          {\"sunstar_history\":2,\"clock\":\"…\"}";

/// Parses the header line, and returns its clock ID.
fn parse_header(text: &[u8]) -> Result<String, String> {
    #[derive(Deserialize)]
    struct Header {
        sunstar_history: u64,
        clock: Option<String>,
    }
    let header: Header = serde_json::from_slice(text).map_err(|_| BAD_HEADER_ERROR.to_owned())?;
    if header.sunstar_history != FORMAT_VERSION {
        let version = header.sunstar_history;
        return Err(format!(
            "a history of version {version}; this program reads version {FORMAT_VERSION}"
        ));
    }
    header.clock.ok_or_else(|| BAD_HEADER_ERROR.to_owned())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRecord<'a> {
    client: u64,
    #[serde(default)]
    session: u64,
    #[serde(default)]
    sequence: u64,
    op: &'a str,
    key: &'a str,
    value: Option<&'a str>,
    expected: Option<&'a str>,
    delta: Option<i64>,
    from: u64,
    to: u64,
    outcome: &'a str,
    number: Option<i64>,
    read: Option<&'a str>,
    place: Option<(u32, u64, u32)>,
    #[serde(borrow)]
    reason: Option<Cow<'a, str>>,
}

fn parse_record(text: &[u8]) -> Result<Record, String> {
    let mut line: JsonRecord<'_> = serde_json::from_slice(text).map_err(|error| {
        // Strip the JSON parser's line number, which does not refer to the file.
        let text = error.to_string();
        text.split(" at line").next().unwrap_or_default().to_owned()
    })?;
    let operation = line.decode_operation()?;
    let outcome = line.parse_outcome(&operation)?;
    line.reject_unused_fields()?;
    if line.session == 0 && line.sequence != 0 {
        return Err("`sequence` without the `session` that it counts in".to_owned());
    }
    if line.to < line.from {
        return Err(format!("`to` {} lies before `from` {}", line.to, line.from));
    }
    let key = decode_bytes("key", line.key)?;
    let begun = Begun { client: line.client, key, operation, invoked: Time(line.from) };
    Ok(begun.ended(SessionId(line.session), Sequence(line.sequence), Time(line.to), outcome))
}

impl JsonRecord<'_> {
    fn decode_operation(&mut self) -> Result<Operation, String> {
        let mut value = || {
            let value = self.value.take().ok_or_else(|| missing_field("value", self.op))?;
            decode_bytes("value", value)
        };
        Ok(match self.op {
            "get" => Operation::Get,
            "delete" => Operation::Delete,
            "put" => Operation::Put { value: value()? },
            "append" => Operation::Append { value: value()? },
            "compare_and_set" => {
                let value = value()?;
                let expected = self.expected.take();
                let expected = expected.map(|text| decode_bytes("expected", text)).transpose()?;
                Operation::CompareAndSet { expected, value }
            }
            "compare" => {
                let expected = self.expected.take();
                let expected = expected.map(|text| decode_bytes("expected", text)).transpose()?;
                Operation::Compare { expected }
            }
            "increment" => {
                let delta = self.delta.take().ok_or_else(|| missing_field("delta", self.op))?;
                Operation::Increment { delta }
            }
            other => return Err(format!("`{other}` is no operation")),
        })
    }

    fn parse_outcome(&mut self, operation: &Operation) -> Result<Outcome, String> {
        let reason = |line: &mut Self| line.reason.take().unwrap_or_default().into_owned();
        let status = match self.outcome {
            "rejected" => return Ok(Outcome::Rejected { reason: reason(self) }),
            "unknown" => return Ok(Outcome::Unknown { reason: reason(self) }),
            name => Status::from_name(name).ok_or_else(|| format!("`{name}` is no outcome"))?,
        };
        let (group, index, position) = self.place.take().unwrap_or_default();
        let mut value = None;
        if operation.is_read() && status == Status::Done {
            let read = self.read.take().ok_or_else(|| missing_field("read", "get with `ok`"))?;
            value = Some(decode_bytes("read", read)?);
        }
        let number = self.number.take().unwrap_or(0);
        let place = Place { group: GroupId(group), index: Index(index), position };
        Ok(Outcome::Applied(Answer { status, number, value, place }))
    }

    fn reject_unused_fields(&self) -> Result<(), String> {
        let Self { value, expected, delta, number, read, place, reason, op, outcome, .. } = self;
        let left_over = [
            ("value", value.is_some()),
            ("expected", expected.is_some()),
            ("delta", delta.is_some()),
            ("number", number.is_some()),
            ("read", read.is_some()),
            ("place", place.is_some()),
            ("reason", reason.is_some()),
        ];
        match left_over.iter().find(|(_, is_left)| *is_left) {
            Some((name, _)) => Err(format!("`{name}` does not belong to a {op} with `{outcome}`")),
            None => Ok(()),
        }
    }
}

fn missing_field(field: &str, context: &str) -> String {
    format!("`{field}` is missing, which a {context} has")
}

/// Decodes the percent-encoded `text` of `field`.
fn decode_bytes(field: &str, text: &str) -> Result<Vec<u8>, String> {
    if !text.contains('%') && text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Ok(text.as_bytes().to_vec());
    }
    let refuse = || format!("`{field}` holds something else than printable ASCII and %00 to %FF");
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        if byte == b'%' {
            let (digits, after) = rest.split_at_checked(2).ok_or_else(refuse)?;
            bytes.extend(base16ct::mixed::decode(digits, &mut [0]).map_err(|_| refuse())?);
            rest = after;
        } else if (b' '..=b'~').contains(&byte) {
            bytes.push(byte);
        } else {
            return Err(refuse());
        }
    }
    Ok(bytes)
}

impl Operation {
    /// Returns the operation's name in history files.
    const fn name(&self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put { .. } => "put",
            Self::Append { .. } => "append",
            Self::Delete => "delete",
            Self::CompareAndSet { .. } => "compare_and_set",
            Self::Increment { .. } => "increment",
            Self::Compare { .. } => "compare",
        }
    }
}

impl Status {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "ok" => Self::Done,
            "not_found" => Self::NotFound,
            "compare_failed" => Self::CompareFailed,
            "not_a_number" => Self::NotANumber,
            "overflow" => Self::Overflow,
            "value_too_large" => Self::ValueTooLarge,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{HistoryParams, generate};

    fn encode_records(records: &[Record]) -> Vec<u8> {
        let mut writer = Writer::new(Vec::new(), "virtual").expect("memory");
        for record in records {
            writer.write(record).expect("memory");
        }
        writer.finish().expect("memory")
    }

    #[test]
    fn records_round_trip() {
        let params = HistoryParams {
            operation_count: 2_000,
            key_count: 9,
            client_count: 5,
            group_count: 3,
            distinct_values: 0,
            unknown_per_mille: 100,
            rejected_per_mille: 50,
            seed: 1,
        };
        let mut records = generate(&params);
        for (record, byte) in records.iter_mut().zip((0..=255).cycle()) {
            record.key.push(byte);
        }
        let history = History::read(encode_records(&records).as_slice()).expect("as written");
        assert_eq!(history, History { clock_id: "virtual".to_owned(), records });
    }

    #[test]
    fn the_schema_examples_match_the_writer() {
        let document = include_str!("../../schema/history.md");
        let lines: Vec<&str> =
            document.lines().filter(|line| line.starts_with("{\"client\"")).collect();
        assert_eq!(lines.len(), 3);
        let text =
            format!("{{\"sunstar_history\":2,\"clock\":\"virtual\"}}\n{}\n", lines.join("\n"));
        let history = History::read(text.as_bytes()).expect("as documented");
        assert_eq!(String::from_utf8(encode_records(&history.records)).expect("ASCII"), text);
    }

    #[track_caller]
    fn assert_rejected(text: &str, expected: &str) {
        let error = History::read(text.as_bytes()).expect_err("refused");
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn malformed_lines_are_rejected_with_line_number_and_cause() {
        assert_rejected("", &format!("line 1: {BAD_HEADER_ERROR}"));
        assert_rejected("{\"a\":1}\n", &format!("line 1: {BAD_HEADER_ERROR}"));
        let old = "{\"sunstar_history\":1,\"clock\":\"x\"}\n";
        assert_rejected(old, "line 1: a history of version 1; this program reads version 2");
        let lines = [
            ("{\"client\":0}", "missing field `op`"),
            ("{\"client\":0,\"extra\":0}", "unknown field `extra`, expected one of"),
            (
                r#"{"client":0,"op":"go","key":"k","from":1,"to":2,"outcome":"ok"}"#,
                "`go` is no operation",
            ),
            (
                r#"{"client":0,"op":"put","key":"k","from":1,"to":2,"outcome":"ok"}"#,
                "`value` is missing, which a put has",
            ),
            (
                r#"{"client":0,"op":"get","key":"k","from":1,"to":2,"outcome":"fine"}"#,
                "`fine` is no outcome",
            ),
            (
                r#"{"client":0,"op":"get","key":"k","from":1,"to":2,"outcome":"ok","place":[1,2,0]}"#,
                "`read` is missing, which a get with `ok` has",
            ),
            (
                r#"{"client":0,"op":"get","key":"k","from":1,"to":2,"outcome":"unknown","place":[1,2,0]}"#,
                "`place` does not belong to a get with `unknown`",
            ),
            (
                r#"{"client":0,"op":"get","key":"k","from":3,"to":2,"outcome":"unknown"}"#,
                "`to` 2 lies before `from` 3",
            ),
            (
                r#"{"client":0,"sequence":1,"op":"get","key":"k","from":1,"to":2,"outcome":"unknown"}"#,
                "`sequence` without the `session` that it counts in",
            ),
            (
                r#"{"client":0,"op":"get","key":"%4","from":1,"to":2,"outcome":"unknown"}"#,
                "`key` holds something else than printable ASCII and %00 to %FF",
            ),
        ];
        for (line, cause) in lines {
            let text = format!("{{\"sunstar_history\":2,\"clock\":\"x\"}}\n{line}\n");
            let error = History::read(text.as_bytes()).expect_err("refused").to_string();
            assert!(error.starts_with(&format!("line 2: {cause}")), "{error}");
        }
    }

    #[test]
    fn a_line_that_was_cut_short_is_refused() {
        let text = "{\"sunstar_history\":2,\"clock\":\"x\"}\n{\"client\":0";
        assert_rejected(text, "line 2: cut short: no line ends here");
    }

    #[test]
    fn joined_histories_keep_their_clients_apart() {
        let record = |client| {
            let (key, operation) = (b"k".to_vec(), Operation::Get);
            Begun { client, key, operation, invoked: Time(0) }.unanswered(Time(1))
        };
        let records = vec![record(0), record(1)];
        let one = |clock: &str| History { clock_id: clock.to_owned(), records: records.clone() };
        let mut joined = one("a");
        joined.merge(one("a")).expect("one clock");
        let clients: Vec<u64> = joined.records.iter().map(|record| record.client).collect();
        assert_eq!(clients, [0, 1, 2, 3]);
        assert!(matches!(joined.merge(one("b")), Err(HistoryError::ClockMismatch(..))));
    }
}
