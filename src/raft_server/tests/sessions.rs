//! Tests that retried commands are executed only once.

use super::disk_store::disk_cluster;
use super::*;
use crate::sessions::{Session, SessionError, SessionReply, Sessions};

/// Runs three clients that each append to a list, resubmitting each command until answered twice. Counts unknown outcomes.
fn retry_under_faults<M: Replicated<Output = SessionReply<usize>>>(
    cluster: &Cluster<M>,
    store: fn(&M) -> &Store,
) -> u64 {
    cluster.start_faults(Faults::all());
    let unknown = Rc::new(Cell::new(0));
    let clients = [1, 2, 3].map(|key| {
        let (cluster, unknown) = (cluster.clone(), unknown.clone());
        cluster.clone().spawn(async move {
            let session = loop {
                if let Ok(session) = cluster.any_server().await.open_session(3600 * SECOND).await {
                    break session;
                }
            };
            let mut answers = 0;
            while cluster.simulation().elapsed() < extent(15, 40) * SECOND {
                let (sequence, server) = (answers / 2 + 1, cluster.any_server().await);
                match server.submit_once(session.request(sequence as u64), [key, 0]).await {
                    Ok(output) => {
                        assert_eq!(output, Ok(sequence));
                        answers += 1;
                        let read = cluster.any_server().await.read(|it| store(it).get(key)).await;
                        assert!(read.into_iter().all(|list| list == Some(vec![0; sequence])));
                    }
                    Err(error) => unknown.update(|count| count + u64::from(error.is_unknown())),
                }
                cluster.sleep(30 * MILLISECOND).await;
            }
        })
    });
    for client in clients {
        cluster.block_on(client);
    }
    unknown.get()
}

#[test]
fn retried_commands_run_once_under_all_faults_in_memory_and_on_disk() {
    let mut unknown = 0;
    for seed in seed_range(0..extent(1, 6)) {
        let mut config = seeded_config(seed, 3);
        config.host.request_timeout = SECOND;
        let cluster = Cluster::with_config(config.clone(), Sessions::<Store>::default);
        unknown += retry_under_faults(&cluster, |it| it);
        cluster.check();

        config.host.catch_up_bytes_max = [20_000, 1 << 30, 2_000][(seed % 3) as usize];
        let cluster = disk_cluster(config);
        unknown += retry_under_faults(&cluster, |it| &it.committed.store);
        cluster.end_faults();
        let servers = cluster.block_on(cluster.settle());
        let mut states: Vec<_> =
            servers.iter().map(|it| it.read_stale(|it| it.committed.clone())).collect();
        states.dedup();
        assert_eq!(states.len(), 1, "seed {seed}");
    }
    assert!(unknown > 0);
}

#[test]
fn a_session_refuses_what_it_cannot_run_once() {
    let cluster = Cluster::new(1, 3, Sessions::<Store>::default);
    cluster.block_on(async {
        let (one, other) = (cluster.server(N1).await, cluster.server(N2).await.handle());
        let text = one.open_session(10 * SECOND).await.unwrap().to_string();
        let session: Session = text.parse().unwrap();
        for (rest, sequence, oldest, expected) in [
            (0, 2, 1, Ok(1)),
            (9, 1, 1, Ok(2)),
            (9, 2, 2, Ok(1)),
            (0, 1, 1, Err(SessionError::Forgotten)),
            (0, 4098, 2, Err(SessionError::TooFarAhead)),
            (0, 4097, 2, Ok(3)),
            (11, 4097, 2, Err(SessionError::Expired)),
        ] {
            cluster.sleep(rest * SECOND).await;
            let request = session.request(sequence).with_oldest_pending(oldest);
            assert_eq!(other.submit_once(request, "kx").await.unwrap(), expected, "{request:?}");
        }
        let session = other.open_session(10 * SECOND).await.unwrap();
        // This command and its snapshot record both start with the prefix reserved for sessions, to test escaping.
        assert_eq!(one.submit_once(session.request(0), b"\xFFsession").await.unwrap(), Ok(7));
        let reply = one.submit(b"\xFFsession").await.unwrap();
        assert_eq!(reply, SessionReply::Refused(SessionError::Unreadable));
        other.close_session(session).await.unwrap();
        let reply = one.submit_once(session.request(1), "kx").await.unwrap();
        assert_eq!(reply, Err(SessionError::Expired));
        assert_eq!(one.submit("kx").await.unwrap(), SessionReply::Output(4));
    });
    cluster.check();
}

/// Answers each command with 30 MiB.
#[derive(Default)]
struct LargeOutput;

impl StateMachine for LargeOutput {
    type Output = Vec<u8>;

    fn apply(&mut self, _: &[u8], _: Position) -> Vec<u8> {
        vec![0; 30 << 20]
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::empty()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), BoxError> {
        Ok(())
    }
}

#[test]
fn the_least_recently_used_session_is_evicted() {
    let cluster = Cluster::new(1, 1, Sessions::<LargeOutput>::default);
    cluster.block_on(async {
        let (server, mut requests) = (cluster.server(N1).await, Vec::new());
        for _ in 0..3 {
            requests.push(server.open_session(60 * SECOND).await.unwrap().request(1));
        }
        for (at, is_known) in [(0, true), (1, true), (0, true), (2, true), (1, false), (0, true)] {
            let reply = server.submit_once(requests[at], "").await.unwrap();
            assert_eq!(reply.is_ok(), is_known, "{at}");
        }
        let greedy = server.open_session(60 * SECOND).await.unwrap();
        for (sequence, is_known) in [(1, true), (2, true), (3, false)] {
            let request = greedy.request(sequence).with_oldest_pending(1);
            assert_eq!(server.submit_once(request, "").await.unwrap().is_ok(), is_known);
        }
        assert!(server.submit_once(requests[0], "").await.unwrap().is_ok());
    });
}
