//! Parses and encodes the lines of a history file (`schema/transactions.md`).
//!
//! People write this format by hand in their own clients, so each kind of error has its own message.

use serde_json::{Map, Value as Json, json};

use crate::history::InputError;
use crate::transaction::{Operation, Outcome, Transaction, Value};

/// The first line of a history file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The name of the clock used for the timestamps. Only files with the same clock can be checked together.
    pub clock_id: Option<String>,
}

impl Header {
    /// Whether a file that begins with `line` is meant to hold transactions, even if it lacks its header.
    pub fn is_transaction_file(line: &str) -> bool {
        !line.contains("\"sunstar_history\"")
            && (line.contains(VERSION_FIELD) || line.contains("\"ops\""))
    }

    /// Parses a header line.
    ///
    /// # Errors
    /// If the line is not a header, or has another version.
    pub fn from_json(line: &str) -> Result<Self, InputError> {
        const MISSING_HEADER_HINT: &str =
            r#"begin the file with the line {"sunstar_transactions":1}"#;
        let mut fields = parse_object(line)?;
        match fields.remove(VERSION_FIELD) {
            None => return Err(InputError::new("the header is missing", MISSING_HEADER_HINT)),
            Some(version) if version == VERSION => {}
            Some(version) => {
                let cause = format!("the format has version {}", json_excerpt(&version));
                return Err(InputError::new(cause, "this checker reads only version 1"));
            }
        }
        let clock_id = match fields.remove("clock") {
            None => None,
            Some(Json::String(clock_id)) => Some(clock_id),
            Some(other) => {
                return Err(invalid_field("`clock`", &other, "give a string, or leave it out"));
            }
        };
        deny_unknown_fields(&fields, "a header has only `sunstar_transactions` and `clock`")?;
        Ok(Self { clock_id })
    }

    /// Encodes the header as a JSON line, without the line break.
    pub fn to_json(&self) -> String {
        let clock = self.clock_id.as_ref().map(|clock| format!(",\"clock\":{}", json!(clock)));
        format!("{{\"{VERSION_FIELD}\":{VERSION}{}}}", clock.unwrap_or_default())
    }
}

impl Transaction {
    /// Parses a transaction line.
    ///
    /// # Errors
    /// If the line is not a valid transaction.
    pub fn from_json(line: &str) -> Result<Self, InputError> {
        const FIELDS_HINT: &str = "a transaction has `client`, `start`, `end`, `outcome` and `ops`";
        let mut fields = parse_object(line)?;
        if fields.contains_key(VERSION_FIELD) {
            let remedy = "write it only once, and name several files one by one";
            return Err(InputError::new("this is a second header", remedy));
        }
        let [client, start, end, outcome, operations] =
            ["client", "start", "end", "outcome", "ops"].map(|name| {
                let missing = || InputError::new(format!("`{name}` is missing"), FIELDS_HINT);
                fields.remove(name).ok_or_else(missing)
            });
        deny_unknown_fields(&fields, FIELDS_HINT)?;
        let outcome = outcome?;
        let known = [Outcome::Ok, Outcome::Failed, Outcome::Unknown];
        let outcome = known.into_iter().find(|it| outcome == it.name()).ok_or_else(|| {
            invalid_field("`outcome`", &outcome, r#"give "ok", "failed" or "unknown""#)
        })?;
        let start = parse_time("`start`", &start?)?;
        let end = match end {
            Err(_) | Ok(Json::Null) if outcome != Outcome::Ok => start,
            end => parse_time("`end`", &end?)?,
        };
        let operations = match operations? {
            Json::Array(operations) => operations,
            other => return Err(invalid_field("`ops`", &other, "give an array of operations")),
        };
        let operations = (1..).zip(&operations).filter_map(|(number, it)| {
            let located = |error: InputError| {
                InputError::new(format!("in operation {number}, {}", error.cause), error.remedy)
            };
            parse_operation(it, outcome).map_err(located).transpose()
        });
        let operations = operations.collect::<Result<_, _>>()?;
        Ok(Self { client: parse_value("`client`", &client?)?, start, end, outcome, operations })
    }

    /// Encodes the transaction as a JSON line, without the line break.
    pub fn to_json(&self) -> String {
        let operations = self.operations.iter().map(|operation| {
            let key = value_to_json(operation.key());
            match operation {
                Operation::Append { value, .. } => json!(["append", key, value_to_json(value)]),
                Operation::Write { value, .. } => {
                    json!(["write", key, value.as_ref().map(value_to_json)])
                }
                Operation::Increment { by, result: None, .. } => json!(["increment", key, by]),
                Operation::Increment { by, result, .. } => json!(["increment", key, by, result]),
                Operation::Read { value, .. } => {
                    json!(["read", key, value.as_ref().map(value_to_json)])
                }
                Operation::ReadList { values, .. } => {
                    json!(["read", key, values.iter().map(value_to_json).collect::<Json>()])
                }
            }
        });
        let (client, operations) = (value_to_json(&self.client), operations.collect::<Json>());
        let (start, end, outcome) = (self.start, self.end, self.outcome.name());
        format!(
            r#"{{"client":{client},"start":{start},"end":{end},"outcome":"{outcome}","ops":{operations}}}"#
        )
    }
}

/// Parses an operation. Returns `None` for a read in a transaction that did not succeed.
fn parse_operation(json: &Json, outcome: Outcome) -> Result<Option<Operation>, InputError> {
    const VALID_SYNTAX_HINT: &str = r#"give ["append",KEY,VALUE], ["write",KEY,VALUE], ["read",KEY,RESULT], ["increment",KEY,BY] or ["increment",KEY,BY,RESULT]"#;
    let malformed =
        || InputError::new(format!("{} is no operation", json_excerpt(json)), VALID_SYNTAX_HINT);
    let Some([Json::String(name), key, rest @ ..]) = json.as_array().map(Vec::as_slice) else {
        return Err(malformed());
    };
    let key = parse_value("the key", key)?;
    let optional =
        |field, json: &Json| (!json.is_null()).then(|| parse_value(field, json)).transpose();
    Ok(Some(match (name.as_str(), rest) {
        ("append", [element]) => {
            Operation::Append { key, value: parse_value("the value", element)? }
        }
        ("write", [json]) => Operation::Write { key, value: optional("the value", json)? },
        ("increment", [by] | [by, Json::Null]) => {
            Operation::Increment { key, by: parse_integer("the increment", by)?, result: None }
        }
        ("increment", [by, result]) => {
            let result = Some(parse_integer("the result", result)?);
            Operation::Increment { key, by: parse_integer("the increment", by)?, result }
        }
        ("read", [] | [_]) if outcome != Outcome::Ok => return Ok(None),
        ("read", []) => {
            let remedy = "give what was read, or null for an absent key";
            return Err(InputError::new("the read has no result", remedy));
        }
        ("read", [Json::Array(elements)]) => {
            let values = elements.iter().map(|element| parse_value("an element", element));
            Operation::ReadList { key, values: values.collect::<Result<_, _>>()? }
        }
        ("read", [json]) => Operation::Read { key, value: optional("the result", json)? },
        _ => return Err(malformed()),
    }))
}

fn parse_object(line: &str) -> Result<Map<String, Json>, InputError> {
    const INVALID_LINE_HINT: &str =
        "write one JSON object on each line, and only one thread at a time";
    match serde_json::from_str(line) {
        Ok(Json::Object(fields)) => Ok(fields),
        Ok(other) => Err(invalid_field("the line", &other, INVALID_LINE_HINT)),
        Err(error) if error.is_eof() => Err(InputError::new(
            "the line is cut short",
            "write each transaction on one line, and flush the file before the client exits",
        )),
        Err(error) => Err(InputError::new(
            format!("the JSON is invalid at column {}", error.column()),
            INVALID_LINE_HINT,
        )),
    }
}

fn deny_unknown_fields(fields: &Map<String, Json>, remedy: &'static str) -> Result<(), InputError> {
    let unknown = |name| InputError::new(format!("the field `{name}` is unknown"), remedy);
    fields.keys().next().map_or(Ok(()), |name| Err(unknown(name)))
}

fn parse_time(field: &str, json: &Json) -> Result<u64, InputError> {
    let remedy =
        "give a whole number that is not negative, such as a monotonic clock's nanoseconds";
    json.as_u64().ok_or_else(|| invalid_field(field, json, remedy))
}

fn parse_integer(field: &str, json: &Json) -> Result<i64, InputError> {
    match parse_value(field, json).map(Value::canonical) {
        Ok(Value::Integer(number)) => Ok(number),
        _ => Err(invalid_field(field, json, "give a signed 64-bit integer")),
    }
}

fn parse_value(field: &str, json: &Json) -> Result<Value, InputError> {
    let value = json.as_str().map(Value::from).or_else(|| json.as_i64().map(Value::from));
    value.ok_or_else(|| invalid_field(field, json, "give a string or a signed 64-bit integer"))
}

fn value_to_json(value: &Value) -> Json {
    match value {
        Value::Integer(number) => json!(number),
        Value::Text(text) => json!(text),
    }
}

fn invalid_field(field: &str, json: &Json, remedy: &'static str) -> InputError {
    InputError::new(format!("{field} is {}", json_excerpt(json)), remedy)
}

fn json_excerpt(json: &Json) -> String {
    let text = json.to_string();
    match text.char_indices().nth(CHARACTERS_SHOWN_MAX) {
        None => text,
        Some((end, _)) => format!("{}…", &text[..end]),
    }
}

const VERSION_FIELD: &str = "sunstar_transactions";

const VERSION: u64 = 1;

const CHARACTERS_SHOWN_MAX: usize = 60;
