//! Tests the tokio client against real nodes, on the multi-thread runtime.

#[expect(dead_code, reason = "its `main` only reads the addresses from the command line")]
#[path = "../../docs/examples/client.rs"]
mod example;

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_lite::future::{block_on, poll_once};
use sunstar::client::tokio::{Client, ConnectError};
use sunstar::client::{
    ClientError, Command, CommandError, Doubt, Multi, MultiAnswer, Options, Rejection, Reply,
};
use sunstar_testbed::{Cluster, wait_until};
use tokio::runtime::Runtime;

use crate::support::{ONE, ONE_SMP2, THREE, testbed};

const CLOSED: ClientError = ClientError::Rejected(Rejection::Closed);

/// The driver runs on the runtime's workers, so the test's own thread may block.
fn connect(cluster: &Cluster, options: Options) -> (Runtime, Client) {
    let (runtime, targets) = (Runtime::new().expect("a runtime"), cluster.targets());
    let connecting = runtime.spawn(async move { Client::connect(&targets, options).await });
    (runtime, block_on(connecting).expect("no panic").expect("it serves"))
}

#[test]
fn the_example_runs() {
    let cluster = testbed().start(ONE);
    let (runtime, client) = connect(&cluster, Options::default());
    runtime.block_on(example::run(&cluster.targets())).unwrap();
    assert_eq!(block_on(client.get(b"{alice}euros")).unwrap().value.unwrap(), b"95");
}

#[test]
fn every_operation_works_from_a_spawned_task() {
    let cluster = testbed().start(ONE_SMP2);
    let (runtime, client) =
        connect(&cluster, Options::default().with_operation_timeout(Duration::MAX));
    let task = runtime.spawn(async move {
        assert!(client.compare_and_set(b"a", None, b"1").await?.value);
        assert!(!client.compare_and_set(b"a", Some(b"2"), b"3").await?.value);
        assert_eq!(client.append(b"a", b"0").await?.value, 2);
        assert_eq!(client.increment(b"a", 5).await?.value, 15);
        assert_eq!(client.call(b"a", &[b"INCR", b"a"]).await?.value, Reply::Integer(16));
        assert_eq!(client.query(b"a", &[b"STRLEN", b"a"]).await?.value, Reply::Integer(2));
        let batch = Multi::new().delete(b"a").compare(b"{a}b", Some(b"x"));
        assert_eq!(client.multi(&batch).await?, MultiAnswer::CompareFailed(1));
        let batch = Multi::new().delete(b"a").delete(b"b");
        assert_eq!(client.multi(&batch).await, Err(CommandError::CrossSlot(1).into()));
        let large = vec![7; 1 << 20];
        client.put(b"b", &large).await?;
        let read = client.mget(&[b"a", b"", b"b"]).await;
        let read: Vec<_> = read.into_iter().map(|at| at.map(|at| at.value)).collect();
        assert!(
            read == [Ok(Some(b"16".to_vec())), Ok(None), Ok(Some(large))],
            "they differ, and are too long to show"
        );
        assert!(client.delete(b"a").await?.value);
        assert_eq!(client.get(b"a").await?.value, None);
        // More than the driver takes in one turn.
        let increment = Command::Increment { key: b"n", delta: 1 };
        for execution in (0..10_000).map(|_| client.execute(increment)).collect::<Vec<_>>() {
            execution.await?;
        }
        assert_eq!(client.increment(b"n", 0).await?.value, 10_000);
        client.clone().close().await;
        assert_eq!(client.put(b"a", b"late").await, Err(CLOSED));
        Ok::<(), ClientError>(())
    });
    block_on(task).unwrap().unwrap();
}

#[test]
fn increments_of_many_tasks_count_once_while_a_leader_is_killed() {
    let mut cluster = testbed().start(THREE);
    let options = Options::default().with_operation_timeout(Duration::from_secs(90));
    let (runtime, client) = connect(&cluster, options);
    let stop = Arc::new(AtomicBool::new(false));
    let start = |key: u8| {
        let progress = Arc::new(AtomicU64::new(0));
        let (client, stop, done) = (client.clone(), Arc::clone(&stop), Arc::clone(&progress));
        let task = runtime.spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let sum = client.increment(&[key], 1).await.unwrap().value;
                assert_eq!(sum.cast_unsigned(), done.fetch_add(1, Ordering::Relaxed) + 1);
            }
        });
        (task, progress)
    };
    let tasks: Vec<_> = (b'a'..=b'z').map(start).collect();
    let await_progress = |what| {
        for (task, progress) in &tasks {
            let goal = progress.load(Ordering::Relaxed) + 3;
            wait_until(what, || task.is_finished() || progress.load(Ordering::Relaxed) >= goal);
        }
    };
    await_progress("increments before the kill");
    let victim = cluster.busiest_leader();
    cluster.node(victim).kill();
    await_progress("increments after the kill");
    stop.store(true, Ordering::Relaxed);
    for (task, _) in tasks {
        block_on(task).unwrap();
    }
    assert!(client.counters().connections_lost > 0, "{:?}", client.counters());
}

#[test]
fn a_cancelled_call_executes_once_and_the_last_handle_ends_the_driver() {
    let mut cluster = testbed().start(ONE);
    let (runtime, client) = connect(&cluster, Options::default());
    cluster.node(0).pause();
    drop(client.increment(b"n", 1_000));
    for _ in 0..100 {
        block_on(poll_once(client.increment(b"n", 1)));
    }
    cluster.node(0).resume();
    let sum = || block_on(client.increment(b"n", 0)).unwrap().value;
    wait_until("the cancelled increments are executed", || sum() >= 100);
    let last = client.execute(Command::Increment { key: b"n", delta: 1 });
    drop(client);
    assert_eq!(block_on(last).unwrap().number, 101);
    wait_until("the driver ends", || runtime.metrics().num_alive_tasks() == 0);
}

#[test]
fn callers_get_an_outcome_when_the_runtime_shuts_down() {
    let mut cluster = testbed().start(ONE);
    let (runtime, client) = connect(&cluster, Options::default());
    block_on(client.put(b"k", b"1")).unwrap();
    cluster.node(0).pause();
    let sent = client.counters().frames_sent;
    let write = client.execute(Command::Delete { key: b"k" });
    wait_until("the write is sent", || client.counters().frames_sent > sent);
    let read = client.execute(Command::Get { key: b"k" });
    drop(runtime);
    assert_eq!(block_on(write), Err(ClientError::Unknown(Doubt::Closed)));
    assert_eq!(block_on(read), Err(CLOSED));
    assert_eq!(block_on(client.put(b"k", b"2")), Err(CLOSED));
}

#[test]
fn closing_does_not_wait_for_a_silent_node() {
    let mut cluster = testbed().start(ONE);
    let (_runtime, client) = connect(&cluster, Options::default());
    block_on(client.put(b"k", b"1")).unwrap();
    cluster.node(0).pause();
    let mut closing = std::pin::pin!(client.close());
    wait_until("the client is closed", || block_on(poll_once(&mut closing)).is_some());
}

#[tokio::test]
async fn connecting_fails_if_no_node_answers() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options::default().with_operation_timeout(Duration::from_millis(50));
    let result = Client::connect(&[silent.local_addr().unwrap().to_string()], options).await;
    assert!(matches!(result, Err(ConnectError::Unreachable { .. })), "{result:?}");
    let result = Client::connect::<&str>(&[], options).await;
    assert!(matches!(result, Err(ConnectError::NoAddress)), "{result:?}");
}
