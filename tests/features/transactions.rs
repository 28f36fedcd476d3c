//! Tests the native clients' transactions on real nodes with three groups.

pub(crate) mod runtime;

use sunstar::client::blocking::{Client, Clock, Transaction};
use sunstar::client::collections::{End, Hash, List, Set};
use sunstar::client::{
    Access, ClientError, Command, Options, Rejection, Reply, TransactionError, asynchronous,
};
use sunstar_base::Slot;
use sunstar_base::call::{call_of, push_argument};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape, wait_for, wait_until};

use crate::support::{ONE, STEADY, connect, testbed};

/// Keys of three groups.
const ACCOUNTS: [&[u8]; 3] = [b"a", b"b", b"c"];

type Outcome<T> = Result<T, TransactionError>;

/// Starts a cluster without Redis ports.
fn start(nodes: usize) -> Cluster {
    let mut cluster = testbed().prepare(Shape { nodes, smp: 1 });
    launch(&mut cluster);
    cluster
}

fn launch(cluster: &mut Cluster) {
    cluster.pass(&["--groups=3", STEADY]);
    cluster.start_all();
    let mut client = connect(cluster);
    let clear = |tx: &mut Transaction<'_>| {
        tx.call(&[b"DEL", b"a", b"b", b"c"]);
        Outcome::Ok(())
    };
    wait_until("all groups serve transactions", || client.transaction(clear).is_ok());
}

fn number(value: Option<Vec<u8>>) -> i64 {
    value.map_or(0, |bytes| String::from_utf8(bytes).expect("text").parse().expect("a number"))
}

fn value_of(client: &mut Client, key: &[u8]) -> i64 {
    number(client.get(key).expect("it is read").value)
}

/// The accounts of a client's transfer: it takes from the first and gives to the second.
const fn pair(client: usize, turn: usize) -> (&'static [u8], &'static [u8]) {
    (ACCOUNTS[(client + turn) % 3], ACCOUNTS[(client + turn + 1 + client % 2) % 3])
}

/// Each transfer puts sums that it has computed, so a lost update changes the count or the sum.
#[test]
fn concurrent_transfers_of_blocking_and_tokio_clients_keep_their_sum() {
    const TURNS: usize = 10;
    let cluster = start(3);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let targets = cluster.targets();
    let connecting = sunstar::client::tokio::Client::connect(&targets, Options::default());
    let shared = runtime.block_on(connecting).unwrap();
    let tasks = [0, 1].map(|own| {
        let client = shared.clone();
        runtime.spawn(async move {
            for turn in 0..TURNS {
                let (from, to) = pair(own, turn);
                let transfer = client.transaction(|mut tx| async move {
                    let (had, has) = (number(tx.get(from).await?), number(tx.get(to).await?));
                    tx.put(from, (had - 7).to_string().as_bytes());
                    tx.put(to, (has + 7).to_string().as_bytes());
                    tx.increment(b"count", 1);
                    Outcome::Ok(())
                });
                transfer.await.unwrap();
            }
        })
    });
    let sum = |tx: &mut Transaction<'_>| -> Outcome<i64> {
        ACCOUNTS.iter().map(|key| tx.get(key).map(number)).sum()
    };
    std::thread::scope(|scope| {
        for own in [2, 3] {
            let cluster = &cluster;
            scope.spawn(move || {
                let mut client = connect(cluster);
                for turn in 0..TURNS {
                    let (from, to) = pair(own, turn);
                    let transfer = client.transaction(|tx| {
                        let (had, has) = (number(tx.get(from)?), number(tx.get(to)?));
                        tx.put(from, (had - 5).to_string().as_bytes());
                        tx.put(to, (has + 5).to_string().as_bytes());
                        tx.increment(b"count", 1);
                        Outcome::Ok(())
                    });
                    transfer.unwrap();
                    assert_eq!(client.transaction(sum).unwrap().value, 0);
                }
            });
        }
    });
    for task in tasks {
        runtime.block_on(task).unwrap();
    }
    let mut client = connect(&cluster);
    assert_eq!(value_of(&mut client, b"count"), i64::try_from(4 * TURNS).unwrap());
    for key in ACCOUNTS {
        let moves = (0..4).flat_map(|own| (0..TURNS).map(move |turn| (own, pair(own, turn))));
        let change = |(own, (from, to)): (usize, (&[u8], &[u8]))| {
            (i64::from(to == key) - i64::from(from == key)) * if own < 2 { 7 } else { 5 }
        };
        assert_eq!(value_of(&mut client, key), moves.map(change).sum::<i64>());
    }
    let groups = ACCOUNTS.map(|key| client.get(key).unwrap().place.group);
    assert!(groups[0] != groups[1] && groups[1] != groups[2] && groups[0] != groups[2]);
    cluster.assert_replicas_agree();
}

#[test]
fn a_closure_runs_again_if_what_it_read_has_changed() {
    let cluster = start(1);
    let (mut client, mut other) = (connect(&cluster), connect(&cluster));

    // Write skew, across groups and in one slot: each client deletes its key only if the other key exists.
    for [mine, theirs] in [[&b"a"[..], b"b"], [b"{t}a", b"{t}b"]] {
        let leave = |tx: &mut Transaction<'_>, own: &[u8]| {
            let may = tx.get(mine)?.is_some() && tx.get(theirs)?.is_some();
            if may {
                tx.delete(own);
            }
            Outcome::Ok(may)
        };
        client.put(mine, b"1").unwrap();
        client.put(theirs, b"1").unwrap();
        let left = client.transaction(|tx| {
            let may = leave(tx, mine)?;
            assert_eq!(other.transaction(|tx| leave(tx, theirs))?.value, may);
            Outcome::Ok(may)
        });
        assert_eq!(left.map(|it| (it.value, it.attempts)), Ok((false, 2)));
        assert_eq!(value_of(&mut client, mine), 1);
    }

    // An absent key is created and deleted concurrently, under a writing and a read-only transaction.
    for writes in [true, false] {
        let mut is_first = true;
        let committed = client.transaction(|tx| {
            assert_eq!((tx.get(b"b")?, number(tx.get(b"a")?)), (None, 1));
            if std::mem::take(&mut is_first) {
                other.put(b"b", b"1")?;
                other.delete(b"b")?;
            }
            if writes {
                tx.increment(b"c", 1);
            }
            Outcome::Ok(())
        });
        assert_eq!((committed.unwrap().attempts, value_of(&mut client, b"c")), (2, 1));
    }

    // An error based on inconsistent reads causes a retry. The next error is returned, and nothing is written.
    let mut runs = 0;
    let failed = client.transaction(|tx| {
        let a = number(tx.get(b"a")?);
        runs += 1;
        if runs == 1 {
            other.put(b"a", b"2")?;
            other.put(b"c", b"2")?;
        }
        let c = number(tx.get(b"c")?);
        tx.put(b"b", b"1");
        Outcome::<()>::Err(TransactionError::Failed(format!("{a} {c}")))
    });
    assert_eq!(failed, Err(TransactionError::Failed("2 2".into())));
    assert_eq!(client.get(b"b").unwrap().value, None);

    let options = Options::default().with_operation_timeout(std::time::Duration::from_secs(3));
    let endless = Client::connect(&cluster.targets(), options).unwrap().transaction(|tx| {
        tx.get(b"a")?;
        other.increment(b"a", 1)?;
        tx.put(b"b", b"1");
        Outcome::Ok(())
    });
    assert_eq!(endless, Err(TransactionError::Contended));
    assert_eq!(client.get(b"b").unwrap().value, None);
}

#[test]
fn commands_of_any_type_and_size_are_queued_and_others_refused() {
    let cluster = start(1);
    let mut client = connect(&cluster);
    let long = vec![b'x'; 3 << 20];
    client.run(List(b"a").push(End::Back, ["job"])).unwrap();
    let committed = client.transaction(|tx| {
        assert_eq!(tx.get(b"a"), Err(TransactionError::WrongType));
        assert_eq!(tx.query(&[b"EXISTS", b"c", b"c"])?, Reply::Integer(0));
        let length = tx.read(List(b"a").len())?;
        tx.write(List(b"a").move_to(End::Front, List(b"b"), End::Back));
        tx.write(Hash(b"c").increment("moved", 3));
        tx.put(b"d", b"short");
        assert_eq!(tx.get(b"d")?.unwrap(), b"short");
        tx.delete(b"d");
        assert_eq!(tx.get(b"d")?, None);
        tx.append(b"d", &long);
        Outcome::Ok(length)
    });
    let committed = committed.unwrap();
    assert_eq!(committed.value, 1);
    assert_eq!(committed.replies[..2], [Reply::Bulk(b"job".to_vec()), Reply::Integer(3)]);
    assert_eq!(client.run(List(b"b").len()).unwrap().value, 1);
    assert!(client.get(b"d").unwrap().value == Some(long), "they differ, and are too long to show");

    let mut refused = |step: fn(&mut Transaction<'_>)| {
        let ended = client.transaction(|tx| {
            tx.increment(b"e", 1);
            step(tx);
            Outcome::Ok(())
        });
        (ended.unwrap_err(), value_of(&mut client, b"e"))
    };
    assert_eq!(refused(|tx| _ = tx.get(b"e")), (TransactionError::ReadAfterWrite, 0));
    let unsupported: [fn(&mut Transaction<'_>); 6] = [
        |tx| tx.call(&[]),
        |tx| tx.call(&[b"FLUSHALL"]),
        |tx| tx.call(&[b"SET", b"a"]),
        |tx| _ = tx.query(&[b"DEL", b"a"]),
        |tx| _ = tx.query(&[b"SORT_RO", b"b", b"BY", b"w*"]),
        |tx| _ = tx.read(Set(b"a").union(&[Set(b"b")])),
    ];
    for step in unsupported {
        assert!(matches!(refused(step), (TransactionError::Unsupported(_), 0)));
    }
    let (TransactionError::Partial(replies), 1) = refused(|tx| tx.increment(b"b", 1)) else {
        panic!("the write to a list alone should fail")
    };
    assert!(matches!(replies[..], [Reply::Integer(1), Reply::Error(_)]), "{replies:?}");
}

#[test]
fn the_runtime_neutral_client_retries_and_commits() {
    let cluster = start(1);
    let adapter = runtime::Tokio(Clock::new());
    let (client, driver) = asynchronous::connect(&cluster.targets(), Options::default(), adapter);
    let work = async move {
        let client = &client;
        let committed = client.transaction(|mut tx| async move {
            let a = number(tx.get(b"a").await?);
            if a == 0 {
                client.put(b"a", b"5").await?;
            }
            tx.increment(b"b", a + 1);
            tx.increment(b"c", a + 2);
            Outcome::Ok(a)
        });
        committed.await.unwrap()
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (committed, ()) = runtime.block_on(futures_lite::future::zip(work, driver));
    assert_eq!((committed.value, committed.attempts), (5, 2));
    let mut client = connect(&cluster);
    assert_eq!(ACCOUNTS.map(|key| value_of(&mut client, key)), [5, 6, 7]);
}

/// Returns the call that locks the slot of `b` for a write, with the slot of `a` as the home slot.
fn hold() -> Vec<u8> {
    let home = Slot::of_key(b"a");
    let transaction =
        sunstar_txn::Transaction { since: 1, nonce: 1, home, fence: 0, lease_ms: 100, joins: 0 };
    let mut call = sunstar_txn::Step::Hold.of(&transaction);
    push_argument(&mut call, &call_of([call_of(["SET", "b", "1"])]));
    call
}

#[test]
fn nodes_without_a_redis_port_release_what_a_dead_client_held() {
    let cluster = start(3);
    let mut client = connect(&cluster);
    let ticket = client.submit(Command::Call { key: b"b", call: &hold(), reads: false }).unwrap();
    let answer = client.wait(ticket).unwrap().value;
    assert!(matches!(sunstar_txn::Answer::read(&answer), Some(sunstar_txn::Answer::Receipt(_))));
    drop(client);
    assert_eq!(connect(&cluster).get(b"b").unwrap().value, None);
}

#[test]
fn a_restricted_user_writes_in_one_slot_and_holds_none() {
    let mut cluster = testbed().prepare(ONE);
    let resp = cluster.serve_resp();
    launch(&mut cluster);
    let mut admin = Connection::try_connect(resp[0]).unwrap();
    let access = Access::default().with_user("app", "secret");
    let mut client = wait_for("the user is let in", || {
        admin.call(&["ACL", "SETUSER", "app", "on", ">secret", "~a", "~b", "+@all"]).unwrap();
        Client::connect_with(&cluster.targets(), Options::default(), &access).ok()
    });
    let mut copy = |from: &[u8], to: Option<&[u8]>| {
        let committed = client.transaction(|tx| {
            tx.get(from)?;
            tx.get(b"a")?;
            to.inspect(|to| tx.put(to, b"1"));
            Outcome::Ok(())
        });
        committed.map(drop)
    };
    let denied = Err(ClientError::Rejected(Rejection::Denied).into());
    assert_eq!(copy(b"b", None), Ok(()));
    assert_eq!(copy(b"a", Some(b"a")), Ok(()));
    assert_eq!(copy(b"c", None), denied);
    assert_eq!(copy(b"a", Some(b"{a}x")), denied);
    assert_eq!(copy(b"a", Some(b"b")), Err(TransactionError::NeedsAllRights));
    let ticket = client.submit(Command::Call { key: b"b", call: &hold(), reads: false }).unwrap();
    assert_eq!(client.wait(ticket), Err(ClientError::Rejected(Rejection::Denied)));
}
