//! The Redis port while the cores read their disks: every command is answered with `LOADING`, as by Redis.
//!
//! Each connection gets a thread, and is closed once a core is loaded. Clients are not authenticated, because the
//! replies reveal no more than a health probe.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use sunstar_resp::LoadingProgress;
use sunstar_tls::Stream;
use sunstar_wire::resp::{Limits, ParseStep, RequestParser};

use crate::data_dir::RecoveryProgress;

/// The most bytes of a command. A longer one is answered before it is complete, and ends its
/// connection.
const REQUEST_BYTES_MAX: usize = 1 << 20;
const PARSER_LIMITS: Limits =
    Limits { argument_bytes_max: REQUEST_BYTES_MAX, argument_count_max: REQUEST_BYTES_MAX };

/// Replies `LOADING` until the client disconnects or a core is loaded. `stream` needs a read timeout.
pub(super) fn serve_client(
    mut stream: impl Stream,
    progress: &Arc<RecoveryProgress>,
) -> io::Result<()> {
    let (mut parser, mut input) = (RequestParser::default(), Vec::new());
    let mut bytes = [0; 4_096];
    while progress.no_core_loaded() {
        match stream.read(&mut bytes) {
            Ok(0) => break,
            Ok(count) => input.extend_from_slice(&bytes[..count]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        }
        let (loading, mut replies) =
            (LoadingProgress::new(progress.percent_done(), true), String::new());
        let step = loop {
            let step = parser.step(&input, &PARSER_LIMITS);
            let Ok(ParseStep::Command(length)) = step else { break step };
            if !parser.is_empty() {
                replies += &loading_reply(parser.argument(&input, 0), loading);
            }
            input.drain(..length);
        };
        let must_close = step.is_err() || input.len() > REQUEST_BYTES_MAX;
        if must_close {
            replies += &loading_reply(b"", loading);
        }
        stream.write_all(replies.as_bytes())?;
        stream.flush()?;
        if must_close {
            break;
        }
    }
    Ok(())
}

/// The reply to a command while the node loads. Some libraries wait for `loading:0` in `INFO`
/// before they send anything else.
fn loading_reply(name: &[u8], loading: LoadingProgress) -> String {
    if !name.eq_ignore_ascii_case(b"info") {
        return format!("-{}\r\n", loading.error());
    }
    let text = format!("# Persistence\r\nloading:1\r\nloading_loaded_perc:{}\r\n", loading.percent);
    format!("${}\r\n{text}\r\n", text.len())
}
