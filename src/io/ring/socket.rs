//! One connection's input and output buffers, and its pending ring operations.
//!
//! Small output waits for the end of the turn and is submitted with everything else. Large output is written at once,
//! since one more system call hardly adds to its cost, and its producer has to know how much the socket accepted.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use sunstar_base::{AlignedBuf, Micros, Time};
use sunstar_pool::MemoryCharge;
use sunstar_tls::Tunnel;

use super::batcher::ClientRequestTiming;
use super::descriptors::FdReservation;
use super::role::{CloseReason, Role};
use crate::system::{Interest, Ring, socket_buffers, syscall_count};

/// The largest send in bytes that is queued in the I/O ring. Larger output is written to the socket directly.
const RING_SEND_BYTES_MAX: usize = 32 << 10;
/// The number of unsent bytes above which reading from a socket is paused.
pub(super) const BACKPRESSURE_BYTES: usize = 1 << 20;
/// A Redis client that sends this many bytes at once is throttled, or it would occupy all receive buffers.
pub(super) const THROTTLE_AT_BYTES: usize = 1 << 20;
/// The most bytes read from a throttled client per event-loop iteration. The throttling ends after
/// `READS_TO_UNTHROTTLE` shorter reads in a row.
pub(super) const THROTTLED_READ_BYTES: usize = 256 << 10;
const READS_TO_UNTHROTTLE: u8 = 8;
/// The number of unanswered TCP keepalive probes after which a connection is dropped.
const KEEPALIVE_PROBES: u32 = 3;
/// The maximum number of reads that discard a client's remaining input at shutdown.
const DRAIN_READS_MAX: usize = 1_024;
const IO_SLICES_MAX: usize = 16;

/// The maximum memory preallocated for an incomplete frame on a peer link.
const PREALLOC_BYTES_MAX: usize = 2 << 20;

/// After a silence of 40 ms Linux acknowledges each segment of a connection again. This is safely shorter.
const DELAYED_ACKS_LAPSE_AFTER: Micros = Micros::from_millis(20);

/// A connection that is not registered with any ring, so it can move between cores.
pub(super) struct DetachedSocket {
    pub(super) stream: TcpStream,
    pub(super) address: SocketAddr,
    /// The bytes read beyond the connection's handshake.
    pub(super) buffered_input: AlignedBuf,
    pub(super) tls: Option<Box<Tunnel>>,
    /// The descriptor reservation, if the connection counts toward the client limit.
    pub(super) fd_reservation: Option<FdReservation>,
}

impl DetachedSocket {
    /// Wraps a new connection with no buffered input or TLS session.
    pub(super) const fn new(stream: TcpStream, address: SocketAddr) -> Self {
        Self { stream, address, buffered_input: AlignedBuf::new(), tls: None, fd_reservation: None }
    }
}

pub(super) struct Socket {
    stream: TcpStream,
    /// The client's descriptor reservation. A native client without one is another node's gateway.
    pub(super) fd_reservation: Option<FdReservation>,
    pub(super) address: SocketAddr,
    pub(super) role: Role,
    pub(super) request_timing: ClientRequestTiming,
    /// The TLS session, if any. With TLS, `input` holds plaintext and `output` holds ciphertext.
    pub(super) tls: Option<Box<Tunnel>>,

    /// Bytes received but not consumed. The buffer grows as bytes arrive; only a link from a known node preallocates
    /// the length in a frame header.
    input: AlignedBuf,
    /// The length that `input` must reach before parsing is retried.
    needed_bytes: usize,
    /// When the partial frame in `input` began, or was last let go on by the pool.
    pub(super) frame_began_at: Time,
    /// When a peer link last had input.
    link_input_at: Time,
    /// Why the input stream ended, until that is reported to the consumer.
    pending_eof: Option<CloseReason>,
    /// Why the peer's input ended, set once that has been reported. The socket is no longer read, but stays open for
    /// the replies that are still to be sent.
    pub(super) reported_eof: Option<CloseReason>,
    /// The number of request frames from a native-protocol client that are not answered yet.
    pub(super) pending_replies: usize,
    read_state: ReadState,
    /// The number of consecutive short reads still needed to end this client's read throttling.
    reads_until_unthrottled: u8,
    /// Whether the consumer has paused input from this socket.
    pub(super) is_paused: bool,
    pub(super) input_room: InputRoom,

    /// The buffers that wait to be sent, oldest first.
    output: VecDeque<Vec<u8>>,
    /// The bytes already sent from the first buffer in `output`.
    output_offset: usize,
    /// The number of bytes that are queued in `output` or submitted to the I/O ring.
    unsent_bytes: usize,
    /// The capacity of those buffers. A buffer is freed only when its last byte is sent.
    output_capacity: usize,
    write_state: WriteState,
    /// The total bytes sent, and the stream offsets at which the sends that need a confirmation end.
    total_sent: u64,
    tracked_send_ends: VecDeque<u64>,
    /// When the socket last took output, or had none left to take.
    pub(super) output_moved_at: Time,
    /// Whether output is discarded because the remote end has closed. Its input is still read.
    discards_output: bool,
    /// The reason for closing the socket, if it is to be closed once all is sent.
    pub(super) pending_close: Option<String>,

    /// The pool's charge for `input` and `output_capacity`.
    charge: MemoryCharge,
}

/// How the kernel's receive buffer of a socket may grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InputRoom {
    /// With the rate at which it is read.
    Growing,
    /// Not at all, because a crowd waits for the pool.
    Held,
    /// Likewise, but to the usual size, because a long command would take too many turns otherwise.
    HeldForLongCommand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    Unwatched,
    AwaitingInput(Interest),
    /// The pending receive or readability poll was cancelled, and its final completion has not arrived yet.
    Cancelling,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteState {
    Ready,
    /// The oldest output buffer has been submitted to the ring.
    Submitted,
    /// The socket is full, or not connected yet.
    Blocked,
    /// The socket is full or still connecting, and the ring is polling it for writability.
    AwaitingWritable,
}

impl Socket {
    pub(super) fn new(
        DetachedSocket { stream, address, buffered_input, tls, fd_reservation }: DetachedSocket,
        role: Role,
        charge: MemoryCharge,
    ) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        let pending_eof = tls.as_ref().is_some_and(|it| it.is_ended()).then_some(CloseReason::Eof);
        Ok(Self {
            stream,
            fd_reservation,
            address,
            role,
            request_timing: ClientRequestTiming::default(),
            tls,
            input: buffered_input,
            needed_bytes: 1,
            frame_began_at: Time(0),
            link_input_at: Time(0),
            pending_eof,
            reported_eof: None,
            pending_replies: 0,
            read_state: ReadState::Unwatched,
            reads_until_unthrottled: 0,
            is_paused: false,
            input_room: InputRoom::Growing,
            output: VecDeque::new(),
            output_offset: 0,
            unsent_bytes: 0,
            output_capacity: 0,
            write_state: if role.is_outbound() { WriteState::Blocked } else { WriteState::Ready },
            total_sent: 0,
            tracked_send_ends: VecDeque::new(),
            output_moved_at: Time(0),
            discards_output: false,
            pending_close: None,
            charge,
        })
    }

    /// Queues the sends, receives and readiness polls that this socket needs now with the I/O backend.
    pub(super) fn submit_io(&mut self, tag: u64, ring: &mut Ring, may_stream: bool) {
        match self.write_state {
            WriteState::Ready if let Some(bytes) = self.output.pop_front() => {
                let is_one_buffer = self.output.is_empty() && self.output_offset == 0;
                assert!(is_one_buffer, "small output is one buffer");
                ring.send(tag, &self.stream, bytes);
                self.write_state = WriteState::Submitted;
            }
            WriteState::Blocked => {
                ring.watch_fd(tag, &self.stream, Interest::Writable);
                self.write_state = WriteState::AwaitingWritable;
            }
            _ => {}
        }
        match (self.read_state, self.accepts_input() && !self.has_input_ended()) {
            (ReadState::Unwatched, true) => {
                // Avoid multishot receive if the socket may move: bytes received by this ring cannot follow it to
                // another core.
                let streams = ring.features().multishot
                    && may_stream
                    && !self.role.may_change_core()
                    && self.reads_until_unthrottled == 0;
                let interest =
                    if streams { Interest::MultishotReceive } else { Interest::Readable };
                ring.watch_fd(tag, &self.stream, interest);
                self.read_state = ReadState::AwaitingInput(interest);
            }
            (ReadState::AwaitingInput(Interest::MultishotReceive), wants)
                if !wants || self.reads_until_unthrottled > 0 =>
            {
                ring.cancel(tag, Interest::MultishotReceive);
                self.read_state = ReadState::Cancelling;
            }
            _ => {}
        }
    }

    /// Closes the socket after a final non-blocking flush. Returns how many tracked sends have newly completed.
    pub(super) fn close(mut self, tag: u64, ring: &mut Ring) -> usize {
        if self.write_state == WriteState::AwaitingWritable {
            ring.cancel(tag, Interest::Writable);
        }
        if let ReadState::AwaitingInput(interest) = self.read_state {
            ring.cancel(tag, interest);
        }
        self.send_last_bytes();
        if self.write_state == WriteState::Submitted {
            // The completion of the send in flight will never be handled, so count its bytes as sent.
            self.total_sent +=
                (self.unsent_bytes - self.output.iter().map(Vec::len).sum::<usize>()) as u64;
        }
        let receipts = self.take_completed_sends();
        ring.close(self.stream.into());
        receipts
    }

    /// Whether the socket is neither sending nor waiting to become writable. Until the protocol's own handshake, only
    /// TLS handshake messages can make this false.
    pub(super) fn is_write_idle(&self) -> bool {
        self.write_state == WriteState::Ready
    }

    /// Detaches the socket after its handshake. Drops it if the response cannot be flushed at once.
    pub(super) fn detach(mut self, rest: &[u8]) -> Option<DetachedSocket> {
        assert_eq!((self.read_state, self.write_state), (ReadState::Unwatched, WriteState::Ready));
        self.flush().ok().filter(|()| self.unsent_bytes == 0)?;
        let Self { stream, address, tls, fd_reservation, .. } = self;
        let buffered_input = AlignedBuf::copy_of(rest);
        Some(DetachedSocket { stream, address, buffered_input, tls, fd_reservation })
    }

    /// Whether input may be processed now. Unsent output does not pause Redis clients, whose gateway applies backpressure.
    pub(super) fn accepts_input(&self) -> bool {
        !self.is_paused && (self.unsent_bytes <= BACKPRESSURE_BYTES || self.role == Role::Resp)
    }

    /// Whether input is buffered, so that new bytes must be appended to it.
    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    pub(super) const fn has_input_ended(&self) -> bool {
        self.pending_eof.is_some() || self.reported_eof.is_some()
    }

    /// Whether buffered input or the end of the stream is ready to be processed.
    pub(super) fn is_input_ready(&self) -> bool {
        (self.input.len() >= self.needed_bytes || self.pending_eof.is_some())
            && self.accepts_input()
    }

    /// Handles `Completion::Readable` by reading as many bytes as fit `buffer`, unless input is paused or ended.
    pub(super) fn read<'a>(&mut self, buffer: &'a mut [u8]) -> &'a [u8] {
        self.read_state = ReadState::Unwatched;
        if self.accepts_input() && !self.has_input_ended() && !buffer.is_empty() {
            syscall_count::count_syscall();
            let wanted =
                if self.reads_until_unthrottled > 0 { THROTTLED_READ_BYTES } else { usize::MAX }
                    .min(buffer.len());
            self.reads_until_unthrottled = self.reads_until_unthrottled.saturating_sub(1);
            match self.stream.read(&mut buffer[..wanted]) {
                Ok(0) => self.end_input(CloseReason::Eof),
                Ok(count) => {
                    self.throttle_if_flooding(count == wanted);
                    return &buffer[..count];
                }
                Err(error) if is_transient(&error) => {}
                Err(error) => self.end_input(error.into()),
            }
        }
        &[]
    }

    /// Handles `Completion::Readable` by deferring the read to a later event-loop turn.
    pub(super) const fn defer_read(&mut self) {
        self.read_state = ReadState::Unwatched;
    }

    pub(super) fn in_tls_handshake(&self) -> bool {
        self.tls.as_ref().is_some_and(|tunnel| tunnel.is_handshaking())
    }

    /// Decrypts TLS `records` into `plain`, and sends any handshake response.
    pub(super) fn decrypt(&mut self, records: &[u8], plain: &mut AlignedBuf) -> io::Result<()> {
        let tunnel = self.tls.as_mut().expect("checked by the caller");
        tunnel.decrypt(records, |bytes| plain.extend_from_slice(bytes))?;
        if tunnel.is_ended() && self.reported_eof.is_none() {
            self.pending_eof = Some(CloseReason::Eof);
        }
        let before = self.unsent_bytes;
        self.send(Vec::new())?;
        if self.unsent_bytes > before { self.flush() } else { Ok(()) }
    }

    /// Records that the input stream has ended, and that no receive or readability poll is pending.
    pub(super) fn end_input(&mut self, reason: CloseReason) {
        (self.read_state, self.pending_eof) =
            (ReadState::Unwatched, self.reported_eof.is_none().then_some(reason));
    }

    pub(super) fn append_input(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        self.throttle_if_flooding(self.input.len() >= THROTTLE_AT_BYTES);
        self.update_charge();
    }

    fn throttle_if_flooding(&mut self, floods: bool) {
        if floods && self.role == Role::Resp {
            self.reads_until_unthrottled = READS_TO_UNTHROTTLE;
        }
    }

    /// Buffers a partial frame, which needs `needed` bytes in total.
    pub(super) fn buffer_partial_frame(&mut self, rest: &[u8], needed: usize) {
        self.needed_bytes = needed;
        if matches!(self.role, Role::LinkIn(_)) && self.input.is_empty() && !rest.is_empty() {
            // Preallocate, because a growing buffer would copy a large frame several times.
            self.input = AlignedBuf::with_capacity(needed.min(PREALLOC_BYTES_MAX));
        }
        self.append_input(rest);
    }

    /// Returns the size of the buffered partial frame once it is whole, or 0 if there is none.
    pub(super) fn frame_bytes(&self) -> usize {
        if self.has_input() { self.needed_bytes } else { 0 }
    }

    /// Returns the bytes missing from the buffered partial frame, or 0 if there is none.
    pub(super) fn missing_frame_bytes(&self) -> usize {
        self.frame_bytes().saturating_sub(self.input.len())
    }

    /// Takes the buffered input once `is_input_ready`. Returns the close reason instead if the stream has ended and no
    /// complete frame remains.
    pub(super) fn take_input(&mut self) -> Result<AlignedBuf, CloseReason> {
        if self.input.len() < self.needed_bytes
            && let Some(reason) = self.pending_eof.take()
        {
            return Err(reason.eof_to_truncated_frame(self.input.len()));
        }
        let input = std::mem::take(&mut self.input);
        self.buffer_partial_frame(&[], 1);
        Ok(input)
    }

    pub(super) const fn unsent_bytes(&self) -> usize {
        self.unsent_bytes
    }

    /// Returns the unsent bytes if the socket is not writable, and 0 otherwise.
    pub(super) const fn unsent_bytes_if_blocked(&self) -> usize {
        match self.write_state {
            WriteState::Blocked | WriteState::AwaitingWritable => self.unsent_bytes,
            WriteState::Ready | WriteState::Submitted => 0,
        }
    }

    /// Returns the memory that output holds only because the socket is not writable. It can be far more than is unsent.
    pub(super) const fn untaken_memory_bytes(&self) -> usize {
        if self.unsent_bytes_if_blocked() > 0 { self.output_capacity } else { 0 }
    }

    pub(super) fn send(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        if self.discards_output {
            return Ok(());
        }
        if let Some(tunnel) = &mut self.tls {
            tunnel.encrypt(&bytes)?;
            bytes.clear();
            tunnel.flush(&mut bytes);
        }
        if bytes.is_empty() {
            return Ok(());
        }
        self.unsent_bytes += bytes.len();
        match self.output.back_mut() {
            Some(last) if last.len() + bytes.len() <= RING_SEND_BYTES_MAX => {
                self.output_capacity -= last.capacity();
                last.extend_from_slice(&bytes);
                self.output_capacity += last.capacity();
            }
            _ => {
                self.output_capacity += bytes.capacity();
                self.output.push_back(bytes);
            }
        }
        self.update_charge();
        if self.unsent_bytes > RING_SEND_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Sends `bytes`, and tracks the send: `take_completed_sends` counts it once the kernel has accepted all of them.
    pub(super) fn send_tracked(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.send(bytes)?;
        self.tracked_send_ends
            .extend((!self.discards_output).then_some(self.total_sent + self.unsent_bytes as u64));
        Ok(())
    }

    /// Returns how many `send_tracked` calls have completed since the last call.
    pub(super) fn take_completed_sends(&mut self) -> usize {
        let offsets = &mut self.tracked_send_ends;
        std::iter::from_fn(|| offsets.pop_front_if(|end| *end <= self.total_sent)).count()
    }

    /// Discards all output from now on, after a write has failed because the other side is gone.
    pub(super) fn discard_output(&mut self) {
        (self.output, self.output_offset, self.unsent_bytes) = (VecDeque::new(), 0, 0);
        (self.write_state, self.discards_output) = (WriteState::Ready, true);
        self.output_capacity = 0;
        self.update_charge();
    }

    /// Handles `Completion::Sent`. Returns the buffer for reuse if it was sent completely.
    pub(super) fn complete_send(
        &mut self,
        mut bytes: Vec<u8>,
        result: io::Result<usize>,
    ) -> io::Result<Option<Vec<u8>>> {
        // The send is no longer in flight, so update the state before an error can return early.
        self.write_state = WriteState::Blocked;
        let taken =
            result.or_else(|error| if is_transient(&error) { Ok(0) } else { Err(error) })?;
        self.unsent_bytes -= taken;
        self.total_sent += taken as u64;
        let is_whole = taken == bytes.len();
        if is_whole {
            self.output_capacity -= bytes.capacity();
        } else {
            self.output_offset = taken;
            self.output.push_front(std::mem::take(&mut bytes));
        }
        self.on_writable().map(|()| is_whole.then_some(bytes))
    }

    /// Handles `Completion::Writable` by writing the waiting output.
    pub(super) fn on_writable(&mut self) -> io::Result<()> {
        self.write_state = WriteState::Ready;
        self.flush()
    }

    /// Writes queued output until it is empty or the socket would block.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.unsent_bytes > 0 && self.write_state == WriteState::Ready {
            let mut slices = [IoSlice::new(&[]); IO_SLICES_MAX];
            let mut offset = self.output_offset;
            for (slice, bytes) in slices.iter_mut().zip(&self.output) {
                *slice = IoSlice::new(&bytes[std::mem::take(&mut offset)..]);
            }
            syscall_count::count_syscall();
            match self.stream.write_vectored(&slices[..self.output.len().min(IO_SLICES_MAX)]) {
                Ok(taken) => self.advance_output(taken),
                Err(error) if is_transient(&error) => self.write_state = WriteState::Blocked,
                Err(error) => {
                    // Mark the socket as blocked, so that no further send is submitted after this error.
                    self.write_state = WriteState::Blocked;
                    return Err(error);
                }
            }
        }
        self.update_charge();
        Ok(())
    }

    /// Sends the last bytes, and shuts down the sending half.
    pub(super) fn shutdown_write(&mut self) {
        self.send_last_bytes();
        // The shutdown fails if the remote end has disconnected, which is harmless.
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Shuts down the sending half, and discards the input that has arrived. Unread bytes would
    /// make the system reset the connection, and answers in flight would be lost.
    pub(super) fn shutdown_and_drain(&mut self) {
        self.shutdown_write();
        for _ in 0..DRAIN_READS_MAX {
            if !matches!(self.stream.read(&mut [0; 4096]), Ok(1..)) {
                return;
            }
        }
    }

    /// Whether this is a native client's connection, and not that of another node's gateway.
    pub(super) fn is_native_client(&self) -> bool {
        self.role == Role::Client && self.fd_reservation.is_some()
    }

    pub(super) fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// Has TCP acknowledge only every other segment of a peer link, which has just had input. A link is one-way, so Linux
    /// expects no reply to carry the acknowledgement, and would answer each message with a packet of its own.
    pub(super) fn delay_acks(&mut self, now: Time) {
        if now.since(std::mem::replace(&mut self.link_input_at, now)) >= DELAYED_ACKS_LAPSE_AFTER {
            // A failure only costs those packets.
            let _ = rustix::net::sockopt::set_tcp_quickack(&self.stream, false);
        }
    }

    pub(super) fn set_input_room(&mut self, room: InputRoom) {
        if std::mem::replace(&mut self.input_room, room) != room {
            // Linux may not notice by itself that a buffer which it could not enlarge is still too small.
            let (is_held, needs_usual) = (room != InputRoom::Growing, room != InputRoom::Held);
            socket_buffers::hold_input(&self.stream, is_held, needs_usual);
        }
    }

    /// Turns on TCP keepalive after `seconds` of silence, unless that is 0.
    ///
    /// # Errors
    /// If a socket option cannot be set.
    pub(super) fn enable_keepalive(&self, seconds: u64) -> io::Result<()> {
        use rustix::net::sockopt::{
            set_socket_keepalive, set_tcp_keepcnt, set_tcp_keepidle, set_tcp_keepintvl,
        };
        if seconds == 0 {
            return Ok(());
        }
        // Linux takes whole seconds, from 1 to 32,767.
        let idle_time = Duration::from_secs(seconds.min(32_767));
        let interval = (idle_time / KEEPALIVE_PROBES).max(Duration::from_secs(1));
        set_socket_keepalive(&self.stream, true)?;
        set_tcp_keepidle(&self.stream, idle_time)?;
        set_tcp_keepintvl(&self.stream, interval)?;
        set_tcp_keepcnt(&self.stream, KEEPALIVE_PROBES)?;
        Ok(())
    }

    fn send_last_bytes(&mut self) {
        if let Some(tunnel) = &mut self.tls {
            tunnel.end();
        }
        // The send fails if the remote end has disconnected, which is harmless.
        let _ = self.send(Vec::new()).and_then(|()| self.flush());
    }

    fn advance_output(&mut self, mut taken: usize) {
        self.unsent_bytes -= taken;
        self.total_sent += taken as u64;
        while let Some(first) = self.output.front() {
            let remaining = first.len() - self.output_offset;
            if taken < remaining {
                self.output_offset += taken;
                return;
            }
            taken -= remaining;
            self.output_offset = 0;
            self.output_capacity -= first.capacity();
            self.output.pop_front();
        }
    }

    fn update_charge(&mut self) {
        self.charge.set(self.input.capacity() + self.output_capacity);
    }
}

/// Whether a failed system call should be retried when the socket is ready.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
