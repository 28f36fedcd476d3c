//! Workers that stay blocked on queues of all groups while other nodes are replaced, slots move and the version rises.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::wait::TIMEOUT;
use sunstar_testbed::{Progress, wait_for, work_during};

use crate::across::{QUEUE_TAGS, receive};

/// How often a worker looks whether the work is done.
const GLANCE: Duration = Duration::from_millis(100);

/// Does `work` while a worker is blocked at each of the `nodes`. Afterwards a push must serve it.
pub(crate) fn during(nodes: &[SocketAddr], phase: &str, work: impl FnOnce()) {
    let run = |number: usize, progress: &Progress| {
        // The wait of a connection that has broken may linger, so its queues are not used again.
        let mut life = 0_u32;
        let (mut worker, queue) = loop {
            let queues = QUEUE_TAGS.map(|tag| format!("{{{tag}}}idle:{phase}:{number}:{life}"));
            if let Some(worker) = sleep(nodes[number], &queues, progress) {
                break (worker, queues[number].clone());
            }
            life += 1;
        };
        let mut producer = Connection::connect(nodes[(number + 1) % nodes.len()]);
        assert_eq!(producer.ask(&format!("RPUSH {queue} job")), ":1");
        let job = worker.receive().expect("the push serves the worker");
        assert_eq!(job.to_string(), format!("{queue} job"));
        life
    };
    let lives = work_during(nodes.len(), run, |_| work());
    println!("the blocked workers were served, after {lives:?} reconnections");
}

/// A connection that is still blocked when the work is done; `None` if its node stops first.
fn sleep(node: SocketAddr, queues: &[String], progress: &Progress) -> Option<Connection> {
    let mut worker = wait_for("the node listens", || Connection::try_connect(node).ok());
    let wait =
        [[&["BLPOP"][..], &queues.iter().map(String::as_str).collect::<Vec<_>>(), &["0"]].concat()];
    worker.send_all(&wait).ok()?;
    worker.stream().set_read_timeout(Some(GLANCE)).ok()?;
    while worker.stream().peek(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock) {
        if progress.is_stopped() {
            worker.stream().set_read_timeout(Some(TIMEOUT)).ok()?;
            return Some(worker);
        }
    }
    let reply = receive(&mut worker, &wait)?.pop()?.to_string();
    assert!(reply.starts_with('-'), "nothing was pushed, and the wait has ended with {reply}");
    None
}
