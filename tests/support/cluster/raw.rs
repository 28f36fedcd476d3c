//! A raw native-protocol connection, which sends exactly the frames that a test specifies.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use sunstar::base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar::base::{AlignedBuf, ClusterId, GroupId, Sequence, SessionId, Slot};
use sunstar::wire::client::{
    Operation, OperationKind, Outcome, RequestBuilder, Status, encode_map_request,
    encode_open_session, parse_reply,
};
use sunstar::wire::frame::{Frame, FrameKind, FrameScan, PROTOCOL_VERSION, scan_frame};
use sunstar::wire::handshake::{ClientHello, ClientHelloReply};
use sunstar::wire::map::{ClusterView, parse_map_reply};
use sunstar_testbed::wait::TIMEOUT;

/// A parsed reply that owns its bytes.
#[derive(Clone, Debug)]
pub(crate) struct RawReply {
    pub(crate) request: u64,
    pub(crate) outcome: Outcome,
    pub(crate) session: SessionId,
    pub(crate) leader: u64,
    /// The status of the first answer.
    pub(crate) status: Option<Status>,
    /// `number` of the first answer.
    pub(crate) number: i64,
    /// The value of the first answer.
    pub(crate) value: Vec<u8>,
}

/// A connection and its receive buffer.
#[derive(Debug)]
pub(crate) struct RawConnection {
    stream: TcpStream,
    received: AlignedBuf,
}

impl RawConnection {
    /// Connects without sending a handshake.
    pub(crate) fn open(address: SocketAddr) -> Self {
        Self::try_open(address).expect("a server that listens")
    }

    fn try_open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, received: AlignedBuf::new() })
    }

    /// Connects and performs the handshake, asking for the core that owns `group`.
    pub(crate) fn greet(address: SocketAddr, group: GroupId) -> (Self, ClientHelloReply) {
        Self::try_greet(address, group).expect("a server that replies")
    }

    /// Connects and greets like `greet`, for a server that may have exited.
    ///
    /// # Errors
    /// If the server has exited.
    pub(crate) fn try_greet(
        address: SocketAddr,
        group: GroupId,
    ) -> io::Result<(Self, ClientHelloReply)> {
        let mut connection = Self::try_open(address)?;
        let hello = ClientHello::new(ClusterId(0), group);
        connection.send(&encoded(|out| hello.encode(out)))?;
        let reply = connection.receive(|it| ClientHelloReply::parse(it).expect("a greeting"))?;
        assert_eq!(reply.refusal, None);
        Ok((connection, reply))
    }

    /// # Errors
    /// If the server has closed the connection.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Returns the client's address, as it appears in the server's log.
    pub(crate) fn local_address(&self) -> SocketAddr {
        self.stream.local_addr().expect("a connected socket")
    }

    /// Shuts down the sending half of the connection.
    pub(crate) fn finish_sending(&self) {
        // The shutdown fails harmlessly if the server has already closed.
        let _ = self.stream.shutdown(std::net::Shutdown::Write);
    }

    /// Waits until the server closes the connection, discarding all received bytes.
    ///
    /// # Panics
    /// If the server leaves the connection open.
    pub(crate) fn assert_closed(&mut self) {
        if let Err(error) = io::copy(&mut self.stream, &mut io::sink()) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "not closed: {error}");
        }
    }

    /// Asks for the shard map.
    pub(crate) fn map(&mut self) -> ClusterView {
        self.send(&encoded(|out| encode_map_request(5, out))).expect("a server that reads");
        let reply = self.receive(|frame| parse_map_reply(frame).expect("a well-formed map"));
        let (request, view) = reply.expect("a reply in time");
        assert_eq!(request, 5);
        view
    }

    /// Opens a session.
    pub(crate) fn open_session(&mut self, request: u64, group: GroupId) -> RawReply {
        self.send(&encoded(|out| encode_open_session(request, group, out))).expect("sent");
        self.receive_reply()
    }

    /// Appends to a key in a session.
    ///
    /// # Errors
    /// If it closes the connection instead of replying.
    pub(crate) fn append(
        &mut self,
        request: u64,
        (group, session, sequence): (GroupId, SessionId, Sequence),
        key: &[u8],
        value: &[u8],
    ) -> io::Result<RawReply> {
        let mut builder = RequestBuilder::new();
        let kind = OperationKind::Append;
        builder.push(&Operation { sequence, kind, flags: 0, key, value, expected: &[] });
        self.send(&encoded(|out| builder.encode_write(request, group, session, sequence, out)))?;
        self.receive(raw_reply)
    }

    /// Reads a key.
    pub(crate) fn read(&mut self, request: u64, group: GroupId, key: &[u8]) -> RawReply {
        self.send_read(request, group, key);
        self.receive_reply()
    }

    /// Asks for a key, without waiting for the reply.
    pub(crate) fn send_read(&mut self, request: u64, group: GroupId, key: &[u8]) {
        self.send(&read_frame(request, group, key)).expect("a server that reads");
    }

    /// Waits for the next reply.
    pub(crate) fn receive_reply(&mut self) -> RawReply {
        self.receive(raw_reply).expect("a reply in time")
    }

    /// Waits for one whole frame.
    fn receive<T>(&mut self, read: impl FnOnce(&Frame<'_>) -> T) -> io::Result<T> {
        loop {
            let scanned = scan_frame(self.received.as_slice(), CLIENT_FRAME_BODY_MAX);
            if let FrameScan::Frame(frame) = scanned.expect("the server sends frames") {
                let value = read(&frame);
                let length = frame.bytes.len();
                self.received.consume(length);
                return Ok(value);
            }
            let mut buffer = [0; 4096];
            let count = self.stream.read(&mut buffer)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.received.extend_from_slice(&buffer[..count]);
        }
    }
}

/// Returns the bytes that `encode` writes.
pub(crate) fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    bytes
}

pub(crate) fn read_frame(request: u64, group: GroupId, key: &[u8]) -> Vec<u8> {
    let mut builder = RequestBuilder::new();
    builder.push_get(key);
    encoded(|out| builder.encode_read(request, group, out))
}

/// Returns a key that belongs to `group`.
pub(crate) fn key_of(map: &ClusterView, group: GroupId) -> Vec<u8> {
    let owner = |key: &[u8]| {
        let slot = Slot::of_key(key).number();
        map.slots.iter().find(|run| (run.first..=run.last).contains(&slot)).map(|run| run.group)
    };
    let mut keys = (0..100_000).map(|number| format!("key-{number}").into_bytes());
    keys.find(|key| owner(key) == Some(group)).expect("every group has slots")
}

fn raw_reply(frame: &Frame<'_>) -> RawReply {
    assert_eq!(frame.kind, FrameKind::Reply);
    let reply = parse_reply(frame).expect("a well-formed reply");
    let first = reply.answers().next();
    RawReply {
        request: reply.head.request,
        outcome: reply.head.outcome,
        session: reply.head.session,
        leader: reply.head.leader.0,
        status: first.map(|(answer, _)| answer.status),
        number: first.map_or(0, |(answer, _)| answer.number),
        value: first.map_or_else(Vec::new, |(_, value)| value.to_vec()),
    }
}
