//! Fake Redis servers on loopback sockets, all served by one thread.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::thread::JoinHandle;

use rustix::event::{PollFd, PollFlags, poll};
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_wire::resp::{Limits, ParseStep, Protocol, RequestParser, Writer};

#[derive(Debug, Default)]
pub(super) struct FakeRedis {
    pub(super) store: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The listen addresses. Several form a cluster, with the slots divided evenly.
    pub(super) addresses: Vec<String>,
    /// Closes a connection after this many commands, executing the last without replying. 0 means never.
    pub(super) disconnect_after_commands: usize,
    pub(super) slot_map_replies: usize,
    pub(super) moved_replies: usize,
    /// Every key is on its way to the next server, which serves it right after `ASKING`.
    pub(super) is_migrating: bool,
    pub(super) is_asked: bool,
    pub(super) asked_commands: u64,
}

pub(super) struct RunningServers {
    pub(super) addresses: Vec<String>,
    /// A socket that is closed to stop the server thread.
    stop_socket: UnixStream,
    thread: JoinHandle<FakeRedis>,
}

struct Connection {
    stream: TcpStream,
    /// The index of the server that accepted the connection.
    server: usize,
    parser: RequestParser,
    received: Vec<u8>,
    command_count: usize,
}

impl RunningServers {
    #[expect(clippy::disallowed_methods, reason = "servers of their own beside the test")]
    pub(super) fn start(servers: usize, redis: FakeRedis) -> Self {
        let listeners: Vec<TcpListener> =
            (0..servers).map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port")).collect();
        let address =
            |listener: &TcpListener| listener.local_addr().expect("bound above").to_string();
        let addresses: Vec<String> = listeners.iter().map(address).collect();
        let redis = FakeRedis { addresses: addresses.clone(), ..redis };
        let (stop_socket, stopped) = UnixStream::pair().expect("two descriptors");
        let thread = std::thread::spawn(move || serve(redis, &listeners, &stopped));
        Self { addresses, stop_socket, thread }
    }

    /// Stops the servers and returns their state.
    pub(super) fn stop(self) -> FakeRedis {
        drop(self.stop_socket);
        self.thread.join().expect("the servers do not panic")
    }
}

fn serve(mut redis: FakeRedis, listeners: &[TcpListener], stopped: &UnixStream) -> FakeRedis {
    let mut connections: Vec<Connection> = Vec::new();
    loop {
        let mut waiting: Vec<PollFd<'_>> = vec![PollFd::new(stopped, PollFlags::IN)];
        waiting.extend(listeners.iter().map(|socket| PollFd::new(socket, PollFlags::IN)));
        waiting.extend(connections.iter().map(|it| PollFd::new(&it.stream, PollFlags::IN)));
        poll(&mut waiting, None).expect("polls");
        let ready: Vec<bool> = waiting.iter().map(|fd| !fd.revents().is_empty()).collect();
        if ready[0] {
            return redis;
        }
        let mut is_ready = ready[1 + listeners.len()..].iter();
        connections.retain_mut(|connection| {
            let is_ready = *is_ready.next().expect("one for each");
            !is_ready || connection.serve_commands(&mut redis).unwrap_or(false)
        });
        for (server, listener) in listeners.iter().enumerate().filter(|(at, _)| ready[1 + at]) {
            let (stream, _) = listener.accept().expect("accepts");
            let (parser, received) = (RequestParser::default(), Vec::new());
            connections.push(Connection { stream, server, parser, received, command_count: 0 });
        }
    }
}

impl Connection {
    /// Reads commands and replies to them. Returns false once the connection is closed.
    fn serve_commands(&mut self, redis: &mut FakeRedis) -> std::io::Result<bool> {
        const PARSER_LIMITS: Limits = Limits { argument_bytes_max: 1 << 20, argument_count_max: 8 };
        let mut buffer = vec![0; 64 << 10];
        match self.stream.read(&mut buffer) {
            Ok(0) => return Ok(false),
            Ok(count) => self.received.extend_from_slice(&buffer[..count]),
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            Err(error) => return Err(error),
        }
        let mut replies = Vec::new();
        while let ParseStep::Command(length) =
            self.parser.step(&self.received, &PARSER_LIMITS).expect("the load speaks well")
        {
            let arguments: Vec<&[u8]> = self.parser.arguments(&self.received).collect();
            let before = replies.len();
            let mut writer = Writer::new(&mut replies, Protocol::Resp2);
            redis.execute(self.server, &arguments, &mut writer);
            self.received.drain(..length);
            self.command_count += 1;
            if self.command_count == redis.disconnect_after_commands {
                self.stream.write_all(&replies[..before])?;
                return Ok(false);
            }
        }
        self.stream.write_all(&replies)?;
        Ok(true)
    }
}

impl FakeRedis {
    fn execute(&mut self, server: usize, arguments: &[&[u8]], writer: &mut Writer<'_>) {
        let servers = self.addresses.len();
        if let [b"GET" | b"SET" | b"APPEND", key, ..] = arguments {
            let slot = Slot::of_key(key);
            let owner = slot.position() * servers / usize::from(SLOT_COUNT);
            if self.is_migrating && owner != server && std::mem::take(&mut self.is_asked) {
                self.asked_commands += 1;
            } else if self.is_migrating && owner == server {
                return writer
                    .error(&format!("ASK {slot} {}", self.addresses[(owner + 1) % servers]));
            } else if owner != server {
                self.moved_replies += 1;
                return writer.error(&format!("MOVED {slot} {}", self.addresses[owner]));
            }
        }
        match arguments {
            [b"GET", key] => match self.store.get(*key) {
                Some(value) => writer.bulk(value),
                None => writer.null(),
            },
            [b"SET", key, value] => {
                self.store.insert(key.to_vec(), value.to_vec());
                writer.ok();
            }
            [b"APPEND", key, tail] => {
                let value = self.store.entry(key.to_vec()).or_default();
                value.extend_from_slice(tail);
                writer.integer(i64::try_from(value.len()).expect("small"));
            }
            [b"DEL", key] => writer.integer(self.store.remove(*key).is_some().into()),
            [b"ASKING"] => {
                self.is_asked = true;
                writer.ok();
            }
            [b"PING"] => writer.simple("PONG"),
            [b"CLUSTER", b"SLOTS"] if servers == 1 => {
                writer.error("ERR This instance has cluster support disabled");
            }
            [b"CLUSTER", b"SLOTS"] => self.write_slot_map(writer),
            other => panic!("the load has no {other:?}"),
        }
    }

    /// Replies to `CLUSTER SLOTS`. Until the first `MOVED`, sends a stale map in which the first server has all slots.
    fn write_slot_map(&mut self, writer: &mut Writer<'_>) {
        self.slot_map_replies += 1;
        let servers = if self.moved_replies == 0 { 1 } else { self.addresses.len() };
        writer.array(servers);
        let slots = usize::from(SLOT_COUNT);
        let first_of = |server: usize| (server * slots).div_ceil(servers);
        for (server, address) in self.addresses.iter().enumerate().take(servers) {
            let (host, port) = address.rsplit_once(':').expect("host and port");
            writer.array(3);
            for slot in [first_of(server), first_of(server + 1) - 1] {
                writer.integer(i64::try_from(slot).expect("small"));
            }
            writer.array(2);
            writer.text(host);
            writer.integer(port.parse().expect("a port"));
        }
    }
}
