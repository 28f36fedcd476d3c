//! The JSON parser behind `cjson.decode`.

use std::borrow::Cow;

use super::{OnOffSetting, Settings};
use crate::binding::{Table, Value};
use crate::native::{Error, MeteredHeap, Result};
use crate::number;

pub(super) fn decode<'a>(
    heap: &'a MeteredHeap<'a>,
    settings: &Settings,
    text: &'a [u8],
) -> Result<Value<'a>> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    heap.charge(text.len(), 0)?;
    let mut parser =
        Parser { heap, settings, text, offset: 0, token_offset: 0, open_tables: Vec::new() };
    let mut token = parser.next_token()?;
    loop {
        let mut step = parser.begin_value(token)?;
        token = loop {
            match step {
                ParseStep::BeginValue(token) => break token,
                ParseStep::Complete(value) => match parser.open_tables.pop() {
                    Some(parent) => step = parser.add_to_parent(parent, value)?,
                    None => return parser.expect(EOF, "the end").map(|()| value),
                },
            }
        };
    }
}

const EOF: u8 = 0;

#[derive(Clone, Copy)]
enum Token<'a> {
    Punctuation(u8),
    Scalar(Value<'a>),
    Invalid(&'static str),
}

enum ParseStep<'a> {
    /// The parser must next parse the value that begins with this token.
    BeginValue(Token<'a>),
    Complete(Value<'a>),
}

/// An unfinished array or object, with the index or key for its next value.
#[derive(Clone, Copy)]
enum PartlyDecodedTable<'a> {
    Array(Table<'a>, usize),
    Object(Table<'a>, Value<'a>),
}

struct Parser<'a, 's> {
    heap: &'a MeteredHeap<'a>,
    settings: &'s Settings,
    text: &'a [u8],
    offset: usize,
    /// Where the last token began.
    token_offset: usize,
    open_tables: Vec<PartlyDecodedTable<'a>>,
}

impl<'a> Parser<'a, '_> {
    fn begin_value(&mut self, token: Token<'a>) -> Result<ParseStep<'a>> {
        let bracket = match token {
            Token::Scalar(value) => return Ok(ParseStep::Complete(value)),
            Token::Punctuation(bracket @ (b'[' | b'{')) => bracket,
            _ => return Err(self.unexpected("value", &token)),
        };
        let (depth, at) = (self.open_tables.len() + 1, self.offset);
        if depth > self.settings.decode_depth_max {
            let text = format!("Found too many nested data structures ({depth}) at character {at}");
            return Err(text.into());
        }
        let table = self.heap.new_table()?;
        match (bracket, self.next_token()?) {
            (b'[', Token::Punctuation(b']')) | (b'{', Token::Punctuation(b'}')) => {
                Ok(ParseStep::Complete(Value::Table(table)))
            }
            (b'[', first) => {
                self.open_tables.push(PartlyDecodedTable::Array(table, 1));
                Ok(ParseStep::BeginValue(first))
            }
            (_, key) => self.begin_member(table, key),
        }
    }

    fn begin_member(&mut self, table: Table<'a>, key: Token<'a>) -> Result<ParseStep<'a>> {
        let Token::Scalar(key @ Value::String(_)) = key else {
            return Err(self.unexpected("object key string", &key));
        };
        self.expect(b':', "colon")?;
        self.open_tables.push(PartlyDecodedTable::Object(table, key));
        self.next_token().map(ParseStep::BeginValue)
    }

    fn add_to_parent(
        &mut self,
        parent: PartlyDecodedTable<'a>,
        value: Value<'a>,
    ) -> Result<ParseStep<'a>> {
        match parent {
            PartlyDecodedTable::Array(table, index) => {
                self.heap.set_table_element(table, index, value)?;
                if self.read_comma_or_close(b']', "comma or array end")? {
                    return Ok(ParseStep::Complete(Value::Table(table)));
                }
                self.open_tables.push(PartlyDecodedTable::Array(table, index + 1));
                self.next_token().map(ParseStep::BeginValue)
            }
            PartlyDecodedTable::Object(table, key) => {
                self.heap.set_table_entry(table, key, value)?;
                if self.read_comma_or_close(b'}', "comma or object end")? {
                    return Ok(ParseStep::Complete(Value::Table(table)));
                }
                let key = self.next_token()?;
                self.begin_member(table, key)
            }
        }
    }

    fn read_comma_or_close(&mut self, bracket: u8, expected: &str) -> Result<bool> {
        match self.next_token()? {
            Token::Punctuation(mark) if mark == bracket || mark == b',' => Ok(mark == bracket),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn expect(&mut self, wanted: u8, expected: &str) -> Result<()> {
        match self.next_token()? {
            Token::Punctuation(mark) if mark == wanted => Ok(()),
            other => Err(self.unexpected(expected, &other)),
        }
    }

    fn next_token(&mut self) -> Result<Token<'a>> {
        self.heap.charge(5, 0)?;
        while matches!(self.peek(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.offset += 1;
        }
        self.token_offset = self.offset;
        let rest = &self.text[self.offset..];
        let (token, size) = match self.peek(0) {
            EOF => (Token::Punctuation(EOF), 0),
            mark @ (b'{' | b'}' | b'[' | b']' | b',' | b':') => (Token::Punctuation(mark), 1),
            b'"' => match self.parse_string() {
                Ok(text) => (Token::Scalar(self.heap.new_string(text)?), 1),
                Err(reason) => (Token::Invalid(reason), 0),
            },
            _ if rest.starts_with(b"true") => (Token::Scalar(Value::Boolean(true)), 4),
            _ if rest.starts_with(b"false") => (Token::Scalar(Value::Boolean(false)), 5),
            _ if rest.starts_with(b"null") => (Token::Scalar(Value::JsonNull), 4),
            _ => match parse_number(rest, self.settings.decode_invalid_numbers == OnOffSetting::On)
            {
                Ok((number, size)) => {
                    self.heap.charge(number::numeral_parsing_cost(size), 0)?;
                    (Token::Scalar(Value::Number(number)), size)
                }
                Err(reason) => (Token::Invalid(reason), 0),
            },
        };
        self.offset += size;
        Ok(token)
    }

    /// Parses a string, leaving the position at its closing quote or at the error.
    fn parse_string(&mut self) -> Result<Cow<'a, [u8]>, &'static str> {
        let mut text = Vec::new();
        self.offset += 1;
        loop {
            let rest = &self.text[self.offset..];
            let plain =
                rest.iter().take_while(|byte| !matches!(**byte, b'"' | b'\\' | EOF)).count();
            self.offset += plain;
            if text.is_empty() && self.peek(0) == b'"' {
                return Ok(Cow::Borrowed(&rest[..plain]));
            }
            text.extend_from_slice(&rest[..plain]);
            match (self.peek(0), self.peek(1)) {
                (b'"', _) => return Ok(Cow::Owned(text)),
                (EOF, _) => return Err("unexpected end of string"),
                (_, b'u') => {
                    let offsets = [self.offset, self.offset + 6];
                    let units = offsets.into_iter().map_while(|at| self.parse_unicode_escape(at));
                    let Some(Ok(character)) = char::decode_utf16(units).next() else {
                        return Err("invalid unicode escape code");
                    };
                    text.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.offset += 6 * character.len_utf16();
                }
                (_, code) => {
                    let known = b"\"\\/btnfr".iter().position(|&known| known == code);
                    text.push(b"\"\\/\x08\t\n\x0c\r"[known.ok_or("invalid escape code")?]);
                    self.offset += 2;
                }
            }
        }
    }

    fn parse_unicode_escape(&self, at: usize) -> Option<u16> {
        let digits = self.text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let mut unit = [0; 2];
        base16ct::mixed::decode(digits, &mut unit).ok()?;
        Some(u16::from_be_bytes(unit))
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.offset + ahead).copied().unwrap_or(EOF)
    }

    fn unexpected(&self, expected: &str, token: &Token) -> Error {
        let found = match token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(b',') => "T_COMMA",
            Token::Punctuation(_) => "T_END",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(reason) => reason,
        };
        let at =
            1 + if matches!(token, Token::Invalid(_)) { self.offset } else { self.token_offset };
        format!("Expected {expected} but found {found} at character {at}").into()
    }
}

/// Parses a number. The optional extensions are a plus sign, leading zeros, hexadecimal numbers, infinity and NaN.
fn parse_number(text: &[u8], allows_extensions: bool) -> Result<(f64, usize), &'static str> {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let is_word =
        |word: &[u8]| word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan");
    let is_extension = matches!(unsigned, [b'+', ..] | [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || unsigned.get(..3).is_some_and(is_word);
    if matches!(text, [b'-' | b'0'..=b'9', ..]) || (is_extension && allows_extensions) {
        number::strtod(text).filter(|_| allows_extensions || !is_extension).ok_or("invalid number")
    } else {
        Err("invalid token")
    }
}
