//! The asynchronous client over pipes in memory, in virtual time.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_io::{AsyncRead, AsyncWrite};
use futures_lite::future::{block_on, poll_fn, zip};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_fake_cluster::cluster::{FakeCluster, Faults};

use super::{Client, LocalFuture, Runtime, connect};
use crate::{ClientError, Command, CommandError, Multi, MultiAnswer, Options, Rejection};

/// A runtime that connects to a fake cluster over in-memory pipes, which break after `writes_until_break` writes.
#[derive(Clone)]
struct MemoryRuntime {
    cluster: Rc<RefCell<FakeCluster>>,
    now: Rc<Cell<u64>>,
    last_connection: Rc<Cell<u64>>,
    writes_until_break: u32,
}

struct Pipe {
    runtime: MemoryRuntime,
    connection: ConnectionId,
    inbox: Vec<u8>,
    writes_left: u32,
    read_waker: Option<Waker>,
}

impl MemoryRuntime {
    fn new(faults: Faults, writes_until_break: u32) -> Self {
        let mut cluster = FakeCluster::new(3, 3, 1);
        cluster.faults = faults;
        let (now, last_connection) = (Rc::default(), Rc::default());
        Self { cluster: Rc::new(RefCell::new(cluster)), now, last_connection, writes_until_break }
    }

    fn addresses(&self) -> Vec<String> {
        self.cluster.borrow().addresses.clone()
    }
}

impl Runtime for MemoryRuntime {
    type Stream = Pipe;

    fn now(&self) -> Time {
        Time(self.now.get())
    }

    fn connect(&self, address: String) -> LocalFuture<io::Result<Pipe>> {
        self.last_connection.set(self.last_connection.get() + 1);
        let connection = ConnectionId(self.last_connection.get());
        let runtime = self.clone();
        Box::pin(async move {
            if !runtime.addresses().contains(&address) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            runtime.cluster.borrow_mut().connect(connection, &address);
            let writes_left = runtime.writes_until_break;
            Ok(Pipe { runtime, connection, inbox: Vec::new(), writes_left, read_waker: None })
        })
    }

    /// Advances virtual time by a millisecond on each poll, so that sleeps finish quickly.
    fn sleep(&self, span: Micros) -> LocalFuture<()> {
        let now = Rc::clone(&self.now);
        let until = now.get() + span.0;
        Box::pin(poll_fn(move |context| {
            now.set(now.get() + 1_000);
            if now.get() >= until {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }))
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if self.inbox.is_empty() {
            if self.writes_left == 0 {
                return Poll::Ready(Ok(0));
            }
            self.read_waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = buffer.len().min(self.inbox.len()).min(1_000);
        buffer[..count].copy_from_slice(&self.inbox[..count]);
        self.inbox.drain(..count);
        Poll::Ready(Ok(count))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.writes_left == 0 {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        self.writes_left -= 1;
        let replies = self.runtime.cluster.borrow_mut().receive(self.connection, bytes);
        // The reply to the last write is lost.
        if self.writes_left > 0 {
            self.inbox.extend_from_slice(&replies);
        }
        if let Some(reader) = self.read_waker.take() {
            reader.wake();
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn seeded_options() -> Options {
    Options { seed: 1, ..Options::default() }
}

#[test]
fn calls_return_what_the_cluster_answers_and_the_driver_ends() {
    let memory = MemoryRuntime::new(Faults::default(), u32::MAX);
    let (client, driver) = connect(&memory.addresses(), seeded_options(), memory.clone());
    let calls = async move {
        assert_eq!(client.get(b"k").await.expect("a reply").value, None);
        client.put(b"k", b"value").await.expect("a reply");
        assert_eq!(client.append(b"k", b"+").await.expect("a reply").value, 6);
        let value = client.get(b"k").await.expect("a reply").value;
        assert_eq!(value.as_deref(), Some(&b"value+"[..]));
        let long = vec![0; 64 << 10];
        let answers = client.mget(&[b"none", b"k", &long]).await;
        let values: Vec<_> = answers.into_iter().map(|answer| answer.map(|at| at.value)).collect();
        let refused = Err(ClientError::Command(CommandError::KeyTooLong(long.len())));
        assert_eq!(values, [Ok(None), Ok(Some(b"value+".to_vec())), refused]);
        let batch = Multi::new().compare(b"k", Some(b"value+")).put(b"k", b"v").append(b"k", b"w");
        let done = client.multi(&batch).await.expect("a reply");
        assert!(matches!(done, MultiAnswer::Done(answers) if answers[2].number == 2));
        assert_eq!(client.multi(&batch).await, Ok(MultiAnswer::CompareFailed(0)));
        let refused = client.put(&long, b"").await;
        assert_eq!(refused, Err(ClientError::Command(CommandError::KeyTooLong(long.len()))));
    };
    block_on(zip(driver, calls));
    assert_eq!(memory.cluster.borrow().session_count(), 0, "the driver closed the sessions");
}

#[test]
fn broken_pipes_neither_lose_nor_duplicate_commands() {
    let memory = MemoryRuntime::new(Faults { leader_changes: 5, ..Faults::default() }, 7);
    let (client, driver) = connect(&memory.addresses(), seeded_options(), memory.clone());
    let append = |client: Client<MemoryRuntime>| async move {
        for _ in 0..100 {
            client.append(b"k", b"x").await.expect("applied in the end");
        }
    };
    let both = zip(append(client.clone()), append(client.clone()));
    let calls = async move {
        both.await;
        assert!(client.counters().frames_repeated > 0, "no pipe broke");
        drop(client);
    };
    block_on(zip(driver, calls));
    assert_eq!(memory.cluster.borrow().store[&b"k"[..]].len(), 200);
}

#[test]
fn unreachable_nodes_reject_and_dropped_futures_are_harmless() {
    let memory = MemoryRuntime::new(Faults::default(), u32::MAX);
    let unreachable = ["nowhere".to_owned()];
    let (client, driver) = connect(&unreachable, seeded_options(), memory);
    let calls = async move {
        drop(client.execute(Command::Put { key: b"k", value: b"v" }));
        let outcome = client.put(b"k", b"v").await;
        assert_eq!(outcome, Err(ClientError::Rejected(Rejection::Unreachable)));
    };
    block_on(zip(driver, calls));
}

#[test]
fn dropping_the_driver_fails_all_commands() {
    let memory = MemoryRuntime::new(Faults::default(), u32::MAX);
    let (client, driver) = connect(&memory.addresses(), seeded_options(), memory);
    let submitted = client.execute(Command::Put { key: b"k", value: b"v" });
    drop(driver);
    let closed = Err(ClientError::Rejected(Rejection::Closed));
    assert_eq!(block_on(submitted), closed);
    assert_eq!(block_on(client.execute(Command::Put { key: b"k", value: b"v" })), closed);
}
