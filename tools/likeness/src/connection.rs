//! A connection that hands replies over as they came.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use sunstar_testbed::resp;

use crate::reply::{bulk, elements};

/// A command's words.
pub(crate) type Line = Vec<Vec<u8>>;

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection(resp::Connection);

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> io::Result<Self> {
        resp::Connection::try_connect(address).map(Self)
    }

    /// Sends commands at once, and returns the bytes of the reply to each.
    pub(crate) fn ask(&mut self, lines: &[Line]) -> io::Result<Vec<Vec<u8>>> {
        self.0.send_all(lines)?;
        lines.iter().map(|_| self.0.receive_raw()).collect()
    }

    /// The commands that the server says it has, subcommands included.
    pub(crate) fn names(&mut self) -> io::Result<BTreeSet<String>> {
        let reply = self.ask(&[words("COMMAND LIST")])?.concat();
        let names = elements(&reply).into_iter().filter_map(bulk);
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }
}

/// The words of a command that has no spaces or empty words.
pub(crate) fn words(line: &str) -> Line {
    line.split(' ').map(Vec::from).collect()
}

pub(crate) fn text_of(line: &[Vec<u8>]) -> String {
    let words: Vec<String> = line
        .iter()
        .map(|word| {
            let text = word.escape_ascii().to_string();
            if text.is_empty() || text.contains(' ') { format!("\"{text}\"") } else { text }
        })
        .collect();
    words.join(" ")
}
