use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use sunstar_base::{CoreId, Micros, NodeId, PeerCore};
use sunstar_testbed::machine::or_stand_aside;

use super::super::role::CloseReason;
use super::super::socket::{FLOOD_BYTES, FLOOD_READ_BYTES, PAUSE_BYTES};
use super::*;
use crate::system::{Completion, Features, calls};

/// A table on a ring, driven as a core drives it.
struct Table {
    ring: Ring,
    sockets: Sockets,
    listener: TcpListener,
}

/// Runs `test` on epoll, and with each combination of the features of `io_uring` that concern sockets.
fn on_every_kernel(test: impl Fn(Table)) {
    let open = |(multishot, deferred)| {
        or_stand_aside(Ring::io_uring(32, Features { multishot, deferred, messages: false }))
    };
    let features = [(false, false), (true, false), (false, true), (true, true)];
    for ring in features.into_iter().map_while(open).chain([Ring::epoll().unwrap()]) {
        println!("{} {:?}", ring.backend(), ring.features());
        test(Table {
            ring,
            sockets: Sockets::default(),
            listener: TcpListener::bind("127.0.0.1:0").unwrap(),
        });
    }
}

impl Table {
    /// A new socket, and its other end.
    fn accept(&mut self, role: Role) -> (Token, TcpStream) {
        let other = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
        let (stream, address) = self.listener.accept().unwrap();
        (self.sockets.insert(Handed::new(stream, address), role).unwrap(), other)
    }

    fn socket(&mut self, token: Token) -> &mut Socket {
        self.sockets.get_mut(token).unwrap()
    }

    fn turn(&mut self) {
        self.sockets.submit_to_nodes(&mut self.ring);
        self.sockets.submit_to_clients(&mut self.ring);
        self.ring.wait(Wait { events: 1, at_most: Micros(100) });
        let mut completions = Vec::new();
        self.ring.take_completions(&mut completions);
        for completion in completions {
            match completion {
                Completion::Received(tag, buffer) => {
                    self.sockets.append_input(Token(tag), &buffer);
                    self.ring.recycle(buffer);
                }
                Completion::Readable(tag)
                    if let Some(socket) = self.sockets.get_mut(Token(tag)) =>
                {
                    let bytes = socket.read(&mut [0; 8 << 10]).to_vec();
                    socket.append_input(&bytes);
                }
                Completion::Broken(tag, error) => self.socket(Token(tag)).end(error.into()),
                Completion::Sent(tag, bytes, result) => {
                    _ = self.socket(Token(tag)).sent(bytes, result).unwrap();
                }
                Completion::Writable(tag) => self.socket(Token(tag)).writable().unwrap(),
                _ => {}
            }
        }
    }

    fn input(&mut self, token: Token) -> Result<Vec<u8>, CloseReason> {
        while !self.socket(token).is_unread() {
            self.turn();
        }
        self.socket(token).take_input().map(|input| input.to_vec())
    }
}

#[test]
fn the_replies_of_a_turn_take_one_system_call() {
    on_every_kernel(|mut table| {
        let clients = [(); 10].map(|()| table.accept(Role::Client));
        let before = calls::so_far();
        for (token, _) in clients.iter().chain(&clients) {
            table.socket(*token).send(b"ok".to_vec()).unwrap();
        }
        table.turn();
        // epoll also takes a send and a watch for each socket.
        let expected = if matches!(table.ring, Ring::Epoll(_)) { 21 } else { 1 };
        assert_eq!(calls::so_far() - before, expected);
        assert!(table.sockets.all_sent());
    });
}

#[test]
fn more_sockets_than_entries_and_buffers_are_all_heard() {
    on_every_kernel(|mut table| {
        let mut clients: Vec<_> = (0..300).map(|_| table.accept(Role::Resp)).collect();
        for round in 0..3 {
            for (token, other) in &mut clients {
                other.write_all(&(token.0 + round).to_le_bytes()).unwrap();
            }
            for (token, _) in &clients {
                assert_eq!(table.input(*token).unwrap(), (token.0 + round).to_le_bytes());
            }
        }
        assert_eq!(table.sockets.buffers.clients(), 0, "an idle connection holds nothing");
    });
}

#[test]
fn a_stream_that_is_paused_and_resumed_arrives_whole_before_its_end() {
    on_every_kernel(|mut table| {
        let (token, mut other) = table.accept(Role::Resp);
        let mut random = fastrand::Rng::with_seed(1);
        let (mut sent, mut received) = (vec![0; 10 << 20], Vec::new());
        random.fill(&mut sent);
        std::thread::scope(|scope| {
            let sent = &sent;
            scope.spawn(move || other.write_all(sent).unwrap());
            while let Ok(bytes) = table.input(token) {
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
fn a_redis_client_that_floods_is_read_a_part_in_each_turn() {
    on_every_kernel(|mut table| {
        let (token, mut other) = table.accept(Role::Resp);
        table.turn();
        table.socket(token).append_input(&vec![0; FLOOD_BYTES]);
        assert_eq!(table.input(token).unwrap().len(), FLOOD_BYTES);
        other.set_nonblocking(true).unwrap();
        let mut left = other.write(&vec![1; 4 * FLOOD_READ_BYTES]).unwrap();
        // The ring's last receive may take whatever has come until it is cancelled.
        table.turn();
        left -= table.socket(token).take_input().unwrap().len();
        for _ in 0..100 {
            left += other.write(&vec![1; 4 * FLOOD_READ_BYTES]).unwrap_or(0);
            let read = table.input(token).unwrap().len();
            assert!(read <= FLOOD_READ_BYTES, "{read} bytes in one turn");
            left -= read;
        }
        while left > 0 {
            left -= table.input(token).unwrap().len();
        }
        other.write_all(b"PING").unwrap();
        assert_eq!(table.input(token).unwrap(), b"PING");
    });
}

#[test]
fn what_the_other_side_does_not_take_waits_and_pauses_reading() {
    on_every_kernel(|mut table| {
        for piece in [30_000, 300_000] {
            let (token, mut other) = table.accept(Role::Client);
            let (mut random, mut sent) = (fastrand::Rng::with_seed(2), Vec::new());
            while table.socket(token).backlog() <= 8 * PAUSE_BYTES {
                let mut bytes = vec![0; piece];
                random.fill(&mut bytes);
                sent.extend_from_slice(&bytes);
                table.socket(token).send(bytes).unwrap();
                table.turn();
            }
            other.write_all(b"more").unwrap();
            table.turn();
            let unsent = table.socket(token).unsent();
            assert_eq!(table.sockets.heaviest_client(), Some((token, unsent)), "nothing was read");

            let mut received = vec![0; sent.len()];
            std::thread::scope(|scope| {
                scope.spawn(|| other.read_exact(&mut received).unwrap());
                while !table.sockets.all_sent() {
                    table.turn();
                }
            });
            assert!(received == sent, "the bytes arrive unchanged and in order");
            assert_eq!(table.input(token).unwrap(), b"more");
        }
    });
}

#[test]
fn a_claimed_length_takes_no_memory_and_its_end_is_reported() {
    on_every_kernel(|mut table| {
        let (token, _) = table.accept(Role::Client);
        table.socket(token).keep(b"header", 4 << 20);
        assert_eq!(table.sockets.buffers.clients(), 6);
        assert!(matches!(table.input(token), Err(CloseReason::Truncated(6))));
    });
}

#[test]
fn a_closed_socket_sends_its_last_words_and_its_token_finds_nothing() {
    on_every_kernel(|mut table| {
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
fn a_socket_moves_with_what_was_read_behind_its_greeting() {
    on_every_kernel(|mut table| {
        let (token, mut other) = table.accept(Role::ClientGreeting);
        other.write_all(b"hello one").unwrap();
        let read = table.input(token).unwrap();
        let handed = table.sockets.hand_over(token, &read[6..]).unwrap();
        other.write_all(b"two").unwrap();
        table.turn();
        let token = table.sockets.insert(handed, Role::Client).unwrap();
        assert_eq!([table.input(token).unwrap(), table.input(token).unwrap()], [b"one", b"two"]);
    });
}

#[test]
fn a_call_to_nobody_ends() {
    on_every_kernel(|mut table| {
        // Nobody listens at the port of a connection's calling end.
        let (_, other) = table.accept(Role::Client);
        let token = table
            .sockets
            .connect(other.local_addr().unwrap(), None, Role::Calling, |_| true)
            .unwrap();
        assert!(table.input(token).is_err());
    });
}

#[test]
fn only_a_link_gets_room_for_a_whole_frame_at_once() {
    on_every_kernel(|mut table| {
        let link = Role::LinkIn(PeerCore { node: NodeId(2), core: CoreId(0) });
        for (role, capacity) in [(link, 3_000), (Role::Client, 4_000)] {
            let (token, _other) = table.accept(role);
            let socket = table.socket(token);
            socket.keep(&[1; 1_000], 3_000);
            for missing in [2_000, 1_000] {
                assert_eq!(socket.missing(), missing);
                socket.append_input(&[1; 1_000]);
            }
            assert_eq!(socket.take_input().ok().map(|it| it.capacity()), Some(capacity));
            assert_eq!(socket.missing(), 0);
        }
    });
}
