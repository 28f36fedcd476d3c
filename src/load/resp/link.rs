//! One connection to a server that speaks as Redis does: commands out, replies in the same order.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_wire::resp::{Protocol, ReadError, Reader, Writer};

/// A command whose reply is awaited.
#[derive(Clone, Copy, Debug)]
pub(super) struct Awaited {
    pub(super) asks: Asks,
    /// When patience ends.
    pub(super) deadline: Time,
    /// How often a server named another one for it.
    pub(super) moves: u8,
}

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asks {
    /// `AUTH`, first on each connection.
    Login,
    /// Whether the server serves us, and of a cluster who has which slots.
    Question,
    /// One of the load's commands.
    Command {
        ticket: u64,
        slot: Slot,
        /// It changes nothing: it may be sent again whatever became of it.
        reads: bool,
    },
}

/// A command that goes to another server, or to the same on another connection.
#[derive(Debug)]
pub(super) struct Stray {
    pub(super) awaited: Awaited,
    /// As it is sent.
    pub(super) request: Vec<u8>,
}

impl Stray {
    pub(super) fn new(awaited: Awaited, arguments: &[&[u8]]) -> Self {
        let mut request = Vec::new();
        write_request(arguments, &mut request);
        Self { awaited, request }
    }
}

fn write_request(arguments: &[&[u8]], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out, Protocol::Resp2);
    writer.array(arguments.len());
    for argument in arguments {
        writer.bulk(argument);
    }
}

/// A reply, and the command it is to. Both are where they say until the link is used again.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) awaited: Awaited,
    /// Where the command is.
    request: Range<usize>,
    /// Where the reply is.
    bytes: Range<usize>,
}

/// One connection, or the wish for one.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) address: String,
    /// `None`: there is none now.
    pub(super) connection: Option<ConnectionId>,
    /// Whether a `Send` action is queued for it.
    pub(super) announced: bool,
    /// Commands as they are sent, from the first awaited one on.
    requests: Stream,
    /// How much of `requests` the driver has taken.
    sent: usize,
    /// The commands in `requests`, each with its length there.
    awaited: VecDeque<(Awaited, usize)>,
    /// Replies, from the first one on that was not taken.
    received: Stream,
}

impl Link {
    pub(super) fn new(address: String) -> Self {
        Self { address, ..Self::default() }
    }

    /// Adds a command to what is to be sent.
    pub(super) fn ask(&mut self, awaited: Awaited, arguments: &[&[u8]]) {
        let requests = self.requests.end();
        let before = requests.len();
        write_request(arguments, requests);
        self.awaited.push_back((awaited, requests.len() - before));
    }

    /// The same with one that was to be sent before.
    pub(super) fn ask_again(&mut self, stray: &Stray) {
        self.requests.end().extend_from_slice(&stray.request);
        self.awaited.push_back((stray.awaited, stray.request.len()));
    }

    pub(super) fn unsent(&self) -> &[u8] {
        &self.requests.rest()[self.sent..]
    }

    /// The first `count` bytes of `unsent` went out.
    pub(super) const fn consume(&mut self, count: usize) {
        self.sent += count;
    }

    /// When the patience of the command that is answered next ends: those behind it wait for it.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.awaited.front().map(|(awaited, _)| awaited.deadline)
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.received.end().extend_from_slice(bytes);
    }

    /// The next reply, if it is whole.
    ///
    /// # Errors
    /// If it is none, or one to nothing that was asked.
    pub(super) fn next_reply(&mut self) -> Result<Option<Reply>, ReadError> {
        let length = match Reader::new(self.received.rest()).value() {
            Err(ReadError::Incomplete) => return Ok(None),
            reply => reply?.len(),
        };
        let asked = self.awaited.pop_front_if(|(_, request)| *request <= self.sent);
        let (awaited, request) = asked.ok_or(ReadError::Malformed(0))?;
        self.sent -= request;
        let (request, bytes) = (self.requests.take(request), self.received.take(length));
        Ok(Some(Reply { awaited, request, bytes }))
    }

    /// What a reply says.
    pub(super) fn bytes(&self, reply: &Reply) -> &[u8] {
        &self.received.bytes[reply.bytes.clone()]
    }

    /// The command that a reply is to, for another server.
    pub(super) fn stray(&self, reply: &Reply) -> Stray {
        let request = self.requests.bytes[reply.request.clone()].to_vec();
        Stray { awaited: reply.awaited, request }
    }

    /// The connection is gone: what is awaited, and whether any of it was sent.
    pub(super) fn lose(&mut self) -> Vec<(Stray, bool)> {
        let mut lost = Vec::with_capacity(self.awaited.len());
        let (mut requests, mut sent) = (self.requests.rest(), self.sent);
        for (awaited, length) in self.awaited.drain(..) {
            let (request, rest) = requests.split_at(length);
            lost.push((Stray { awaited, request: request.to_vec() }, sent > 0));
            requests = rest;
            sent = sent.saturating_sub(length);
        }
        *self = Self::new(std::mem::take(&mut self.address));
        lost
    }
}

/// Bytes that come at one end and are taken at the other.
#[derive(Debug, Default)]
struct Stream {
    bytes: Vec<u8>,
    /// How many of them were taken.
    taken: usize,
}

/// Bytes taken that are kept, at most: the others are moved over them.
const TAKEN_MAX: usize = 64 << 10;

impl Stream {
    /// Where to add to it.
    fn end(&mut self) -> &mut Vec<u8> {
        if self.taken == self.bytes.len() {
            self.bytes.clear();
            self.taken = 0;
        } else if self.taken > TAKEN_MAX {
            self.bytes.drain(..self.taken);
            self.taken = 0;
        }
        &mut self.bytes
    }

    /// What was not taken.
    fn rest(&self) -> &[u8] {
        &self.bytes[self.taken..]
    }

    /// Takes `count` bytes; where they stay until something is added.
    const fn take(&mut self, count: usize) -> Range<usize> {
        let began = self.taken;
        self.taken += count;
        began..self.taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn awaited(ticket: u64) -> Awaited {
        let asks = Asks::Command { ticket, slot: Slot::default(), reads: false };
        Awaited { asks, deadline: Time(ticket), moves: 0 }
    }

    #[test]
    fn replies_find_their_commands_however_the_bytes_come() {
        let mut link = Link::new("a:1".to_owned());
        let mut random = fastrand::Rng::with_seed(3);
        let (mut asked, mut answered) = (0, 0);
        let mut replies = Vec::new();
        while answered < 20_000 {
            for _ in 0..random.u64(0..40) {
                link.ask(awaited(asked), &[b"SET", asked.to_string().as_bytes()]);
                asked += 1;
            }
            let sent = link.unsent().len();
            link.consume(sent);
            for number in answered..asked {
                replies.extend_from_slice(format!("*2\r\n:{number}\r\n$1\r\n\n\r\n").as_bytes());
            }
            while !replies.is_empty() {
                let count = random.usize(1..=replies.len().min(50));
                link.receive(&replies[..count]);
                replies.drain(..count);
                while let Some(reply) = link.next_reply().expect("well formed") {
                    let number = answered.to_string();
                    assert_eq!(reply.awaited.deadline, Time(answered));
                    assert!(
                        link.bytes(&reply).starts_with(format!("*2\r\n:{number}\r").as_bytes())
                    );
                    let request = link.stray(&reply).request;
                    assert!(request.ends_with(format!("\r\n{number}\r\n").as_bytes()));
                    answered += 1;
                }
            }
        }
        assert!(link.requests.bytes.len() < 2 * TAKEN_MAX, "{}", link.requests.bytes.len());
    }

    #[test]
    fn what_is_lost_tells_what_was_sent() {
        let mut link = Link::new("a:1".to_owned());
        (0..3).for_each(|ticket| link.ask(awaited(ticket), &[b"SET"]));
        let one = link.unsent().len() / 3;
        link.consume(one + 1);
        let lost = link.lose();
        assert_eq!(lost.iter().map(|(_, sent)| *sent).collect::<Vec<_>>(), [true, true, false]);
        assert!(lost.iter().all(|(stray, _)| stray.request == b"*1\r\n$3\r\nSET\r\n"));
        assert!(link.unsent().is_empty() && link.deadline().is_none());
    }

    #[test]
    fn a_reply_to_nothing_is_refused() {
        let mut link = Link::new("a:1".to_owned());
        link.ask(awaited(1), &[b"SET"]);
        link.receive(b"+OK\r\n");
        assert!(link.next_reply().is_err(), "it was not sent yet");
    }
}
