//! Parses `CLUSTER SLOTS` replies and `MOVED` errors.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_wire::resp::{ReadError, Reader, Token};

/// An inclusive range of slots, and the server that owns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotRange {
    pub(crate) first: u16,
    pub(crate) last: u16,
    /// The server's address, as `host:port`.
    pub(crate) address: String,
    pub(crate) replicas: Vec<String>,
}

/// Parses a reply to `CLUSTER SLOTS`. `asked` is the replying server's address.
///
/// # Errors
/// If the reply is malformed.
pub(crate) fn parse_slots(reply: &[u8], asked: &str) -> Result<Vec<SlotRange>, ReadError> {
    let reader = &mut Reader::new(reply);
    let count = read_array_len(reader)?;
    let mut runs = Vec::new();
    for _ in 0..count {
        let parts = read_array_len(reader)?;
        let (first, last) = (read_slot(reader)?, read_slot(reader)?);
        let replica_count = parts.checked_sub(3).ok_or(reader.malformed())?;
        let address = read_server(reader, asked)?;
        let replicas = (0..replica_count).map(|_| read_server(reader, asked));
        runs.push(SlotRange {
            first,
            last,
            address,
            replicas: replicas.collect::<Result<_, _>>()?,
        });
    }
    Ok(runs)
}

fn read_server(reader: &mut Reader<'_>, asked: &str) -> Result<String, ReadError> {
    let other_fields = read_array_len(reader)?.checked_sub(2).ok_or(reader.malformed())?;
    let host = match reader.token()? {
        Token::Bulk(host) => String::from_utf8_lossy(host).into_owned(),
        Token::Null | Token::NullArray => String::new(),
        _ => return Err(reader.malformed()),
    };
    let port = read_integer(reader)?;
    (0..other_fields).try_for_each(|_| reader.value().map(drop))?;
    Ok(address_of(&host, &port.to_string(), asked))
}

/// Parses `MOVED slot host:port`, or the same with `ASK`. `responder` is the replying server's address.
pub(crate) fn read_moved(error: &[u8], responder: &str) -> Option<(Slot, String)> {
    let error = std::str::from_utf8(error).ok()?;
    let (slot, address) =
        error.strip_prefix("MOVED ").or(error.strip_prefix("ASK "))?.split_once(' ')?;
    let (host, port) = address.rsplit_once(':')?;
    Some((Slot::new(slot.parse().ok()?)?, address_of(host, port, responder)))
}

/// Joins `host` and `port`. An empty or unknown host means the host of the server at `responder`.
fn address_of(host: &str, port: &str, responder: &str) -> String {
    let own = || responder.rsplit_once(':').map_or(responder, |(host, _)| host);
    match host {
        "" | "?" => format!("{}:{port}", own()),
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

fn read_array_len(reader: &mut Reader<'_>) -> Result<usize, ReadError> {
    let Token::Array(count) = reader.token()? else { return Err(reader.malformed()) };
    Ok(count)
}

fn read_integer(reader: &mut Reader<'_>) -> Result<i64, ReadError> {
    let Token::Integer(number) = reader.token()? else { return Err(reader.malformed()) };
    Ok(number)
}

fn read_slot(reader: &mut Reader<'_>) -> Result<u16, ReadError> {
    let number = u16::try_from(read_integer(reader)?).ok().filter(|&number| number < SLOT_COUNT);
    number.ok_or(reader.malformed())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A `CLUSTER SLOTS` reply from Redis 7, with addresses, node IDs and extra metadata.
    const SAMPLE_REPLY: &[u8] =
        b"*2\r\n*4\r\n:0\r\n:99\r\n*4\r\n$9\r\n127.0.0.1\r\n:30001\r\n$2\r\nid\r\n\
        *2\r\n$8\r\nhostname\r\n$1\r\na\r\n*4\r\n$9\r\n127.0.0.1\r\n:30004\r\n$2\r\nid\r\n*0\r\n\
        *3\r\n:100\r\n:16383\r\n*4\r\n$0\r\n\r\n:30002\r\n$2\r\nid\r\n*0\r\n";

    #[test]
    fn parses_cluster_slots() {
        let run = |first, last, address: &str, replicas| SlotRange {
            first,
            last,
            address: address.to_owned(),
            replicas,
        };
        let runs = vec![
            run(0, 99, "127.0.0.1:30001", vec!["127.0.0.1:30004".to_owned()]),
            run(100, 16_383, "here:30002", vec![]),
        ];
        assert_eq!(parse_slots(SAMPLE_REPLY, "here:7000"), Ok(runs));
        for end in 0..SAMPLE_REPLY.len() {
            assert!(parse_slots(&SAMPLE_REPLY[..end], "here:7000").is_err());
        }
        assert!(parse_slots(b"*1\r\n*1\r\n:0\r\n", "here:7000").is_err());
    }

    #[test]
    fn parses_moved_errors() {
        let moved = |text: &str| read_moved(text.as_bytes(), "here:7000");
        let slot = Slot::new(3999).expect("below SLOT_COUNT");
        assert_eq!(moved("MOVED 3999 10.0.0.1:6381"), Some((slot, "10.0.0.1:6381".to_owned())));
        assert_eq!(moved("MOVED 3999 :6381"), Some((slot, "here:6381".to_owned())));
        assert_eq!(moved("MOVED 3999 ::1:6381"), Some((slot, "[::1]:6381".to_owned())));
        for other in ["MOVED 99999 a:1", "MOVED 1", "ERR MOVED 1 a:1"] {
            assert_eq!(moved(other), None, "{other}");
        }
    }
}
