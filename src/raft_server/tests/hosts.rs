//! Tests many groups on one host, and the shutdown of servers and hosts.

use futures_lite::{StreamExt, stream};

use super::*;
use crate::Server;
use crate::parts::Transport;
use crate::protocol::frame::{PingInfo, SenderInfo};

/// Starts a further group on all hosts.
fn start_group(
    cluster: &Cluster<Store>,
    group: u32,
) -> impl Future<Output = Vec<Server<Store>>> + use<> {
    let config = GroupConfig::new(GroupId(group), cluster.members(cluster.nodes()));
    let start = |node| cluster.host(node).expect("it runs").start(config.clone(), Store::default);
    let starts: Vec<_> = cluster.nodes().into_iter().map(start).collect();
    stream::iter(starts).then(|start| async { start.await.expect("it starts") }).collect()
}

/// Starts the groups `1..=count` at once, and returns the servers of each.
async fn start_groups(cluster: &Cluster<Store>, count: u32) -> Vec<Vec<Server<Store>>> {
    let starts: Vec<_> = (1..=count).map(|group| start_group(cluster, group)).collect();
    stream::iter(starts).then(|start| start).collect().await
}

#[test]
fn a_thousand_idle_groups_send_only_pings_and_survive_a_host() {
    on_one_cluster(3, async |cluster| {
        let groups = start_groups(cluster, extent(99, 999)).await;
        for call in groups.iter().map(|it| it[1].submit("kx")).collect::<Vec<_>>() {
            assert_eq!(call.await.unwrap(), 1);
        }
        cluster.sleep(15 * SECOND).await;
        let mut led = [0; 3];
        for status in groups.iter().map(|it| it[0].status()).collect::<Vec<_>>() {
            led[usize::try_from(status.await.unwrap().leader().unwrap().0).unwrap() - 1] += 1;
        }
        assert_eq!(led, [groups.len() / 3; 3]);
        let pings = Rc::new(Cell::new(0));
        let seen = pings.clone();
        drop_messages(cluster, move |_, message| {
            assert!(is_ping_or_pong(message), "{message:?}");
            seen.update(|count| count + 1);
            false
        });
        cluster.sleep(60 * SECOND).await;
        // Expect five pings per second in each of six directions, plus their pongs.
        assert!((3500..3700).contains(&pings.get()), "{pings:?}");
        drop_messages(cluster, |_, _| false);
        cluster.crash(N1);
        for call in groups.iter().map(|it| it[2].submit("kx")).collect::<Vec<_>>() {
            assert_eq!(call.await.unwrap(), 2);
        }
    });
}

#[test]
fn a_wiped_host_fetches_the_snapshots_of_many_groups_without_long_pauses() {
    let mut config = ClusterConfig::new(1, 3);
    config.host.log_bytes = 1;
    let cluster = Cluster::with_config(config, Store::default);
    cluster.block_on(async {
        let groups = start_groups(&cluster, 100).await;
        for call in groups.iter().map(|it| it[0].submit([1; 1000])).collect::<Vec<_>>() {
            call.await.unwrap();
        }
        cluster.sleep(5 * SECOND).await;
        cluster.wipe(N3);
        cluster.restart(N3);
        let (host, started) = (cluster.host(N3).unwrap(), cluster.simulation().elapsed());
        let join = |group| GroupConfig::join(GroupId(group), [cluster.address(N1)]);
        for start in (1..=100).map(|it| host.start(join(it), Store::default)).collect::<Vec<_>>() {
            let server = start.await.unwrap();
            server.ready().await.unwrap();
            assert_eq!(server.status().await.unwrap().snapshot, 1);
        }
        let taken = cluster.simulation().elapsed().saturating_sub(started);
        assert!(taken < 5 * SECOND, "{taken:?}");
    });
}

#[test]
fn one_group_is_stopped_started_again_and_deleted_while_another_runs() {
    run_without_final_check(3, async |cluster| {
        let (group, host) = (GroupId(3), cluster.host(N1).unwrap());
        let servers = start_group(cluster, group.0).await;
        let (old, handle) = (&servers[0], servers[0].handle());
        assert_eq!(handle.submit("kx").await.unwrap(), 1);
        assert_rejected!(host.delete(group).await, Reason::Config(ConfigError::Running(_)));
        old.stop().await.unwrap();
        assert_eq!(servers[1].submit("kx").await.unwrap(), 2);
        let config = GroupConfig::join(group, [cluster.address(N2)]);
        let new = host.start(config.clone(), Store::default).await.unwrap();
        assert_eq!(new.handle().submit("kx").await.unwrap(), 3);
        assert_rejected!(old.submit("kx").await, Reason::Stopped);
        assert_rejected!(handle.submit("kx").await, Reason::Stopped);
        new.stop().await.unwrap();
        host.delete(group).await.unwrap();
        let empty = host.start(config, Store::default).await.unwrap();
        assert_eq!(empty.read_stale(Store::clone), Store::default());
        assert_eq!(empty.handle().read(|it| it.get(b'k')).await.unwrap().unwrap(), b"xxx");
        fill_log(cluster, N1).await;
        empty.stop().await.unwrap();
        cluster.server(N1).await.stop().await.unwrap();
        for group in [group, GROUP] {
            assert!(!cluster.disk(N1).is_empty());
            host.delete(group).await.unwrap();
        }
        assert!(cluster.disk(N1).is_empty());
    });
}

#[test]
fn a_host_that_stops_finishes_its_calls_and_hands_over_without_a_timeout() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        cluster.sleep(15 * SECOND).await;
        let (leader, started) = (cluster.server(N1).await, cluster.simulation().elapsed());
        assert_eq!(status(cluster, N2).await.leader(), Some(N1));
        let (before, stop, after) =
            (leader.submit("kx"), leader.host().stop(), leader.submit("kx"));
        assert_eq!(before.await.unwrap(), 1);
        assert_rejected!(after.await, Reason::Stopped);
        stop.await.unwrap();
        assert_eq!(cluster.server(N3).await.submit("kx").await.unwrap(), 2);
        let taken = cluster.simulation().elapsed().saturating_sub(started);
        assert!(taken < 300 * MILLISECOND, "{taken:?}");
        leader.stopped().await.unwrap();
    });
}

#[test]
fn no_caller_waits_for_a_host_that_has_crashed() {
    run_on_clusters(3, async |cluster| {
        let server = cluster.settle().await.remove(0);
        let (local, remote) = (server.submit("kx"), server.handle().submit("kx"));
        cluster.sleep(MILLISECOND / 20).await;
        let unsent = server.handle().submit("rx");
        cluster.crash(N1);
        assert!(matches!(local.await, Err(Error::Unknown(Reason::Stopped))));
        assert!(matches!(remote.await, Err(Error::Unknown(Reason::Stopped))));
        assert_rejected!(unsent.await, Reason::Stopped);
        assert_rejected!(server.read_barrier().await, Reason::Stopped);
    });
}

#[test]
fn a_host_drops_frames_that_it_cannot_read_or_that_are_not_its_own() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        cluster.network().set_filter(|_, _| true);
        let mut outsider = cluster.network().bind("stranger");
        for (from, to) in [(N1, N1), (N2, N3), (N2, N1)] {
            let mut frame = Vec::new();
            let sender = SenderInfo { node: from, boot_id: 1, address: "stranger" };
            Frame::encode_head(&sender, Some(to), &mut frame);
            HostMsg::Ping(PingInfo::default()).encode(GROUP, &mut frame);
            HostMsg::NotRunning.encode(GROUP, &mut frame);
            (0..=frame.len())
                .for_each(|end| outsider.send(&cluster.address(N1), frame[..end].to_vec()));
        }
        cluster.sleep(SECOND).await;
        assert_eq!(status(cluster, N1).await.unreachable, []);
    });
}
