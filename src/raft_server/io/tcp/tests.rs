//! Tests transports on loopback. A test's transports share one executor, so the test controls their interleaving.

mod tls;

use std::future::poll_fn;
use std::net::{SocketAddr, TcpListener, TcpStream};

use async_io::Async;
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};

use super::faults::{Fault, FaultLog};
use super::pool::{GREETING_TIMEOUT_SECS, IDLE_TIMEOUT_SECS};
use super::queues::QUEUE_BYTES_MAX;
use super::socket::Socket;
use super::wire::{Packet, WireError};
use super::*;
use crate::io::tests::{ReservedPort, run_test, wait_until};
use crate::parts::FRAME_BYTES_MAX;

/// A transport, and a port that stays reserved for it while it is down.
struct Endpoint {
    transport: TcpTransport,
    address: Address,
    port: ReservedPort,
}

impl Endpoint {
    async fn new() -> Self {
        Self::bind(ReservedPort::new()).await
    }

    async fn bind(port: ReservedPort) -> Self {
        let address = Address::from(port.address);
        let transport = TcpTransport::bind(address.as_str(), &address).await.unwrap();
        Self { transport, address, port }
    }

    async fn close(self) -> ReservedPort {
        self.transport.close().await;
        self.port
    }

    fn send(&mut self, to: &Address, frame: &[u8]) {
        self.transport.send(to, frame.to_vec());
    }

    async fn receive(&mut self) -> Arrival {
        poll_fn(|context| self.transport.poll_receive(context)).await
    }

    async fn expect_frame(&mut self, frame: &[u8]) {
        assert_eq!(self.receive().await, Arrival::Frame(frame.to_vec()));
    }

    async fn expect_disconnect(&mut self, peer: &Address) {
        assert_eq!(self.receive().await, Arrival::Disconnected(peer.clone()));
    }

    fn connection_count(&self) -> usize {
        self.transport.pool.connections.borrow().len()
    }

    fn sweep_timeouts(&self, times: u32) {
        (0..times).for_each(|_| self.transport.pool.sweep_timeouts());
    }

    /// Opens a raw TCP connection to this endpoint, and writes `bytes`.
    async fn connect_raw(&self, bytes: &[u8]) -> Async<TcpStream> {
        let mut stream = Async::<TcpStream>::connect(self.port.address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    }
}

fn with_endpoints(test: impl AsyncFnOnce(Endpoint, Endpoint)) {
    run_test(async { test(Endpoint::new().await, Endpoint::new().await).await });
}

/// Exchanges one frame in each direction, checking that neither endpoint reports a disconnect first.
async fn exchange_frames(a: &mut Endpoint, b: &mut Endpoint) {
    a.send(&b.address, b"ping");
    b.expect_frame(b"ping").await;
    b.send(&a.address, b"pong");
    a.expect_frame(b"pong").await;
}

/// The bytes of a connection from `address` that carries `frame`.
fn encode_greeting_and_frame(address: &Address, frame: &[u8]) -> Vec<u8> {
    let greeting = Greeting { boot_id: 7, address: address.clone() }.encode();
    let packets = greeting.into_iter().chain([Packet::frame(frame.to_vec())]);
    packets.flat_map(|packet| [packet.header.to_vec(), packet.body].concat()).collect()
}

/// Completes when the other end has closed or reset the connection.
async fn wait_closed(mut stream: Async<TcpStream>) {
    _ = stream.read_to_end(&mut Vec::new()).await;
}

#[test]
fn frames_of_every_size_arrive_in_order_and_answers_use_the_same_connection() {
    with_endpoints(async |mut a, mut b| {
        let mut random = fastrand::Rng::with_seed(1);
        let frames = [0, 1, 70_000, FRAME_BYTES_MAX, 0, 300].map(|size| {
            let mut frame = vec![0; size];
            random.fill(&mut frame);
            frame
        });
        for frame in &frames {
            a.send(&b.address, frame);
        }
        for frame in frames {
            assert!(b.receive().await == Arrival::Frame(frame), "a frame differs");
        }
        exchange_frames(&mut b, &mut a).await;
        assert_eq!((a.connection_count(), b.connection_count()), (1, 1));
    });
}

#[test]
fn a_frame_is_in_the_socket_when_send_returns() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        a.send(&b.address, b"at once");
        drop(a.transport);
        b.expect_frame(b"at once").await;
        b.expect_disconnect(&a.address).await;
    });
}

#[test]
fn hosts_that_dial_at_once_keep_one_connection_and_lose_nothing() {
    run_test(async {
        for head_start in 0..8 {
            let (mut a, mut b) = (Endpoint::new().await, Endpoint::new().await);
            a.send(&b.address, b"from a");
            for _ in 0..head_start / 2 {
                sleep(Duration::ZERO).await;
            }
            b.send(&a.address, b"from b");
            a.expect_frame(b"from b").await;
            b.expect_frame(b"from a").await;
            wait_until(|| (a.connection_count(), b.connection_count()) == (1, 1)).await;
            exchange_frames(&mut a, &mut b).await;
        }
    });
}

#[test]
fn a_host_is_reached_by_an_alias_and_by_itself() {
    with_endpoints(async |mut a, mut b| {
        // Use `127.1` as the alias, because `localhost` may also resolve to an address that this test has not reserved.
        let alias = Address::from(format!("127.1:{}", b.port.address.port()));
        a.send(&alias, b"by alias");
        b.expect_frame(b"by alias").await;
        exchange_frames(&mut b, &mut a).await;
        assert_eq!((a.connection_count(), b.connection_count()), (1, 1));
        a.send(&a.address.clone(), b"to itself");
        a.expect_frame(b"to itself").await;
        let address = b.address.clone();
        let _port = b.close().await;
        let lost = [a.receive().await, a.receive().await];
        assert!([alias, address].into_iter().all(|it| lost.contains(&Arrival::Disconnected(it))));
    });
}

#[test]
fn each_address_of_a_name_is_tried() {
    run_test(async {
        let (down, up) = (ReservedPort::new(), Endpoint::new().await);
        let socket = Socket::connect_any(vec![down.address, up.port.address]).await.unwrap();
        assert_eq!(socket.remote_address(), up.address.as_str());
        assert!(rustix::net::sockopt::tcp_nodelay(&socket).unwrap());
        assert!(rustix::net::sockopt::tcp_user_timeout(&socket).unwrap() > 0);
    });
}

#[test]
fn ipv6_works_where_the_machine_has_it_and_is_refused_clearly_elsewhere() {
    run_test(async {
        if let Ok(port) = ReservedPort::bind("[::1]:0".parse::<SocketAddr>().unwrap()) {
            exchange_frames(&mut Endpoint::new().await, &mut Endpoint::bind(port).await).await;
        } else {
            let error = TcpTransport::bind("[::1]:0", &"[::1]:0".into()).await.unwrap_err();
            assert!(error.to_string().contains("set IoConfig::listen"), "{error}");
        }
    });
}

#[test]
fn a_refused_dial_is_reported_and_a_restarted_peer_gets_the_next_frame() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        let (address, port) = (b.address.clone(), b.close().await);
        a.expect_disconnect(&address).await;
        a.send(&address, b"lost");
        a.expect_disconnect(&address).await;
        assert_eq!(a.connection_count(), 0, "only a frame causes a dial");
        exchange_frames(&mut a, &mut Endpoint::bind(port).await).await;
    });
}

#[test]
fn a_restarted_peers_greeting_closes_its_old_connection() {
    with_endpoints(async |mut a, mut b| {
        let old = a.connect_raw(&encode_greeting_and_frame(&b.address, b"old")).await;
        a.expect_frame(b"old").await;
        b.send(&a.address, b"new");
        a.expect_disconnect(&b.address).await;
        a.expect_frame(b"new").await;
        wait_closed(old).await;
        exchange_frames(&mut a, &mut b).await;
    });
}

#[test]
fn closing_sends_what_is_queued() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        // Queue the frame without writing it, to simulate a full socket buffer.
        let connection = a.transport.pool.connections.borrow()[0].clone();
        connection.send_queue.borrow_mut().push(Packet::frame(b"last".to_vec()));
        connection.wake_writer();
        a.close().await;
        b.expect_frame(b"last").await;
    });
}

#[test]
fn foreign_clients_and_bad_frames_end_only_their_connection() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PING\r\n", b"SUNSRAFT\x02\0\0\0"] {
            wait_closed(a.connect_raw(bytes).await).await;
        }
        let third = ReservedPort::new();
        let mut bytes = encode_greeting_and_frame(&third.address.into(), b"frame");
        *bytes.last_mut().unwrap() ^= 1;
        wait_closed(a.connect_raw(&bytes).await).await;
        a.expect_disconnect(&third.address.into()).await;
        exchange_frames(&mut a, &mut b).await;
        assert_eq!(a.connection_count(), 1);
    });
}

#[test]
fn dialling_a_non_raft_server_reports_a_disconnect() {
    run_test(async {
        let mut a = Endpoint::new().await;
        let listener = Async::<TcpListener>::bind(([127, 0, 0, 1], 0)).unwrap();
        let address = Address::from(listener.get_ref().local_addr().unwrap());
        for answer in [&b"-ERR unknown command\r\n"[..], b""] {
            a.send(&address, b"frame");
            let mut stream = listener.accept().await.unwrap().0;
            stream.read_exact(&mut [0]).await.unwrap();
            stream.write_all(answer).await.unwrap();
            a.sweep_timeouts(if answer.is_empty() { GREETING_TIMEOUT_SECS + 1 } else { 0 });
            a.expect_disconnect(&address).await;
            wait_closed(stream).await;
        }
    });
}

#[test]
fn an_idle_close_is_silent_and_loses_no_frames() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        a.sweep_timeouts(IDLE_TIMEOUT_SECS + 1);
        b.send(&a.address, b"crossing");
        a.expect_frame(b"crossing").await;
        wait_until(|| (a.connection_count(), b.connection_count()) == (0, 0)).await;
        exchange_frames(&mut a, &mut b).await;
    });
}

#[test]
fn a_connection_is_not_idle_while_a_slow_link_takes_its_backlog() {
    with_endpoints(async |mut a, mut b| {
        exchange_frames(&mut a, &mut b).await;
        let connection = a.transport.pool.connections.borrow()[0].clone();
        for _ in 0..3 {
            connection.send_queue.borrow_mut().push(Packet::frame(b"queued long ago".to_vec()));
            a.sweep_timeouts(IDLE_TIMEOUT_SECS / 2 + 1);
            assert!(!connection.goodbye_sent.get());
            connection.wake_writer();
            b.expect_frame(b"queued long ago").await;
        }
    });
}

#[test]
fn a_full_queue_drops_only_the_frames_beyond_it_and_says_so() {
    with_endpoints(async |mut a, mut b| {
        let fitting = QUEUE_BYTES_MAX / FRAME_BYTES_MAX - 1;
        for size in vec![FRAME_BYTES_MAX; fitting + 2].into_iter().chain([FRAME_BYTES_MAX + 1]) {
            a.transport.send(&b.address, vec![0; size]);
        }
        a.expect_disconnect(&b.address).await;
        for _ in 0..fitting {
            assert!(matches!(b.receive().await, Arrival::Frame(it) if it.len() == FRAME_BYTES_MAX));
        }
        exchange_frames(&mut a, &mut b).await;
    });
}

#[test]
fn a_full_inbox_holds_the_reader_back_until_the_host_takes_frames() {
    with_endpoints(async |mut a, mut b| {
        let links = b.transport.pool.clone();
        links.inbox.borrow_mut().push(Arrival::Frame(vec![0; QUEUE_BYTES_MAX]));
        a.send(&b.address, b"held back");
        wait_until(|| a.transport.pool.connections.borrow()[0].peer_greeting.get().is_some()).await;
        assert!(matches!(b.receive().await, Arrival::Frame(it) if it.len() == QUEUE_BYTES_MAX));
        assert_eq!(future::poll_once(b.receive()).await, None);
        b.expect_frame(b"held back").await;
    });
}

#[test]
fn an_address_that_cannot_be_bound_is_refused_with_a_remedy() {
    run_test(async {
        let first = Endpoint::new().await;
        let (used, no_port) = (first.address.as_str(), "127.0.0.1");
        for (listen, advertised, remedy) in [
            (used, used, "stop the program that listens there"),
            (no_port, no_port, "the host's address is \"127.0.0.1\", but must be a host and"),
            ("::1", used, "IoConfig::listen is \"::1\", but must be a host and a port"),
        ] {
            let error = TcpTransport::bind(listen, &advertised.into()).await.unwrap_err();
            assert!(error.to_string().contains(remedy), "{error}");
        }
        let foreign = listen_error("db1:7000", &ErrorKind::AddrNotAvailable.into());
        assert!(foreign.to_string().contains("set IoConfig::listen"), "{foreign}");
        let exhausted = listen_error(used, &Errno::MFILE.into());
        assert!(exhausted.to_string().contains("ulimit -n"), "{exhausted}");
    });
}

#[test]
fn the_log_names_each_kind_of_fault_once_for_each_peer() {
    let (mut log, own, peer) = (FaultLog::default(), "a:1".into(), "b:1".into());
    let mut log_once = |fault: Fault, peer| log.log_once(&fault, &own, peer, "c:1");
    assert!(log_once(WireError::BadMagic.into(), None));
    assert!(!log_once(WireError::BadMagic.into(), None));
    assert!(log_once(WireError::UnknownVersion(2).into(), None));
    assert!(log_once(WireError::BadMagic.into(), Some(&peer)));
    log.reset();
    assert!(log.log_once(&WireError::BadMagic.into(), &own, None, "c:1"));
}
