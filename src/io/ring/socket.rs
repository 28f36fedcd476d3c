//! One connection: the bytes that wait in either direction, and what the ring is doing for it.
//!
//! Small output waits for the end of the turn and is submitted with everything else. Large output
//! is written at once, since one more system call hardly adds to its cost, and its producer has to
//! know how much the socket took.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use sunstar_base::AlignedBuf;
use sunstar_tls::Tunnel;

use super::buffers::Held;
use super::descriptors::Permit;
use super::gather::Habit;
use super::role::{CloseReason, Role};
use crate::system::{Interest, Ring, calls};

/// Output of up to this many bytes goes through the ring.
const SMALL_BYTES: usize = 32 << 10;
/// A socket with more unsent bytes than this is not read until it has less.
pub(super) const PAUSE_BYTES: usize = 1 << 20;
/// A Redis client that sends this many bytes at once *floods*: the ring would give it all receive
/// buffers in every turn.
pub(super) const FLOOD_BYTES: usize = 1 << 20;
/// The bytes that a turn reads of a flooding client, until `FLOOD_READS` reads in a row have found
/// less.
pub(super) const FLOOD_READ_BYTES: usize = 256 << 10;
const FLOOD_READS: u8 = 8;
/// Unanswered probes after which a silent connection is given up.
const KEEPALIVE_QUESTIONS: u32 = 3;
/// Reads that discard a client's last bytes when the node stops, at most.
const DRAIN_READS_MAX: usize = 1_024;
/// Buffers handed to the system in one call.
const SLICES_MAX: usize = 16;

/// The most memory that a link is given for a frame before its bytes arrive.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// A connection that belongs to no ring.
pub(super) struct Handed {
    pub(super) stream: TcpStream,
    pub(super) address: SocketAddr,
    /// The bytes that were read after the connection's greeting.
    pub(super) rest: AlignedBuf,
    pub(super) tunnel: Option<Box<Tunnel>>,
    /// The permit, if the connection counts as a client's.
    pub(super) permit: Option<Permit>,
}

impl Handed {
    /// A connection on which nothing has happened.
    pub(super) const fn new(stream: TcpStream, address: SocketAddr) -> Self {
        Self { stream, address, rest: AlignedBuf::new(), tunnel: None, permit: None }
    }
}

pub(super) struct Socket {
    stream: TcpStream,
    /// Among native clients, only the gateways of other nodes have none.
    pub(super) permit: Option<Permit>,
    /// The address of the other end.
    pub(super) address: SocketAddr,
    pub(super) role: Role,
    pub(super) habit: Habit,
    /// The TLS session, if any. With it, `input` is decrypted already and `output` encrypted.
    pub(super) tunnel: Option<Box<Tunnel>>,

    /// Bytes received and not consumed. The buffer grows as bytes arrive. Only a link from a known
    /// node gets room for the length that a header announces.
    input: AlignedBuf,
    /// Bytes that `input` needs before it is worth looking at.
    needed: usize,
    /// Why nothing follows `input`.
    ended: Option<CloseReason>,
    /// Why the input has ended, once the consumer was told and goes on answering. The socket is not
    /// read any more.
    pub(super) exhausted: Option<CloseReason>,
    /// Frames of a native client that have no reply yet.
    pub(super) unanswered: usize,
    reading: Reading,
    /// How many short reads in a row are still needed before the client no longer counts as
    /// flooding.
    floods: u8,
    /// The socket's consumer takes no input for now.
    pub(super) is_paused: bool,

    /// The buffers that wait to be sent, oldest first.
    output: VecDeque<Vec<u8>>,
    /// Bytes of the first of `output` already sent.
    sent: usize,
    /// Bytes in `output` or in the ring.
    unsent: usize,
    writing: Writing,
    /// Bytes that the system has taken so far, and the values of that count at which a receipt is
    /// due, ascending.
    taken: u64,
    receipts: VecDeque<u64>,
    /// The other side takes no more, and output is discarded. What it has sent is still read.
    discards_output: bool,
    /// The reason for closing the socket, if it is to be closed once all is sent.
    pub(super) closing: Option<String>,

    /// Bytes that the gateway holds for this connection.
    aside: usize,
    held: Held,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    Unwatched,
    Watched(Interest),
    /// The watch's last completion is still to come.
    Cancelled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writing {
    Open,
    /// The ring has the oldest output.
    InRing,
    /// The socket is full, or not connected yet.
    Blocked,
    /// The socket is full or not connected yet, and the ring will tell when that changes.
    Watched,
}

impl Socket {
    pub(super) fn new(
        Handed { stream, address, rest, tunnel, permit }: Handed,
        role: Role,
        held: Held,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        let ended = tunnel.as_ref().is_some_and(|it| it.is_ended()).then_some(CloseReason::Ended);
        Ok(Self {
            stream,
            permit,
            address,
            role,
            habit: Habit::default(),
            tunnel,
            input: rest,
            needed: 1,
            ended,
            exhausted: None,
            unanswered: 0,
            reading: Reading::Unwatched,
            floods: 0,
            is_paused: false,
            output: VecDeque::new(),
            sent: 0,
            unsent: 0,
            writing: if role.is_call() { Writing::Blocked } else { Writing::Open },
            taken: 0,
            receipts: VecDeque::new(),
            discards_output: false,
            closing: None,
            aside: 0,
            held,
        })
    }

    /// Queues in the ring the sends and watches that this socket needs now.
    pub(super) fn submit(&mut self, tag: u64, ring: &mut Ring) {
        match self.writing {
            Writing::Open if let Some(bytes) = self.output.pop_front() => {
                assert!(self.output.is_empty() && self.sent == 0, "small output is one buffer");
                ring.send(tag, &self.stream, bytes);
                self.writing = Writing::InRing;
            }
            Writing::Blocked => {
                ring.watch(tag, &self.stream, Interest::Writable);
                self.writing = Writing::Watched;
            }
            _ => {}
        }
        match (self.reading, self.takes_input() && !self.has_ended()) {
            (Reading::Unwatched, true) => {
                // Bytes that this ring has received could not follow the socket to another core.
                let streams =
                    ring.features().multishot && !self.role.may_move() && self.floods == 0;
                let interest = if streams { Interest::Bytes } else { Interest::Readable };
                ring.watch(tag, &self.stream, interest);
                self.reading = Reading::Watched(interest);
            }
            (Reading::Watched(Interest::Bytes), wants) if !wants || self.floods > 0 => {
                ring.cancel(tag, Interest::Bytes);
                self.reading = Reading::Cancelled;
            }
            _ => {}
        }
    }

    /// Closes the socket, after sending what it takes at once. Returns its last
    /// [receipts](Self::take_receipts).
    pub(super) fn close(mut self, tag: u64, ring: &mut Ring) -> usize {
        if self.writing == Writing::Watched {
            ring.cancel(tag, Interest::Writable);
        }
        if let Reading::Watched(interest) = self.reading {
            ring.cancel(tag, interest);
        }
        self.send_last_bytes();
        if self.writing == Writing::InRing {
            // The result of the send in the ring will never be seen, so its bytes count as taken.
            self.taken += (self.unsent - self.output.iter().map(Vec::len).sum::<usize>()) as u64;
        }
        let receipts = self.take_receipts();
        ring.close(self.stream.into());
        receipts
    }

    /// Whether the ring has no send or watch for the socket's output. Only a TLS handshake can have
    /// left some before the greeting.
    pub(super) fn is_drained(&self) -> bool {
        self.writing == Writing::Open
    }

    /// Gives up a socket whose greeting was just read, or drops it if it does not take its answer.
    pub(super) fn hand_over(mut self, rest: &[u8]) -> Option<Handed> {
        assert_eq!((self.reading, self.writing), (Reading::Unwatched, Writing::Open));
        self.flush().ok().filter(|()| self.unsent == 0)?;
        Some(Handed {
            stream: self.stream,
            address: self.address,
            rest: AlignedBuf::copy_of(rest),
            tunnel: self.tunnel,
            permit: self.permit,
        })
    }

    /// Whether received bytes may be consumed. The gateway itself limits what Redis clients leave untaken.
    pub(super) fn takes_input(&self) -> bool {
        !self.is_paused && (self.unsent <= PAUSE_BYTES || self.role == Role::Resp)
    }

    /// Whether new bytes have to wait behind others.
    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Whether nothing more will arrive.
    pub(super) const fn has_ended(&self) -> bool {
        self.ended.is_some() || self.exhausted.is_some()
    }

    /// Whether there is something to take: bytes, or the connection's end.
    pub(super) fn is_unread(&self) -> bool {
        (self.input.len() >= self.needed || self.ended.is_some()) && self.takes_input()
    }

    /// After `Completion::Readable`: reads what has arrived, unless input is not wanted.
    pub(super) fn read<'a>(&mut self, buffer: &'a mut [u8]) -> &'a [u8] {
        self.reading = Reading::Unwatched;
        if self.takes_input() && !self.has_ended() {
            calls::count();
            let wanted =
                if self.floods > 0 { FLOOD_READ_BYTES } else { usize::MAX }.min(buffer.len());
            self.floods = self.floods.saturating_sub(1);
            match self.stream.read(&mut buffer[..wanted]) {
                Ok(0) => self.end(CloseReason::Ended),
                Ok(count) => {
                    self.note_flood(count == wanted);
                    return &buffer[..count];
                }
                Err(error) if passes(&error) => {}
                Err(error) => self.end(error.into()),
            }
        }
        &[]
    }

    /// After `Completion::Readable`: leaves the bytes for a later turn.
    pub(super) const fn skip_read(&mut self) {
        self.reading = Reading::Unwatched;
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.tunnel.as_ref().is_some_and(|tunnel| tunnel.is_handshaking())
    }

    /// Appends the content of received records to `plain`, and sends what the handshake answers.
    pub(super) fn decrypt(&mut self, records: &[u8], plain: &mut AlignedBuf) -> io::Result<()> {
        let tunnel = self.tunnel.as_mut().expect("checked by the caller");
        tunnel.decrypt(records, |bytes| plain.extend_from_slice(bytes))?;
        if tunnel.is_ended() && self.exhausted.is_none() {
            self.ended = Some(CloseReason::Ended);
        }
        let before = self.unsent;
        self.send(Vec::new())?;
        if self.unsent > before { self.flush() } else { Ok(()) }
    }

    /// Notes that the watch for input is over, and that nothing more will arrive.
    pub(super) fn end(&mut self, reason: CloseReason) {
        (self.reading, self.ended) =
            (Reading::Unwatched, self.exhausted.is_none().then_some(reason));
    }

    pub(super) fn append_input(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        self.note_flood(self.input.len() >= FLOOD_BYTES);
        self.count();
    }

    fn note_flood(&mut self, floods: bool) {
        if floods && self.role == Role::Resp {
            self.floods = FLOOD_READS;
        }
    }

    /// Keeps the beginning of a frame that needs `needed` bytes.
    pub(super) fn keep(&mut self, rest: &[u8], needed: usize) {
        self.needed = needed;
        if matches!(self.role, Role::LinkIn(_)) && self.input.is_empty() && !rest.is_empty() {
            // A buffer that grows would move a large frame several times.
            self.input = AlignedBuf::with_capacity(needed.min(RESERVED_BYTES_MAX));
        }
        self.append_input(rest);
    }

    /// The bytes that the kept beginning of a frame lacks; 0 if none is kept.
    pub(super) fn missing(&self) -> usize {
        if self.has_input() { self.needed.saturating_sub(self.input.len()) } else { 0 }
    }

    /// Takes the input or the end that [`is_unread`](Self::is_unread) announces. The end comes
    /// after the last whole frame.
    pub(super) fn take_input(&mut self) -> Result<AlignedBuf, CloseReason> {
        if self.input.len() < self.needed
            && let Some(reason) = self.ended.take()
        {
            return Err(reason.after(self.input.len()));
        }
        let input = std::mem::take(&mut self.input);
        self.keep(&[], 1);
        Ok(input)
    }

    pub(super) const fn unsent(&self) -> usize {
        self.unsent
    }

    /// Bytes that wait because the other side does not take them.
    pub(super) const fn backlog(&self) -> usize {
        if matches!(self.writing, Writing::Blocked | Writing::Watched) { self.unsent } else { 0 }
    }

    pub(super) fn send(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        if self.discards_output {
            return Ok(());
        }
        if let Some(tunnel) = &mut self.tunnel {
            tunnel.encrypt(&bytes)?;
            bytes.clear();
            tunnel.flush(&mut bytes);
        }
        if bytes.is_empty() {
            return Ok(());
        }
        self.unsent += bytes.len();
        match self.output.back_mut() {
            Some(last) if last.len() + bytes.len() <= SMALL_BYTES => last.extend_from_slice(&bytes),
            _ => self.output.push_back(bytes),
        }
        self.count();
        if self.unsent > SMALL_BYTES { self.flush() } else { Ok(()) }
    }

    /// Sends `bytes`, and counts a receipt when the system has taken the last of them.
    pub(super) fn deliver(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.send(bytes)?;
        self.receipts.extend((!self.discards_output).then_some(self.taken + self.unsent as u64));
        Ok(())
    }

    /// How many deliveries the system has taken since the last call.
    pub(super) fn take_receipts(&mut self) -> usize {
        std::iter::from_fn(|| self.receipts.pop_front_if(|end| *end <= self.taken)).count()
    }

    /// Discards all output from now on, after a write has failed because the other side is gone.
    pub(super) fn discard_output(&mut self) {
        (self.output, self.sent, self.unsent) = (VecDeque::new(), 0, 0);
        (self.writing, self.discards_output) = (Writing::Open, true);
        self.count();
    }

    /// Handles `Completion::Sent`. Returns the buffer if all of it was taken.
    pub(super) fn sent(
        &mut self,
        mut bytes: Vec<u8>,
        result: io::Result<usize>,
    ) -> io::Result<Option<Vec<u8>>> {
        // Whatever the result, the ring is done with these bytes.
        self.writing = Writing::Blocked;
        let taken = result.or_else(|error| if passes(&error) { Ok(0) } else { Err(error) })?;
        self.unsent -= taken;
        self.taken += taken as u64;
        let is_whole = taken == bytes.len();
        if !is_whole {
            self.sent = taken;
            self.output.push_front(std::mem::take(&mut bytes));
        }
        self.writable().map(|()| is_whole.then_some(bytes))
    }

    /// Handles `Completion::Writable` by writing the waiting output.
    pub(super) fn writable(&mut self) -> io::Result<()> {
        self.writing = Writing::Open;
        self.flush()
    }

    /// Writes what waits now, as far as the socket takes it.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.unsent > 0 && self.writing == Writing::Open {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let mut offset = self.sent;
            for (slice, bytes) in slices.iter_mut().zip(&self.output) {
                *slice = IoSlice::new(&bytes[std::mem::take(&mut offset)..]);
            }
            calls::count();
            match self.stream.write_vectored(&slices[..self.output.len().min(SLICES_MAX)]) {
                Ok(taken) => self.forget_sent(taken),
                Err(error) if passes(&error) => self.writing = Writing::Blocked,
                Err(error) => {
                    // The rest must not go to the ring if the caller keeps the socket.
                    self.writing = Writing::Blocked;
                    return Err(error);
                }
            }
        }
        self.count();
        Ok(())
    }

    /// Sends the last bytes, and shuts down the sending half.
    pub(super) fn finish(&mut self) {
        self.send_last_bytes();
        // This fails if the other side has left, which needs no notice.
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Shuts down the sending half, and discards the input that has arrived. Unread bytes would
    /// make the system reset the connection, and answers in flight would be lost.
    pub(super) fn finish_and_drain(&mut self) {
        self.finish();
        for _ in 0..DRAIN_READS_MAX {
            if !matches!(self.stream.read(&mut [0; 4096]), Ok(1..)) {
                return;
            }
        }
    }

    /// Bytes of memory that the connection holds, here and in the gateway.
    pub(super) fn held(&self) -> usize {
        self.held.bytes()
    }

    /// Records the `bytes` that the gateway holds for this connection.
    pub(super) fn hold_aside(&mut self, bytes: usize) {
        self.aside = bytes;
        self.count();
    }

    /// This end's address.
    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// Turns on TCP keepalive after `seconds` of silence, unless that is 0.
    ///
    /// # Errors
    /// If the system refuses.
    pub(super) fn keep_alive(&self, seconds: u64) -> io::Result<()> {
        use rustix::net::sockopt::{
            set_socket_keepalive, set_tcp_keepcnt, set_tcp_keepidle, set_tcp_keepintvl,
        };
        if seconds == 0 {
            return Ok(());
        }
        // Linux takes whole seconds, from 1 to 32,767.
        let silence = Duration::from_secs(seconds.min(32_767));
        let interval = (silence / KEEPALIVE_QUESTIONS).max(Duration::from_secs(1));
        set_socket_keepalive(&self.stream, true)?;
        set_tcp_keepidle(&self.stream, silence)?;
        set_tcp_keepintvl(&self.stream, interval)?;
        set_tcp_keepcnt(&self.stream, KEEPALIVE_QUESTIONS)?;
        Ok(())
    }

    fn send_last_bytes(&mut self) {
        if let Some(tunnel) = &mut self.tunnel {
            tunnel.end();
        }
        // This fails if the other side has left, which needs no notice.
        let _ = self.send(Vec::new()).and_then(|()| self.flush());
    }

    fn forget_sent(&mut self, mut taken: usize) {
        self.unsent -= taken;
        self.taken += taken as u64;
        while let Some(first) = self.output.front() {
            let left = first.len() - self.sent;
            if taken < left {
                self.sent += taken;
                return;
            }
            taken -= left;
            self.sent = 0;
            self.output.pop_front();
        }
    }

    fn count(&mut self) {
        self.held.set(self.input.len() + self.unsent + self.aside);
    }
}

/// Whether a failed system call is to be repeated when the socket is ready.
fn passes(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
