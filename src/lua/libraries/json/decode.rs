//! `cjson.decode`.

use std::borrow::Cow;

use super::{Settings, Switch};
use crate::binding::{Table, Value};
use crate::native::{Fault, Meter, Result};
use crate::number;

pub(super) fn decode<'a>(
    meter: &'a Meter<'a>,
    settings: &Settings,
    text: &'a [u8],
) -> Result<Value<'a>> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    meter.charge(text.len(), 0)?;
    let mut parser = Parser { meter, settings, text, at: 0, token_at: 0, open: Vec::new() };
    let mut token = parser.token()?;
    loop {
        let mut step = parser.begin(token)?;
        token = loop {
            match step {
                Step::Next(token) => break token,
                Step::Complete(value) => match parser.open.pop() {
                    Some(parent) => step = parser.add(parent, value)?,
                    None => return parser.expect(END, "the end").map(|()| value),
                },
            }
        };
    }
}

/// The mark at the end of the text.
const END: u8 = 0;

#[derive(Clone, Copy)]
enum Token<'a> {
    Mark(u8),
    Scalar(Value<'a>),
    Invalid(&'static str),
}

enum Step<'a> {
    /// A value begins with this token.
    Next(Token<'a>),
    Complete(Value<'a>),
}

/// A table, and where its next value goes.
#[derive(Clone, Copy)]
enum Open<'a> {
    Array(Table<'a>, usize),
    Object(Table<'a>, Value<'a>),
}

struct Parser<'a, 's> {
    meter: &'a Meter<'a>,
    settings: &'s Settings,
    text: &'a [u8],
    at: usize,
    /// Where the last token began.
    token_at: usize,
    open: Vec<Open<'a>>,
}

impl<'a> Parser<'a, '_> {
    fn begin(&mut self, token: Token<'a>) -> Result<Step<'a>> {
        let bracket = match token {
            Token::Scalar(value) => return Ok(Step::Complete(value)),
            Token::Mark(bracket @ (b'[' | b'{')) => bracket,
            _ => return Err(self.unexpected("value", &token)),
        };
        let (depth, at) = (self.open.len() + 1, self.at);
        if depth > self.settings.decode_depth_max {
            return Err(format!(
                "Found too many nested data structures ({depth}) at character {at}"
            )
            .into());
        }
        let table = self.meter.table()?;
        match (bracket, self.token()?) {
            (b'[', Token::Mark(b']')) | (b'{', Token::Mark(b'}')) => {
                Ok(Step::Complete(Value::Table(table)))
            }
            (b'[', first) => {
                self.open.push(Open::Array(table, 1));
                Ok(Step::Next(first))
            }
            (_, key) => self.member(table, key),
        }
    }

    fn member(&mut self, table: Table<'a>, key: Token<'a>) -> Result<Step<'a>> {
        let Token::Scalar(key @ Value::String(_)) = key else {
            return Err(self.unexpected("object key string", &key));
        };
        self.expect(b':', "colon")?;
        self.open.push(Open::Object(table, key));
        self.token().map(Step::Next)
    }

    fn add(&mut self, parent: Open<'a>, value: Value<'a>) -> Result<Step<'a>> {
        match parent {
            Open::Array(table, index) => {
                self.meter.set_element(table, index, value)?;
                if self.closes(b']', "comma or array end")? {
                    return Ok(Step::Complete(Value::Table(table)));
                }
                self.open.push(Open::Array(table, index + 1));
                self.token().map(Step::Next)
            }
            Open::Object(table, key) => {
                self.meter.set(table, key, value)?;
                if self.closes(b'}', "comma or object end")? {
                    return Ok(Step::Complete(Value::Table(table)));
                }
                let key = self.token()?;
                self.member(table, key)
            }
        }
    }

    fn closes(&mut self, bracket: u8, expected: &str) -> Result<bool> {
        match self.token()? {
            Token::Mark(mark) if mark == bracket || mark == b',' => Ok(mark == bracket),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn expect(&mut self, wanted: u8, expected: &str) -> Result<()> {
        match self.token()? {
            Token::Mark(mark) if mark == wanted => Ok(()),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn token(&mut self) -> Result<Token<'a>> {
        self.meter.charge(5, 0)?;
        while matches!(self.peek(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let (token, size) = match self.peek(0) {
            END => (Token::Mark(END), 0),
            mark @ (b'{' | b'}' | b'[' | b']' | b',' | b':') => (Token::Mark(mark), 1),
            b'"' => match self.string() {
                Ok(text) => (Token::Scalar(self.meter.string(text)?), 1),
                Err(reason) => (Token::Invalid(reason), 0),
            },
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::Null), 4),
            _ => match numeral(rest, self.settings.decode_invalid == Switch::On) {
                Ok((number, size)) => {
                    self.meter.charge(number::scan_work(size), 0)?;
                    (Token::Scalar(Value::Number(number)), size)
                }
                Err(reason) => (Token::Invalid(reason), 0),
            },
        };
        self.at += size;
        Ok(token)
    }

    /// Stops at the closing quote, or at what is wrong.
    fn string(&mut self) -> std::result::Result<Cow<'a, [u8]>, &'static str> {
        let mut text = Vec::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let plain =
                rest.iter().take_while(|byte| !matches!(**byte, b'"' | b'\\' | END)).count();
            self.at += plain;
            if text.is_empty() && self.peek(0) == b'"' {
                return Ok(Cow::Borrowed(&rest[..plain]));
            }
            text.extend_from_slice(&rest[..plain]);
            match (self.peek(0), self.peek(1)) {
                (b'"', _) => return Ok(Cow::Owned(text)),
                (END, _) => return Err("unexpected end of string"),
                (_, b'u') => {
                    let units =
                        [self.at, self.at + 6].into_iter().map_while(|at| self.code_unit(at));
                    let Some(Ok(character)) = char::decode_utf16(units).next() else {
                        return Err("invalid unicode escape code");
                    };
                    text.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.at += 6 * character.len_utf16();
                }
                (_, code) => {
                    let known = b"\"\\/btnfr".iter().position(|&known| known == code);
                    text.push(b"\"\\/\x08\t\n\x0c\r"[known.ok_or("invalid escape code")?]);
                    self.at += 2;
                }
            }
        }
    }

    fn code_unit(&self, at: usize) -> Option<u16> {
        let digits = self.text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let mut unit = [0; 2];
        base16ct::mixed::decode(digits, &mut unit).ok()?;
        Some(u16::from_be_bytes(unit))
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(END)
    }

    fn unexpected(&self, expected: &str, token: &Token) -> Fault {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(b',') => "T_COMMA",
            Token::Mark(_) => "T_END",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(reason) => reason,
        };
        let at = 1 + if matches!(token, Token::Invalid(_)) { self.at } else { self.token_at };
        format!("Expected {expected} but found {found} at character {at}").into()
    }
}

/// Extensions of JSON are a plus sign, leading zeros, hexadecimal numbers, infinity and NaN.
fn numeral(
    text: &[u8],
    allows_extensions: bool,
) -> std::result::Result<(f64, usize), &'static str> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let is_word =
        |word: &[u8]| word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan");
    let is_extension = matches!(unsigned, [b'+', ..] | [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || unsigned.get(..3).is_some_and(is_word);
    if matches!(text, [b'-' | b'0'..=b'9', ..]) || (is_extension && allows_extensions) {
        number::scan(text).filter(|_| allows_extensions || !is_extension).ok_or("invalid number")
    } else {
        Err("invalid token")
    }
}
