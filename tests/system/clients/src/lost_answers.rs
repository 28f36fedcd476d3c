//! Answers to increments that a proxy between clients of Redis and a node swallows.
//!
//! ```text
//!  client ──commands──▶ note which are increments, in their order ──▶ node
//!         ◀──answers─── match them with the notes ◀──────────────────
//!                 ╳ every hundredth increment's: the connection is closed in its place
//! ```
//!
//! What was asked for has been done, and the client has not heard of it: its library, or its program, asks
//! again. Under `ONCE` that repeat is refused, as by a node that has just restarted.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use sunstar_testbed::Proxy;
use sunstar_testbed::resp::Reply;

/// Answers to increments that came by, by key; only these keys' are lost.
#[derive(Debug)]
pub(crate) struct Losses(BTreeMap<String, AtomicU64>);

impl Losses {
    /// Every so-manieth answer is lost.
    pub(crate) const EVERY: u64 = 100;

    pub(crate) fn of(keys: impl IntoIterator<Item = String>) -> Arc<Self> {
        Arc::new(Self(keys.into_iter().map(|key| (key, AtomicU64::new(0))).collect()))
    }

    /// Answers lost so far of a key's increments.
    pub(crate) fn count(&self, key: &str) -> u64 {
        self.0[key].load(Ordering::Relaxed) / Self::EVERY
    }

    /// Begins to pass on what is said to and by the node that listens at `node`, but for the losses.
    pub(crate) fn proxy(self: &Arc<Self>, node: SocketAddr) -> Proxy {
        let losses = Arc::clone(self);
        Proxy::new(node, move || {
            let (asked, answered) = channel();
            let (up, down) = (Arc::clone(&losses), Arc::clone(&losses));
            (
                move |client: &_, node: &_| up.pass_commands(client, node, &asked),
                move |node: &_, client: &_| down.pass_answers(node, client, &answered),
            )
        })
    }

    /// Whole commands go on, each noted before it does. Returns when a connection is closed.
    fn pass_commands(
        &self,
        client: &TcpStream,
        mut node: &TcpStream,
        asked: &Sender<Note>,
    ) -> io::Result<()> {
        let mut commands = BufReader::new(client);
        loop {
            let mut raw = Vec::new();
            let command = Reply::read(&mut commands, &mut raw)?;
            asked.send(self.incremented(&command)).map_err(io::Error::other)?;
            node.write_all(&raw)?;
        }
    }

    /// Returns when a connection is closed, or a loss closes it.
    fn pass_answers(
        &self,
        node: &TcpStream,
        mut client: &TcpStream,
        asked: &Receiver<Note>,
    ) -> io::Result<()> {
        let mut answers = BufReader::new(node);
        loop {
            let mut raw = Vec::new();
            let answer = Reply::read(&mut answers, &mut raw)?;
            // What was refused has not happened: clients hear of it.
            if let (Some(key), Reply::Integer(_)) =
                (asked.recv().map_err(io::Error::other)?, answer)
            {
                let before = self.0[&key].fetch_add(1, Ordering::Relaxed);
                if (before + 1).is_multiple_of(Self::EVERY) {
                    return Ok(());
                }
                if let Some(refusal) = refusal_for(&key, before) {
                    raw = format!("-{refusal}\r\n").into_bytes();
                }
            }
            client.write_all(&raw)?;
        }
    }

    /// The key that a command increments, if it is one of these.
    fn incremented(&self, command: &Reply) -> Note {
        let [name, key, ..] = command.elements() else { return None };
        let (name, key) = (name.to_string().to_uppercase(), key.to_string());
        (["INCR", "INCRBY", "ONCE"].contains(&&*name) && self.0.contains_key(&key)).then_some(key)
    }
}

/// The error that replaces the answer to an increment of `key`, after `before` others. Only the repeat after a loss gets one.
fn refusal_for(key: &str, before: u64) -> Option<&'static str> {
    const REFUSALS: [&str; 8] = [
        "LOADING the node is starting",
        "CLUSTERDOWN the group has no leader",
        "TRYAGAIN too much is in flight",
        "OOM command not allowed",
        "MISCONF the disk is full",
        "NOREPLICAS Not enough good replicas to write.",
        "ERR max number of clients reached",
        "UNCERTAIN outcome unknown",
    ];
    let loss = usize::try_from(before / Losses::EVERY).ok()?.checked_sub(1)?;
    match key.rsplit(':').next().filter(|_| before.is_multiple_of(Losses::EVERY))? {
        "once" => Some(REFUSALS[loss % REFUSALS.len()]),
        "expiring" => Some("SESSION_EXPIRED open a new session"),
        _ => None,
    }
}

/// For each command: its key, if it is an increment that matters.
type Note = Option<String>;
