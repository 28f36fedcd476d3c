//! Tests the parser against Redis' behaviour, and with input that arrives in chunks.

use super::{Limits, ParseStep, Protocol, ProtocolError, RequestParser, Writer};

const PARSER_LIMITS: Limits = Limits { argument_bytes_max: 1 << 20, argument_count_max: 1 << 20 };

/// All commands of `bytes`, and the error that ends them, if one does.
fn parse_commands(bytes: &[u8]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
    parse_chunked(bytes, &[])
}

/// Like `parse_commands`, but feeds the input in chunks of these lengths, and then the rest.
fn parse_chunked(bytes: &[u8], lengths: &[usize]) -> (Vec<Vec<Vec<u8>>>, Option<ProtocolError>) {
    let mut parser = RequestParser::default();
    let mut found = Vec::new();
    let (mut start, mut end) = (0, 0);
    for length in lengths.iter().copied().chain([bytes.len()]) {
        end = bytes.len().min(end + length);
        loop {
            match parser.step(&bytes[start..end], &PARSER_LIMITS) {
                Ok(ParseStep::Incomplete) => break,
                Ok(ParseStep::Command(length)) => {
                    let arguments = parser.arguments(&bytes[start..end]);
                    found.push(arguments.map(<[u8]>::to_vec).collect());
                    start += length;
                }
                Err(error) => return (found, Some(error)),
            }
        }
    }
    (found, None)
}

fn byte_strings(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn arrays_and_lines_may_follow_each_other() {
    let bytes = b"*2\r\n$3\r\nGET\r\n$3\r\na\r\n\r\nPING  \"a b\\x41\\n\" 'it\\'s'\r\n\r\n*0\r\n*-1\r\n*1\r\n$0\r\n\r\nset k v\n";
    let (found, error) = parse_commands(bytes);
    assert_eq!(error, None);
    let expected: [&[&str]; 7] =
        [&["GET", "a\r\n"], &["PING", "a bA\n", "it's"], &[], &[], &[], &[""], &["set", "k", "v"]];
    assert_eq!(found, expected.map(byte_strings));
}

#[test]
fn error_texts_match_redis() {
    for (bytes, text) in [
        (b"*x\r\n".as_slice(), "Protocol error: invalid multibulk length"),
        (b"*1048577\r\n", "Protocol error: invalid multibulk length"),
        (b"*99999999999999999999\r\n", "Protocol error: invalid multibulk length"),
        (b"*1\r\n:5\r\n", "Protocol error: expected '$', got ':'"),
        (b"*1\r\n$-1\r\n", "Protocol error: invalid bulk length"),
        (b"*1\r\n$1048577\r\n", "Protocol error: invalid bulk length"),
        (b"*1\r\n$03\r\nabc\r\n", "Protocol error: invalid bulk length"),
        (b"set \"k v\r\n", "Protocol error: unbalanced quotes in request"),
        (b"set \"k\"v\r\n", "Protocol error: unbalanced quotes in request"),
        (&vec![b'a'; (64 << 10) + 1], "Protocol error: too big inline request"),
    ] {
        let (found, error) = parse_commands(bytes);
        assert_eq!((found.len(), error.map(|error| error.to_string())), (0, Some(text.to_owned())));
    }
    let mut count = b"*".to_vec();
    count.resize((64 << 10) + 1, b'1');
    assert_eq!(parse_commands(&count).1, Some(ProtocolError::CountLineTooLong));
    let mut length = b"*1\r\n$".to_vec();
    length.resize(length.len() + (64 << 10), b'1');
    assert_eq!(parse_commands(&length).1, Some(ProtocolError::LengthLineTooLong));
}

#[test]
fn pieces_of_any_length_are_the_same_commands() {
    let mut random = fastrand::Rng::with_seed(7);
    for round in 0..2_000 {
        let mut bytes = Vec::new();
        for _ in 0..random.usize(1..6) {
            if random.u8(0..4) == 0 {
                bytes.extend_from_slice(b"  PING \"x y\" 'z'  \r\n");
                continue;
            }
            let arguments: Vec<Vec<u8>> = (0..random.usize(0..5))
                .map(|_| (0..random.usize(0..20)).map(|_| random.u8(..)).collect())
                .collect();
            let mut writer = Writer::new(&mut bytes, Protocol::Resp2);
            writer.array(arguments.len());
            for argument in &arguments {
                writer.bulk(argument);
            }
        }
        if random.u8(0..4) == 0 {
            let at = random.usize(0..bytes.len());
            bytes[at] = random.u8(..);
        }
        let whole = parse_commands(&bytes);
        let lengths: Vec<usize> = (0..bytes.len()).map(|_| random.usize(0..9)).collect();
        assert_eq!(parse_chunked(&bytes, &lengths), whole, "round {round}: {bytes:?}");
    }
}
