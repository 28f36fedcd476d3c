//! Tests events, metrics, and vetoes of membership changes.

use futures_lite::future::{poll_once, zip};

use super::*;
use crate::{Event, Events, MemberChange};

/// Records the voter count after each change. Vetoes learners, and fewer than three voters.
#[derive(Debug, Default, PartialEq)]
struct MemberChangeVetoMachine(Vec<u8>);

impl StateMachine for MemberChangeVetoMachine {
    type Output = ();

    fn apply(&mut self, _: &[u8], _: Position) {}

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::once(self.0.clone())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.0 = record.to_vec();
        Ok(())
    }

    fn check_members(&self, MemberChange { new, .. }: &MemberChange) -> Result<(), BoxError> {
        if new.voters.len() >= 3 && new.learners.is_empty() { Ok(()) } else { Err("not so".into()) }
    }

    fn members_changed(&mut self, change: &MemberChange) {
        self.0.push(change.new.voters.len().to_le_bytes()[0]);
    }
}

#[test]
fn the_machine_sees_each_change_before_vetoing_the_next() {
    for seed in seed_range(0..4) {
        let cluster =
            Cluster::with_config(seeded_config(seed, 4), MemberChangeVetoMachine::default);
        cluster.block_on(async {
            let servers = cluster.settle().await;
            let joiner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N2)]));
            cluster.sleep(15 * SECOND).await;
            assert_eq!(status(&cluster, joiner).await.phase, Phase::Seeking);
            let (one, other) =
                zip(servers[0].remove_member(N3), servers[1].remove_member(NodeId(4))).await;
            assert_ne!(one.is_ok(), other.is_ok());
            for vetoed in [one.and(other), servers[0].remove_member(N2).await] {
                assert_rejected!(vetoed, Reason::Vetoed(text) if text == "not so");
            }
            servers[0].transfer_leadership(N2).await.unwrap();
            servers[0].add_voter(joiner, cluster.address(joiner)).await.unwrap();
        });
        assert_eq!(cluster.check(), MemberChangeVetoMachine(vec![3, 4]));
    }
}

#[test]
fn only_one_of_concurrent_conditional_changes_succeeds() {
    run_on_clusters(3, async |cluster| {
        let (servers, old) = (cluster.settle().await, cluster.members([N1, N2, N3]));
        cluster.sleep(15 * SECOND).await;
        let wanted = [4, 5, 6, 7].map(|id| old.clone().with_learner(NodeId(id), id.to_string()));
        let handles = servers.iter().cycle().map(crate::Server::handle);
        let calls =
            handles.zip(&wanted).map(|(it, new)| it.change_members_from(old.clone(), new.clone()));
        let (mut winners, mut found) = (Vec::new(), Vec::new());
        for (call, new) in calls.collect::<Vec<_>>().into_iter().zip(wanted) {
            match call.await {
                Ok(()) => winners.push(new),
                Err(Error::Rejected(Reason::MembersDiffer(members))) => found.push(members),
                Err(other) => panic!("{other}"),
            }
        }
        assert_eq!(found, vec![winners[0].clone(); 3]);
        servers[1].change_members_from(old, winners.remove(0)).await.expect("a repeat is harmless");
    });
}

async fn drain_events(events: &mut Events) -> Vec<Event> {
    let mut taken = Vec::new();
    while let Some(Some(event)) = poll_once(events.receive()).await {
        taken.push(event);
    }
    taken
}

#[test]
fn events_report_each_change_and_slow_readers_get_the_last() {
    on_one_cluster(3, async |cluster| {
        cluster.sleep(15 * SECOND).await;
        let (server, term) = (cluster.server(N2).await, status(cluster, N2).await.lanes[0].term);
        let led = |node, term| Event::Leader { lane: 0, leader: Some(node), term };
        let members = |nodes: &[_], is_changing| Event::Members {
            members: cluster.members(nodes.to_vec()),
            is_changing,
        };
        let mut events = server.handle().events();
        cluster.sleep(SECOND).await;
        let initial = [Event::Phase(Phase::Serving), members(&[N1, N2, N3], false), led(N1, term)];
        assert_eq!(drain_events(&mut events).await, initial);
        server.remove_member(N3).await.unwrap();
        assert_eq!(drain_events(&mut events).await, [true, false].map(|it| members(&[N1, N2], it)));
        for node in [N2, N1].repeat(50) {
            server.transfer_leadership(node).await.unwrap();
        }
        cluster.sleep(5 * SECOND).await;
        let first = drain_events(&mut events).await;
        assert!(first.len() < 70 && first.contains(&led(N2, term + 1)), "{first:?}");
        cluster.sleep(SECOND).await;
        assert_eq!(drain_events(&mut events).await, [led(N1, term + 100)]);
        let mut removed = cluster.server(N3).await.events();
        assert_eq!(removed.receive().await, Some(Event::Phase(Phase::Removed)));
        server.stop().await.unwrap();
        assert_eq!(events.receive().await, None);
    });
}

#[test]
fn metrics_show_the_lag_of_each_follower_and_its_snapshot() {
    on_one_cluster(3, async |cluster| {
        cluster.sleep(15 * SECOND).await;
        cluster.crash(N3);
        cluster.sleep(3 * SECOND).await;
        fill_log(cluster, N1).await;
        let stats = metrics(cluster, N1).await;
        let followers = stats.followers.iter().map(|it| (it.node, it.lag, it.is_reachable));
        assert!(followers.eq([(N2, 0, true), (N3, 60, false)]), "{stats:?}");
        assert_eq!(stats.applied, 60);
        assert!(stats.snapshots_taken > 1 && stats.host.log_writes >= 60);
        cluster.restart(N3);
        cluster.settle().await;
        let (leader, follower) = (metrics(cluster, N1).await, metrics(cluster, N3).await);
        assert_eq!(leader.snapshots_sent, 1);
        assert_eq!((follower.snapshots_installed, follower.leader_changes), (1, 1));
    });
}

#[test]
fn a_query_that_panics_fails_alone() {
    on_one_cluster(1, async |cluster| {
        let (server, query) =
            (cluster.server(N1).await, |it: &Store| it.get(b'k').expect("no such list"));
        for read in [
            server.read(query).await,
            server.handle().read(query).await,
            server.handle().read_stale(query).await,
        ] {
            assert_rejected!(read, Reason::Panicked(text) if text == "no such list");
        }
        server.submit("kx").await.unwrap();
    });
}

#[test]
fn a_vetoed_joiner_is_told_why() {
    let cluster = Cluster::new(1, 3, MemberChangeVetoMachine::default);
    cluster.block_on(async {
        cluster.settle().await;
        let join =
            |contact| cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(contact)]));
        for joiner in [N1, N2, N2].map(join) {
            let read = cluster.server(joiner).await.read_barrier().await;
            assert_rejected!(read, Reason::Vetoed(text) if text == "not so");
        }
    });
}
