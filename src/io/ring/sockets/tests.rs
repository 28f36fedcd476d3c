use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use sunstar_base::{CoreId, Micros, NodeId, PeerCore};
use sunstar_testbed::machine::or_stand_aside;

use super::super::role::CloseReason;
use super::super::socket::{
    BACKPRESSURE_BYTES, InputRoom, THROTTLE_AT_BYTES, THROTTLED_READ_BYTES,
};
use super::*;
use crate::system::{Completion, Features, syscall_count};

/// A socket table and a ring, driven like a core's event loop.
struct Harness {
    ring: Ring,
    sockets: Sockets,
    listener: TcpListener,
}

/// Runs `test` on epoll and glommio, and with each combination of the features of `io_uring` that concern sockets.
fn on_every_backend(test: impl Fn(Harness)) {
    let open = |(multishot, defer_taskrun)| {
        or_stand_aside(Ring::io_uring(32, Features { multishot, defer_taskrun, msg_ring: false }))
    };
    let features = [(false, false), (true, false), (false, true), (true, true)];
    let others = or_stand_aside(Ring::glommio()).into_iter().chain([Ring::epoll().unwrap()]);
    for ring in features.into_iter().map_while(open).chain(others) {
        println!("{} {:?}", ring.backend(), ring.features());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        test(Harness { ring, sockets: Sockets::new(Pool::new(0, 1)), listener });
    }
}

impl Harness {
    /// Accepts a new socket, and returns its token and the remote end.
    fn accept(&mut self, role: Role) -> (Token, TcpStream) {
        let other = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
        let (stream, address) = self.listener.accept().unwrap();
        (self.sockets.insert(DetachedSocket::new(stream, address), role).unwrap(), other)
    }

    fn socket(&mut self, token: Token) -> &mut Socket {
        self.sockets.get_mut(token).unwrap()
    }

    fn turn(&mut self) {
        self.sockets.submit_peer_io(&mut self.ring, true);
        self.sockets.submit_client_io(&mut self.ring, true);
        for completion in self.ring.wait_for_completions(Micros(100)) {
            match completion {
                Completion::Received(tag, buffer) => {
                    self.sockets.append_input(Token(tag), &buffer);
                    self.ring.recycle_buffer(buffer);
                }
                Completion::Readable(tag)
                    if let Some(socket) = self.sockets.get_mut(Token(tag)) =>
                {
                    let bytes = socket.read(&mut [0; 8 << 10]).to_vec();
                    socket.append_input(&bytes);
                }
                Completion::ReceiveFailed(tag, error) => {
                    self.socket(Token(tag)).end_input(error.into());
                }
                Completion::Sent(tag, bytes, result) => {
                    _ = self.socket(Token(tag)).complete_send(bytes, result).unwrap();
                }
                Completion::Writable(tag) => self.socket(Token(tag)).on_writable().unwrap(),
                _ => {}
            }
        }
    }

    fn wait_for_input(&mut self, token: Token) -> Result<Vec<u8>, CloseReason> {
        while !self.socket(token).is_input_ready() {
            self.turn();
        }
        self.socket(token).take_input().map(|input| input.to_vec())
    }
}

#[test]
fn the_replies_of_a_turn_take_one_system_call() {
    on_every_backend(|mut table| {
        let clients = [(); 10].map(|()| table.accept(Role::Client));
        let before = syscall_count::syscall_total();
        for (token, _) in clients.iter().chain(&clients) {
            table.socket(*token).send(b"ok".to_vec()).unwrap();
        }
        table.turn();
        let expected = match table.ring {
            Ring::Uring(_) => 1,
            // A send for each socket, and the timer. glommio's own calls are not counted.
            Ring::Glommio(_) => 11,
            // Each socket also costs one system call to send and one to watch.
            Ring::Epoll(_) => 21,
        };
        assert_eq!(syscall_count::syscall_total() - before, expected);
        assert!(table.sockets.all_sent());
    });
}

#[test]
fn all_sockets_are_read_when_they_outnumber_entries_and_buffers() {
    on_every_backend(|mut table| {
        let mut clients: Vec<_> = (0..300).map(|_| table.accept(Role::Resp)).collect();
        for round in 0..3 {
            for (token, other) in &mut clients {
                other.write_all(&(token.0 + round).to_le_bytes()).unwrap();
            }
            for (token, _) in &clients {
                assert_eq!(table.wait_for_input(*token).unwrap(), (token.0 + round).to_le_bytes());
            }
        }
        let buffered = table.sockets.pool.total_used();
        assert_eq!(buffered, 0, "an idle connection holds nothing");
    });
}

/// The pool sees what the kernel does not take, and so it also sees a slow client's progress.
#[test]
#[expect(clippy::disallowed_methods, reason = "the client reads while the loop turns")]
fn the_kernel_takes_little_for_a_client_that_does_not_read() {
    on_every_backend(|mut table| {
        let (token, mut other) = table.accept(Role::Resp);
        let mut reply = vec![0; 8 << 20];
        table.socket(token).send(reply.clone()).unwrap();
        table.turn();
        let queued = reply.len() - table.socket(token).unsent_bytes();
        let at_client = rustix::net::sockopt::socket_recv_buffer_size(&other).unwrap();
        assert!(queued <= at_client + (128 << 10), "{queued} bytes");
        let reader = std::thread::spawn(move || other.read_exact(&mut reply).unwrap());
        while !table.sockets.all_sent() {
            table.turn();
        }
        reader.join().unwrap();
    });
}

#[test]
fn a_receive_buffer_begins_small_and_does_not_grow_while_it_is_held() {
    use rustix::net::sockopt::socket_recv_buffer_size;
    on_every_backend(|mut table| {
        if !socket_buffers::begin_with_small_input(&table.listener) {
            return println!("this kernel is older than Linux 5.15");
        }
        let _crowd: Vec<_> = (0..CROWD_SOCKETS_MIN).map(|_| table.accept(Role::Resp)).collect();
        let mut other = TcpStream::connect(table.listener.local_addr().unwrap()).unwrap();
        let (stream, address) = table.listener.accept().unwrap();
        let own = stream.try_clone().unwrap();
        let token = table.sockets.insert(DetachedSocket::new(stream, address), Role::Resp).unwrap();
        let mut size_after_upload = |room| {
            table.socket(token).set_input_room(room);
            std::thread::scope(|scope| {
                let mut left = 1 << 20;
                scope.spawn(|| other.write_all(&vec![0; 1 << 20]).unwrap());
                while left > 0 {
                    left -= table.wait_for_input(token).unwrap().len();
                }
            });
            socket_recv_buffer_size(&own).unwrap()
        };
        assert_eq!(size_after_upload(InputRoom::Held), 16 << 10);
        assert_eq!(size_after_upload(InputRoom::HeldForLongCommand), 128 << 10);
        assert!(size_after_upload(InputRoom::Growing) >= 128 << 10);
    });
}

#[test]
fn paused_and_resumed_stream_arrives_completely_before_eof() {
    on_every_backend(|mut table| {
        let (token, mut other) = table.accept(Role::Resp);
        let mut random = fastrand::Rng::with_seed(1);
        let (mut sent, mut received) = (vec![0; 10 << 20], Vec::new());
        random.fill(&mut sent);
        std::thread::scope(|scope| {
            let sent = &sent;
            scope.spawn(move || other.write_all(sent).unwrap());
            while let Ok(bytes) = table.wait_for_input(token) {
                received.extend(bytes);
                table.socket(token).is_paused = true;
                (0..random.u8(..3)).for_each(|_| table.turn());
                table.socket(token).is_paused = false;
            }
        });
        assert!(received == sent);
    });
}

#[test]
fn flooding_redis_client_is_read_in_bounded_chunks() {
    on_every_backend(|mut table| {
        let (token, mut other) = table.accept(Role::Resp);
        table.turn();
        table.socket(token).append_input(&vec![0; THROTTLE_AT_BYTES]);
        assert_eq!(table.wait_for_input(token).unwrap().len(), THROTTLE_AT_BYTES);
        other.set_nonblocking(true).unwrap();
        let mut remaining = other.write(&vec![1; 4 * THROTTLED_READ_BYTES]).unwrap();
        // The multishot receive may deliver any amount of data until its cancellation takes effect.
        table.turn();
        remaining -= table.socket(token).take_input().unwrap().len();
        for _ in 0..100 {
            remaining += other.write(&vec![1; 4 * THROTTLED_READ_BYTES]).unwrap_or(0);
            let read = table.wait_for_input(token).unwrap().len();
            assert!(read <= THROTTLED_READ_BYTES, "{read} bytes in one turn");
            remaining -= read;
        }
        while remaining > 0 {
            remaining -= table.wait_for_input(token).unwrap().len();
        }
        other.write_all(b"PING").unwrap();
        assert_eq!(table.wait_for_input(token).unwrap(), b"PING");
    });
}

#[test]
fn unsent_output_is_buffered_and_pauses_reading() {
    on_every_backend(|mut table| {
        for chunk_size in [30_000, 300_000] {
            let (token, mut other) = table.accept(Role::Client);
            let (mut random, mut sent) = (fastrand::Rng::with_seed(2), Vec::new());
            while table.socket(token).unsent_bytes_if_blocked() <= 8 * BACKPRESSURE_BYTES {
                let mut bytes = vec![0; chunk_size];
                random.fill(&mut bytes);
                sent.extend_from_slice(&bytes);
                table.socket(token).send(bytes).unwrap();
                table.turn();
            }
            other.write_all(b"more").unwrap();
            table.turn();
            let unsent = table.socket(token).unsent_bytes();
            assert!(!table.socket(token).has_input(), "nothing was read");
            assert!((unsent..unsent + chunk_size).contains(&table.sockets.pool.total_used()));

            let mut received = vec![0; sent.len()];
            std::thread::scope(|scope| {
                scope.spawn(|| other.read_exact(&mut received).unwrap());
                while !table.sockets.all_sent() {
                    table.turn();
                }
            });
            assert!(received == sent, "the bytes arrive unchanged and in order");
            assert_eq!(table.wait_for_input(token).unwrap(), b"more");
        }
    });
}

#[test]
fn declared_frame_length_allocates_nothing_and_eof_is_reported() {
    on_every_backend(|mut table| {
        let (token, _) = table.accept(Role::Client);
        table.socket(token).buffer_partial_frame(b"header", 4 << 20);
        assert!((6..=64).contains(&table.sockets.pool.total_used()));
        assert!(matches!(table.wait_for_input(token), Err(CloseReason::TruncatedFrame(6))));
    });
}

#[test]
fn closing_flushes_output_and_invalidates_the_token() {
    on_every_backend(|mut table| {
        let (old, mut other) = table.accept(Role::Client);
        table.turn();
        table.socket(old).send(b"bye".to_vec()).unwrap();
        table.sockets.remove(old).unwrap().close(old.0, &mut table.ring);
        let (new, _other) = table.accept(Role::Client);
        assert_eq!((new.index(), table.sockets.len()), (old.index(), 1));
        assert!(table.sockets.get(old).is_none());
        other.set_nonblocking(true).unwrap();
        let mut last = Vec::new();
        while other.read_to_end(&mut last).is_err() {
            table.turn();
        }
        assert_eq!(last, b"bye");
    });
}

#[test]
fn detached_socket_keeps_bytes_read_after_the_handshake() {
    on_every_backend(|mut table| {
        let (token, mut other) = table.accept(Role::ClientGreeting);
        other.write_all(b"hello one").unwrap();
        let read = table.wait_for_input(token).unwrap();
        let detached = table.sockets.detach(token, &read[6..]).unwrap();
        other.write_all(b"two").unwrap();
        table.turn();
        let token = table.sockets.insert(detached, Role::Client).unwrap();
        let inputs = [table.wait_for_input(token).unwrap(), table.wait_for_input(token).unwrap()];
        assert_eq!(inputs, [b"one", b"two"]);
    });
}

#[test]
fn connecting_to_a_closed_port_fails() {
    on_every_backend(|mut table| {
        // Connect to a client socket's ephemeral port, on which nothing listens.
        let (_, other) = table.accept(Role::Client);
        let address = other.local_addr().unwrap();
        let token = table.sockets.connect(address, None, Role::Calling, |_| true).unwrap();
        assert!(table.wait_for_input(token).is_err());
    });
}

#[test]
fn only_peer_links_preallocate_a_whole_frame() {
    on_every_backend(|mut table| {
        let link = Role::LinkIn(PeerCore { node: NodeId(2), core: CoreId(0) });
        for (role, capacity) in [(link, 3_000), (Role::Client, 4_000)] {
            let (token, _other) = table.accept(role);
            let socket = table.socket(token);
            socket.buffer_partial_frame(&[1; 1_000], 3_000);
            for missing in [2_000, 1_000] {
                assert_eq!(socket.missing_frame_bytes(), missing);
                socket.append_input(&[1; 1_000]);
            }
            assert_eq!(socket.take_input().ok().map(|it| it.capacity()), Some(capacity));
            assert_eq!(socket.missing_frame_bytes(), 0);
        }
    });
}
