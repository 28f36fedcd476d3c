//! Fuzzes the parsing of RESP requests and the conversion of replies.

use sunstar::client::Reply;
use sunstar::wire::resp::{
    Limits, ParseStep, Protocol, Reader, RequestParser, convert, elements_of,
};

const LIMITS: Limits = Limits { argument_bytes_max: 1 << 16, argument_count_max: 1 << 10 };

/// Commands must be the same whether they come at once or byte by byte, and a reply is converted whole
/// or not at all.
pub(super) fn read(input: &[u8]) {
    let mut whole = RequestParser::default();
    let mut pieces = RequestParser::default();
    let (mut start, mut end) = (0, 0);
    loop {
        let at_once = whole.step(&input[start..], &LIMITS);
        let slowly = loop {
            match pieces.step(&input[start..end], &LIMITS) {
                Ok(ParseStep::Incomplete) if end < input.len() => end += 1,
                other => break other,
            }
        };
        assert_eq!(at_once, slowly);
        let Ok(ParseStep::Command(length)) = at_once else { break };
        let arguments = whole.arguments(&input[start..]);
        assert!(arguments.clone().eq(pieces.arguments(&input[start..end])));
        assert!(arguments.map(<[u8]>::len).sum::<usize>() <= length);
        start += length;
        end = start;
    }
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut out = Vec::new();
        let done = convert(input, protocol, &mut out);
        assert!(done.is_ok() || out.is_empty());
    }
}

/// Parses the input as a reply, and skips it as an oversized command.
pub(super) fn reply(input: &[u8]) {
    let (mut reader, mut before) = (Reader::new(input), 0);
    while reader.token().is_ok() {
        assert!(std::mem::replace(&mut before, reader.position()) < reader.position());
    }
    let elements = elements_of(input);
    assert!(elements.iter().flatten().map(|it| it.len()).sum::<usize>() <= input.len());
    if let (Some(Reply::Array(values)), Some(elements)) = (Reply::read(input), elements) {
        assert_eq!(values.len(), elements.len());
    }
    let mut parser = RequestParser::default();
    let _ = parser.step(input, &Limits { argument_bytes_max: 2, ..LIMITS });
    let Some((passed, mut whole)) = parser.switch_to_streaming() else { return };
    let (mut pieces, mut slowly) = (whole.clone(), Ok((0, false)));
    for byte in input[passed..].chunks(1) {
        let Ok((before, false)) = slowly else { break };
        slowly = pieces.skip(byte).map(|(taken, is_last)| (before + taken, is_last));
    }
    assert_eq!(whole.skip(&input[passed..]), slowly);
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let texts: [&[u8]; 6] = [
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\n*1\r\n$4\r\nPING\r\n",
        b"PING\r\nSET k \"a \\x41\\n\" 'it\\'s'\r\n\r\n",
        b"*0\r\n*-1\r\n*1\r\n$0\r\n\r\n",
        b"%2\r\n$1\r\na\r\n,1.5\r\n+b\r\n~2\r\n_\r\n#f\r\n",
        b"*3\r\n:-12\r\n-ERR no\r\n*1\r\n$-1\r\n",
        b"*2\r\n$3\r\nGET\r\n$100000\r\n",
    ];
    texts.map(<[u8]>::to_vec).to_vec()
}
