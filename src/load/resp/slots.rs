//! Who has which slots, as a cluster says.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_wire::resp::{ReadError, Reader, Token};

/// Slots from the first to the last, and the server that has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) first: u16,
    pub(crate) last: u16,
    /// `host:port`.
    pub(crate) address: String,
}

/// The reply to `CLUSTER SLOTS`: of each run its first server, which takes writes. `asked`: the address of
/// the server that says so.
///
/// # Errors
/// If it is something else.
pub(crate) fn read_runs(reply: &[u8], asked: &str) -> Result<Vec<Run>, ReadError> {
    let reader = &mut Reader::new(reply);
    let count = array(reader)?;
    let mut runs = Vec::new();
    for _ in 0..count {
        let parts = array(reader)?;
        let (first, last) = (slot(reader)?, slot(reader)?);
        let server = array(reader)?;
        let host = match reader.token()? {
            Token::Bulk(host) => String::from_utf8_lossy(host).into_owned(),
            Token::Null | Token::NullArray => String::new(),
            _ => return Err(reader.malformed()),
        };
        let port = integer(reader)?;
        let rest = server.checked_sub(2).zip(parts.checked_sub(3));
        let (of_server, others) = rest.ok_or(reader.malformed())?;
        for _ in 0..of_server + others {
            reader.value()?;
        }
        runs.push(Run { first, last, address: address_of(&host, &port.to_string(), asked) });
    }
    Ok(runs)
}

/// The slot and the server that `MOVED slot host:port` names. `asked`: the server that says so.
pub(crate) fn read_moved(error: &[u8], asked: &str) -> Option<(Slot, String)> {
    let error = std::str::from_utf8(error).ok()?;
    let (slot, address) = error.strip_prefix("MOVED ")?.split_once(' ')?;
    let (host, port) = address.rsplit_once(':')?;
    Some((Slot::new(slot.parse().ok()?)?, address_of(host, port, asked)))
}

/// No host: that of the server `asked`.
fn address_of(host: &str, port: &str, asked: &str) -> String {
    let own = || asked.rsplit_once(':').map_or(asked, |(host, _)| host);
    match host {
        "" | "?" => format!("{}:{port}", own()),
        host if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    }
}

fn array(reader: &mut Reader<'_>) -> Result<usize, ReadError> {
    let Token::Array(count) = reader.token()? else { return Err(reader.malformed()) };
    Ok(count)
}

fn integer(reader: &mut Reader<'_>) -> Result<i64, ReadError> {
    let Token::Integer(number) = reader.token()? else { return Err(reader.malformed()) };
    Ok(number)
}

fn slot(reader: &mut Reader<'_>) -> Result<u16, ReadError> {
    let number = u16::try_from(integer(reader)?).ok().filter(|&number| number < SLOT_COUNT);
    number.ok_or(reader.malformed())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As Redis 7 says it: addresses, ids, and a map of other names as an array.
    const REPLY: &[u8] =
        b"*2\r\n*4\r\n:0\r\n:99\r\n*4\r\n$9\r\n127.0.0.1\r\n:30001\r\n$2\r\nid\r\n\
        *2\r\n$8\r\nhostname\r\n$1\r\na\r\n*4\r\n$9\r\n127.0.0.1\r\n:30004\r\n$2\r\nid\r\n*0\r\n\
        *3\r\n:100\r\n:16383\r\n*4\r\n$0\r\n\r\n:30002\r\n$2\r\nid\r\n*0\r\n";

    #[test]
    fn a_cluster_says_who_has_which_slots() {
        let run = |first, last, address: &str| Run { first, last, address: address.to_owned() };
        let runs = vec![run(0, 99, "127.0.0.1:30001"), run(100, 16_383, "here:30002")];
        assert_eq!(read_runs(REPLY, "here:7000"), Ok(runs));
        assert!((0..REPLY.len()).all(|end| read_runs(&REPLY[..end], "here:7000").is_err()));
        assert!(read_runs(b"*1\r\n*1\r\n:0\r\n", "here:7000").is_err());
    }

    #[test]
    fn a_server_names_another() {
        let moved = |text: &str| read_moved(text.as_bytes(), "here:7000");
        let slot = Slot::new(3999).expect("below SLOT_COUNT");
        assert_eq!(moved("MOVED 3999 10.0.0.1:6381"), Some((slot, "10.0.0.1:6381".to_owned())));
        assert_eq!(moved("MOVED 3999 :6381"), Some((slot, "here:6381".to_owned())));
        assert_eq!(moved("MOVED 3999 ::1:6381"), Some((slot, "[::1]:6381".to_owned())));
        for other in ["ASK 3999 10.0.0.1:6381", "MOVED 99999 a:1", "MOVED 1", "ERR MOVED 1 a:1"] {
            assert_eq!(moved(other), None, "{other}");
        }
    }
}
