//! The writer and the readers of a feed, as Redis clients.

use std::net::SocketAddr;

use bytes::BytesMut;
use sunstar::base::resp::{self, Protocol, ReadError, Reader, Token};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::clients::{Fallible, PREFIX, VALUE, Watcher, Writer, key};

const READ_BYTES_MIN: usize = 16 << 10;

pub(super) struct Connection {
    stream: TcpStream,
    input: BytesMut,
    output: Vec<u8>,
}

impl Connection {
    async fn open(address: SocketAddr) -> Fallible<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, input: BytesMut::new(), output: Vec::new() })
    }

    fn queue(&mut self, command: &[&[u8]]) {
        let mut writer = resp::Writer::new(&mut self.output, Protocol::default());
        writer.array(command.len());
        for word in command {
            writer.bulk(word);
        }
    }

    /// Sends the queued commands, and waits for one reply.
    async fn next_reply(&mut self) -> Fallible<BytesMut> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        loop {
            match Reader::new(&self.input).value() {
                Ok([b'-', error @ ..]) => return Err(String::from_utf8_lossy(error).into()),
                Ok(reply) => return Ok(self.input.split_to(reply.len())),
                Err(ReadError::Incomplete) => self.input.reserve(READ_BYTES_MIN),
                Err(error) => return Err(error.into()),
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err("the node has closed the connection".into());
            }
        }
    }
}

impl Writer for Connection {
    async fn connect(address: SocketAddr) -> Fallible<Self> {
        let mut connection = Self::open(address).await?;
        connection.queue(&[b"FEED", b"CREATE", PREFIX.as_bytes()]);
        connection.next_reply().await?;
        Ok(connection)
    }

    async fn write(&mut self, count: u64) -> Fallible<()> {
        for number in 0..count {
            self.queue(&[b"SET", key(number).as_bytes(), VALUE]);
        }
        for _ in 0..count {
            self.next_reply().await?;
        }
        Ok(())
    }
}

pub(super) struct Feed(Connection);

impl Watcher for Feed {
    async fn connect(address: SocketAddr) -> Fallible<Self> {
        let mut feed = Self(Connection::open(address).await?);
        feed.0.queue(&[b"FEED", b"LIST", PREFIX.as_bytes()]);
        feed.receive().await?;
        Ok(feed)
    }

    /// Counts revisions, since each `SET` makes one with one event.
    async fn receive(&mut self) -> Fallible<u64> {
        let reply = self.0.next_reply().await?;
        let mut reader = Reader::new(&reply);
        let (Token::Array(2), Token::Bulk(cursor), Token::Array(count)) =
            (reader.token()?, reader.token()?, reader.token()?)
        else {
            return Err(reader.malformed().into());
        };
        self.0.queue(&[b"FEED", b"READ", PREFIX.as_bytes(), cursor, b"BLOCK", b"0"]);
        Ok(count as u64)
    }
}
