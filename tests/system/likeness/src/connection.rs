//! A RESP connection that returns the raw bytes of replies.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

use sunstar_testbed::resp;

use crate::reply::{bulk, elements};

/// A command's words.
pub(crate) type Line = Vec<Vec<u8>>;

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    inner: resp::Connection,
    /// Whether hash tags are replaced in requests, to spread keys over slots, and restored in replies.
    is_untagged: bool,
}

/// The hash tag of all keys, and its replacement.
const TAGS: [&[u8]; 2] = [b"{t}", b"(t)"];

impl Connection {
    pub(crate) fn open(address: SocketAddr, is_untagged: bool) -> io::Result<Self> {
        resp::Connection::try_connect(address).map(|inner| Self { inner, is_untagged })
    }

    /// Sends commands at once, and returns the bytes of the reply to each.
    pub(crate) fn ask(&mut self, lines: &[Line]) -> io::Result<Vec<Vec<u8>>> {
        self.send(lines)?;
        lines.iter().map(|_| self.receive()).collect()
    }

    pub(crate) fn send(&mut self, lines: &[Line]) -> io::Result<()> {
        let (tag, sent) = (TAGS[0], TAGS[usize::from(self.is_untagged)]);
        let untagged =
            |line: &Line| line.iter().map(|word| replaced(word.clone(), tag, sent)).collect();
        self.inner.send_all(lines.iter().map(untagged).collect::<Vec<Line>>())
    }

    /// The next reply or message.
    pub(crate) fn receive(&mut self) -> io::Result<Vec<u8>> {
        Ok(replaced(self.inner.receive_raw()?, TAGS[usize::from(self.is_untagged)], TAGS[0]))
    }

    /// The commands that the server says it has, subcommands included.
    pub(crate) fn names(&mut self) -> io::Result<BTreeSet<String>> {
        let reply = self.ask(&[words("COMMAND LIST")])?.concat();
        let names = elements(&reply).into_iter().filter_map(bulk);
        Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
    }
}

fn replaced(mut bytes: Vec<u8>, old: &[u8], new: &[u8]) -> Vec<u8> {
    // Most long replies have no tag, and the loop takes long without optimisation.
    if old == new || !bytes.contains(&old[0]) {
        return bytes;
    }
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(old) {
            bytes[at..at + old.len()].copy_from_slice(new);
        }
    }
    bytes
}

/// The words of a command that has no spaces or empty words.
pub(crate) fn words(line: &str) -> Line {
    line.split(' ').map(Vec::from).collect()
}

pub(crate) fn text_of(line: &[Vec<u8>]) -> String {
    let quoted = |word: &Vec<u8>| {
        let text = word.escape_ascii().to_string();
        if text.is_empty() || text.contains(' ') { format!("\"{text}\"") } else { text }
    };
    line.iter().map(quoted).collect::<Vec<_>>().join(" ")
}
