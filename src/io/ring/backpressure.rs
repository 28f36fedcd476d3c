//! Keeps a core's sockets and its reactor within its [`Pool`]. The gateway does so for its own buffers.
//!
//! | buffer | cap within the pool | when the pool has no room |
//! |---|---|---|
//! | native clients: partial frames | 4 MiB each | the socket is not read |
//! | native clients: unsent replies | 16 MiB each; not read past 1 MiB | reads are answered `Overloaded`, and clients that take no replies are closed |
//! | Redis clients | `client-query-buffer-limit`, `client-output-buffer-limit` | the gateway pauses or closes them |
//! | links to other nodes' cores: unsent data | 64 MiB each; 1 MiB or one frame while it connects | what is over a link's share is dropped: Raft sends it again |
//! | links from other nodes' cores: partial frames | 16 MiB each | they are always read |
//!
//! The connections of other nodes' gateways are always read too: they carry commands that have had their turn there.
//! Closing a native client costs it time and nothing else, because its sessions record which commands were executed.
//!
//! The reactor's own bounds are at the top of `reactor/host/memory_usage.rs`, and those of the queues between cores in
//! `mesh.rs`.

use sunstar_base::{ConnectionId, Micros};
use sunstar_pool::{AdmissionQueue, Part, Pool};

use super::core::CoreLoop;
use super::role::{CloseReason, Role};
use super::socket::{InputRoom, Socket};
use super::sockets::{CROWD_SOCKETS_MIN, Token};
use crate::system::ReceivedBuffer;
use crate::system::socket_buffers::FIRST_INPUT_BYTES;

/// How long a native client may leave a frame unfinished, or take no reply, while others wait for the pool.
const CLIENT_TIMEOUT: Micros = Micros::from_secs(10);

/// Only a long command or pipeline is admitted for a read of this size, or a short command that is nearly long.
const LONG_READ_BYTES: usize = 512 << 10;

pub(super) struct Backpressure {
    pub(super) pool: Pool,
    /// The native clients that wait for room for a frame.
    pub(super) queue: AdmissionQueue,
    /// The receive buffers that the kernel does not get back while the pool is tight. Once it has none, it reports sockets
    /// as readable instead of reading them, and the core decides how much to read.
    pub(super) withheld_buffers: Vec<ReceivedBuffer>,
}

impl Backpressure {
    pub(super) fn new(pool: Pool) -> Self {
        let queue = AdmissionQueue::new(&pool, Part::Short);
        Self { pool, queue, withheld_buffers: Vec::new() }
    }
}

impl CoreLoop {
    /// Returns how many bytes of a readable socket may be read. With 0 the socket is paused.
    pub(super) fn admit_input(&mut self, token: Token) -> usize {
        if !self.backpressure.pool.limits_reading() {
            return usize::MAX;
        }
        // The pool knows nothing of delayed requests, so it would admit a client again in each turn of the delay.
        self.serve_delayed_requests();
        let Backpressure { pool, queue, .. } = &mut self.backpressure;
        let socket = self.sockets.get_mut(token).filter(|it| it.accepts_input());
        let Some(socket) = socket else { return usize::MAX };
        let connection = ConnectionId(token.0);
        match (socket.role, &mut self.gateway) {
            (Role::Resp, Some(listener)) => {
                listener.transport.gateway.admit_input(connection, self.now)
            }
            _ if socket.is_native_client() => {
                socket.is_paused = !queue.admit(connection, socket.frame_bytes(), self.now);
                let bytes = socket.missing_frame_bytes() + pool.first_read_bytes();
                if socket.is_paused { 0 } else { bytes }
            }
            (Role::Arriving(_) | Role::ClientGreeting, _) if socket.role.is_client() => {
                pool.first_read_bytes()
            }
            _ => usize::MAX,
        }
    }

    /// Keeps the kernel's buffer of a client from growing by a read of up to `bytes`, if a crowd waits for the pool. Each
    /// member would otherwise leave its next commands there, whatever their size.
    #[cold]
    pub(super) fn hold_input_room_in_crowd(&mut self, token: Token, bytes: usize) {
        if self.has_waiting_crowd()
            && let Some(socket) = self.sockets.get_mut(token)
        {
            let is_long = bytes >= LONG_READ_BYTES;
            socket.set_input_room(if is_long {
                InputRoom::HeldForLongCommand
            } else {
                InputRoom::Held
            });
        }
    }

    /// Lets a held buffer grow again if the crowd has gone, and the `bytes` that were read show a need.
    #[cold]
    pub(super) fn release_input_room(&mut self, token: Token, bytes: usize) {
        if bytes >= FIRST_INPUT_BYTES / 2
            && !self.has_waiting_crowd()
            && let Some(socket) = self.sockets.get_mut(token)
        {
            socket.set_input_room(InputRoom::Growing);
        }
    }

    /// Whether many clients wait for the pool, or soon may: one turn can read them all before any of them waits.
    fn has_waiting_crowd(&self) -> bool {
        self.sockets.len() >= CROWD_SOCKETS_MIN && self.backpressure.pool.is_tight(Part::Short)
            || self.backpressure.queue.has_crowd()
            || self.gateway.as_ref().is_some_and(|it| it.transport.gateway.has_waiting_crowd())
    }

    /// Gives a receive buffer back to the kernel, unless it would fill it with more than the pool can take.
    pub(super) fn return_receive_buffer(&mut self, buffer: ReceivedBuffer) {
        if self.backpressure.pool.limits_reading() {
            self.backpressure.withheld_buffers.push(buffer);
        } else {
            self.ring.recycle_buffer(buffer);
        }
    }

    /// Acts on what a turn has taken from the pool and given back.
    pub(super) fn settle_pool(&mut self) {
        let Backpressure { pool, queue, withheld_buffers, .. } = &mut self.backpressure;
        if !withheld_buffers.is_empty() && !pool.limits_reading() {
            withheld_buffers.drain(..).for_each(|buffer| self.ring.recycle_buffer(buffer));
        }
        if queue.is_in_use() {
            queue
                .time_overdrafts(self.now, |_| true)
                .for_each(|slow| queue.pass_overdraft_on(slow));
            for connection in queue.wake() {
                if let Some(socket) = self.sockets.get_mut(Token(connection.0)) {
                    (socket.is_paused, socket.frame_began_at) = (false, self.now);
                }
            }
        }
        // A buffer of replies may take twice their bytes, so one turn must not fill more than half of what is free.
        let mut room = pool.free(Part::Short) / 2;
        if pool.is_tight(Part::Short) {
            room = self.make_room_for_replies(room);
        }
        self.reactor.set_socket_room(Some(room));
    }

    /// Adapts the pool to the memory that the node has to spare, and closes the native clients that stall it.
    pub(super) fn tick_pool(&mut self) {
        let Backpressure { pool, queue, .. } = &self.backpressure;
        let free_ram = self.node.ram_watcher.usage().map(|it| it.free_bytes);
        self.reactor.balance_with_pool(pool, free_ram);
        if queue.is_stalled(self.now) {
            let threshold = pool.threshold(Part::Short);
            let is_in_the_way = |it: &Socket| {
                it.is_native_client()
                    && !it.is_paused
                    && it.frame_bytes() > threshold
                    && self.now.since(it.frame_began_at) >= CLIENT_TIMEOUT
            };
            for token in self.sockets.matching_tokens(is_in_the_way) {
                self.close(token, &CloseReason::UnfinishedFrame);
            }
        }
    }

    /// Returns the bytes of replies that native clients may still get, at least `room`, and closes those that keep others from theirs.
    #[cold]
    fn make_room_for_replies(&mut self, room: usize) -> usize {
        let pool = &self.backpressure.pool;
        let native = self.sockets.clients().filter(|(_, socket)| socket.is_native_client());
        let untaken = native.map(|(token, it)| (it.untaken_memory_bytes(), ConnectionId(token.0)));
        let mut untaken: Vec<_> = untaken.filter(|&(bytes, _)| bytes > 0).collect();
        let held: usize = untaken.iter().map(|&(bytes, _)| bytes).sum();
        // Native clients may always hold an eighth, because they cannot close the Redis clients that hold the rest.
        let room = room.max((pool.size() / 8).saturating_sub(held));
        let mut to_close = pool.choose_to_close(Part::Short, untaken.clone(), |_| false);
        if room == 0 {
            untaken.retain(|&(_, connection)| {
                let socket = self.sockets.get(Token(connection.0));
                socket.is_some_and(|it| self.now.since(it.output_moved_at) >= CLIENT_TIMEOUT)
            });
            to_close.append(&mut untaken);
        }
        for (bytes, connection) in to_close {
            self.close(Token(connection.0), &CloseReason::BufferLimit(bytes));
        }
        room
    }
}
