//! Random clients under random faults. The history must be linearizable, and the group must become idle afterwards.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use futures_lite::future;
use sunstar_base::{Sequence, SessionId};
use sunstar_history::{Answer, Begun, Operation, Outcome, Place, Record, Status};

use super::*;
use crate::Lease;

const CLIENT_COUNT: u64 = 5;
const KEY_COUNT: u8 = 3;

/// The operations and results that the clients observed.
#[derive(Default)]
struct History {
    records: Vec<Record>,
    /// The indices in `records` of successful `enqueue` calls, which return no list length.
    enqueue_indices: Vec<usize>,
}

#[test]
fn histories_are_linearizable_and_groups_become_idle() {
    let (mut answered, mut runs, mut failed) = (0, 0, Vec::new());
    for seed in seed_range(0..extent(3, 40)) {
        match catch_unwind(AssertUnwindSafe(|| run_with_faults(seed))) {
            Ok(records) => answered += records.iter().filter_map(Record::answer).count(),
            Err(_) => failed.push(seed),
        }
        runs += 1;
    }
    assert!(failed.is_empty(), "seeds {failed:?} fail: select one by SUNSTAR_RAFT_SERVER_SEEDS");
    assert!(runs < 20 || answered > 100 * runs, "{answered} answers in {runs} runs");
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let [one, other] = [3, 4].map(run_with_faults);
    assert!(one != other && one == run_with_faults(3) && other == run_with_faults(4));
}

fn run_with_faults(seed: u64) -> Vec<Record> {
    let mut random = fastrand::Rng::with_seed(!seed);
    let mut config = ClusterConfig::new(seed, [1, 3, 3, 3, 5, 5][random.usize(..6)]);
    config.lanes = if random.bool() { 1 } else { 3 };
    config.group = GroupId(random.u32(..5));
    config.host.lease = random.bool().then_some(Lease { drift_percent: 5 });
    config.host.log_bytes = [200, 1000, 20_000][random.usize(..3)];
    config.host.request_timeout = [1, 3, 10][random.usize(..3)] * SECOND;
    config.host.catch_up_bytes_max = [0, 20_000, 1 << 30][random.usize(..3)];
    config.host.lease_length = config.host.lease.and(random.bool().then_some(50 * MILLISECOND));
    let (group, cluster) = (config.group, Cluster::with_config(config, Store::default));
    drop_messages(&cluster, |_, _| false);
    // Disable some kinds of faults, so that the run exercises the remaining ones more.
    let mut is_on = || random.u8(..3) > 0;
    let faults = Faults {
        crashes: is_on(),
        stops: is_on(),
        pauses: is_on(),
        cuts: is_on(),
        bad_network: is_on(),
        bad_disks: is_on(),
        lost_disks: is_on(),
        clock_jumps: is_on(),
        transfers: is_on(),
        member_changes: is_on(),
    };
    if random.u8(..4) == 0 {
        cluster.add_host_with(GroupConfig::join(group, [cluster.address(NodeId(1))]));
    }
    for _ in 0..random.u8(1..=2) {
        cluster.start_faults(faults.clone());
    }
    let history = Rc::new(RefCell::new(History::default()));
    let clients =
        (0..CLIENT_COUNT).map(|id| cluster.spawn(run_client(cluster.clone(), id, history.clone())));
    for client in clients.collect::<Vec<_>>() {
        cluster.block_on(client);
    }
    cluster.end_faults();
    cluster.block_on(assert_becomes_idle(&cluster));
    let state = cluster.check();
    let records = complete_history(history.take(), &state, &cluster);
    for finding in sunstar_history::check(&records) {
        assert!(finding.is_clean(), "seed {seed}: {finding}");
    }
    records
}

/// Makes calls for up to half a minute, in bursts. It does not wait long for an answer before its next call.
async fn run_client(cluster: Cluster<Store>, id: u64, history: Rc<RefCell<History>>) {
    let mut calls = Vec::new();
    while cluster.simulation().elapsed() < extent(10, 30) * SECOND {
        let pause = if cluster.random(12) == 0 { 3000 } else { 40 };
        cluster.sleep(Duration::from_millis(cluster.random(pause))).await;
        let number = id * 1_000_000 + calls.len() as u64;
        let mut call = cluster.spawn(random_call(cluster.clone(), number, history.clone()));
        let is_answered = run_with_timeout(&cluster, SECOND / 2, &mut call).await.is_some();
        calls.push((!is_answered).then_some(call));
    }
    for call in calls.into_iter().flatten() {
        call.await;
    }
}

async fn run_with_timeout<F: Future>(
    cluster: &Cluster<Store>,
    limit: Duration,
    work: F,
) -> Option<F::Output> {
    let expiry = async {
        cluster.sleep(limit).await;
        None
    };
    future::or(async { Some(work.await) }, expiry).await
}

async fn random_call(cluster: Cluster<Store>, number: u64, history: Rc<RefCell<History>>) {
    let server = cluster.any_server().await;
    let key = u8::try_from(cluster.random(KEY_COUNT.into())).expect("below KEY_COUNT");
    let (value, invoked) = (format!("{number};").into_bytes(), cluster.simulation().now());
    let (command, kind) = ([&[key], &value[..]].concat(), cluster.random(5));
    let result = match kind {
        0 | 1 => server.read(move |it| it.get(key)).await.map(answer_for_get),
        2 => server.enqueue(command).await.map(|()| answer_for_append(0)),
        _ => server.submit(command).await.map(answer_for_append),
    };
    let operation = if kind < 2 { Operation::Get } else { Operation::Append { value } };
    let History { records, enqueue_indices } = &mut *history.borrow_mut();
    enqueue_indices.extend((kind == 2 && result.is_ok()).then_some(records.len()));
    let begun = Begun { client: number, key: vec![key], operation, invoked };
    records.push(history_record_from_result(begun, result, &cluster));
}

fn history_record_from_result(
    begun: Begun,
    result: Result<Answer, Error>,
    cluster: &Cluster<Store>,
) -> Record {
    let outcome = match result {
        Ok(answer) => Outcome::Applied(answer),
        Err(Error::Rejected(reason)) => Outcome::Rejected { reason: reason.to_string() },
        Err(Error::Unknown(reason)) => Outcome::Unknown { reason: reason.to_string() },
    };
    begun.ended(SessionId::default(), Sequence::default(), cluster.simulation().now(), outcome)
}

fn answer_for_get(value: Option<Vec<u8>>) -> Answer {
    let status = if value.is_some() { Status::Done } else { Status::NotFound };
    Answer { status, number: 0, value, place: Place::default() }
}

fn answer_for_append(length: usize) -> Answer {
    let number = length.try_into().expect("a short list");
    Answer { status: Status::Done, number, value: None, place: Place::default() }
}

/// Adds reads of the final state to the history. An `enqueue` returns no result, so one is derived from where its value
/// ended up in the final list. The linearizability checker can then verify that order.
fn complete_history(history: History, state: &Store, cluster: &Cluster<Store>) -> Vec<Record> {
    let History { mut records, enqueue_indices } = history;
    for at in enqueue_indices {
        let Record { key, operation: Operation::Append { value }, outcome, .. } = &mut records[at]
        else {
            unreachable!("only appends are enqueued");
        };
        let (list, mut length) = (state.get(key[0]).unwrap_or_default(), 0);
        let is_present = list.split_inclusive(|&byte| byte == b';').any(|token| {
            length += token.len();
            token == value
        });
        assert!(is_present, "seed {}: an enqueued command is lost", cluster.simulation().seed());
        *outcome = Outcome::Applied(answer_for_append(length));
    }
    for key in 0..KEY_COUNT {
        let invoked = cluster.simulation().now();
        let begun = Begun { client: u64::MAX, key: vec![key], operation: Operation::Get, invoked };
        let answer = answer_for_get(state.get(key));
        records.push(history_record_from_result(begun, Ok(answer), cluster));
    }
    records
}

/// Checks that every member accepts a command, and that the members then exchange only pings.
async fn assert_becomes_idle(cluster: &Cluster<Store>) {
    cluster.settle().await;
    // Wait for late frames to arrive, and for leadership to return to the preferred nodes.
    cluster.sleep(15 * SECOND).await;
    let servers = cluster.settle().await;
    for server in &servers {
        server.submit([KEY_COUNT]).await.expect("a group without faults takes commands");
    }
    // Ignore joiners that were removed before they finished joining, because they keep sending discovery requests.
    let mut joiners = Vec::new();
    for node in cluster.nodes() {
        let status = run_with_timeout(cluster, SECOND, status(cluster, node)).await;
        joiners
            .extend(status.filter(|it| it.phase == Phase::Seeking).map(|_| cluster.address(node)));
    }
    let last = Rc::new(RefCell::new(None));
    let seen = last.clone();
    drop_messages(cluster, move |to, message| {
        let is_for_group = matches!(message, HostMsg::Group { .. } | HostMsg::GroupInfo(_));
        if is_for_group && !joiners.contains(&to.into()) {
            seen.replace(Some(format!("{to} is told {message:?}")));
        }
        false
    });
    // Look for three quiet seconds several times, because each removed member still sends a message once a minute.
    for _ in 0..12 {
        last.take();
        cluster.sleep(3 * SECOND).await;
        if last.borrow().is_none() {
            return;
        }
    }
    panic!("the group does not come to rest: {:?}", last.take());
}
