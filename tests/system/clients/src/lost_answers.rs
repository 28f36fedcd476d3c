//! A proxy between Redis clients and a node that drops some replies to increments.
//!
//! ```text
//!  client ──commands──▶ note which are increments, in their order ──▶ node
//!         ◀──answers─── match them with the notes ◀──────────────────
//!                 ╳ every hundredth increment's: the connection is closed in its place
//! ```
//!
//! The node has executed the increment, but the client does not know, so its library or program retries.
//! Under `ONCE`, the proxy rejects that retry, as a node that has just restarted would.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use sunstar_testbed::Proxy;
use sunstar_testbed::resp::Reply;

/// The number of increment replies seen for each key. Only replies for these keys are dropped.
#[derive(Debug)]
pub(crate) struct Losses(BTreeMap<String, AtomicU64>);

impl Losses {
    /// The number of replies per dropped reply.
    pub(crate) const EVERY: u64 = 100;

    pub(crate) fn of(keys: impl IntoIterator<Item = String>) -> Arc<Self> {
        Arc::new(Self(keys.into_iter().map(|key| (key, AtomicU64::new(0))).collect()))
    }

    /// Returns how many replies to increments of `key` were dropped.
    pub(crate) fn count(&self, key: &str) -> u64 {
        self.0[key].load(Ordering::Relaxed) / Self::EVERY
    }

    /// Starts a proxy for `node` that forwards everything except the dropped replies.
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

    /// Records and then forwards each command, until a connection closes.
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

    /// Forwards replies until a connection closes or a reply is dropped.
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
            // Errors are always forwarded, because a rejected command was not executed.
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

    /// Returns the key that a command increments, if that key is tracked.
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

/// The key of a command, if the command increments a tracked key.
type Note = Option<String>;
