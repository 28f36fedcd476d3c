//! Tests moving groups to other hosts or addresses, and importing exported groups.

use super::disk_store::{DiskStore, disk_cluster};
use super::*;
use crate::sessions::Sessions;
use crate::{ExportMode, MemberChange, Members};

const NEW_GROUP: GroupId = GroupId(7);

async fn export<M: Replicated>(cluster: &Cluster<M>, node: NodeId, mode: ExportMode) -> Vec<u8> {
    let mut bytes = Vec::new();
    cluster.server(node).await.handle().export_async(mode, &mut bytes).await.expect("it runs");
    bytes
}

#[test]
fn a_deleted_moved_group_is_recreated_only_after_forget() {
    for cluster in seeded_clusters(3, |host| host.log_bytes = 1 << 20) {
        cluster.block_on(async {
            let (old, new) = (cluster.nodes(), cluster.add_host());
            fill_log(&cluster, N1).await;
            cluster.server(N1).await.change_members(cluster.members([new])).await.unwrap();
            cluster.retire(new);
            for forgets in [false, false, true] {
                for &node in &old {
                    cluster.server(node).await.stop().await.unwrap();
                    let host = cluster.host(node).unwrap().handle();
                    // `delete` leaves a tombstone. If any initial member has one, the group cannot be created again.
                    let forgets = forgets || node != N1;
                    if forgets { host.forget(GROUP) } else { host.delete(GROUP) }.await.unwrap();
                }
                for &node in &old {
                    cluster.restart(node);
                }
                let read = cluster.server(N1).await.read_barrier().await;
                if forgets {
                    read.unwrap();
                } else {
                    assert_rejected!(read, Reason::Moved(_));
                }
            }
        });
    }
}

/// Crashes a host `millis` into an import or a deletion. Returns whether the group then holds its data.
fn has_data_after_crash(imports: bool, millis: u32) -> bool {
    let cluster = Cluster::new(1, 1, Store::default);
    cluster.block_on(async {
        let server = cluster.server(N1).await;
        server.submit("kx").await.unwrap();
        let (bytes, host) =
            (export(&cluster, N1, ExportMode::Current).await, server.host().handle());
        let config =
            GroupConfig::new(if imports { NEW_GROUP } else { GROUP }, cluster.members([N1]));
        server.stop().await.unwrap();
        let imported = config.clone();
        cluster.spawn(async move {
            if imports {
                host.import_async(imported, &bytes[..]).await
            } else {
                host.delete(GROUP).await
            }
        });
        cluster.sleep(millis * MILLISECOND).await;
        cluster.restart_with(N1, config);
        let server = futures_lite::future::or(cluster.server(N1), async {
            panic!("{:?}", cluster.stopped(N1).await)
        });
        server.await.read(|it| it.get(b'k')).await.unwrap().is_some()
    })
}

#[test]
fn a_crash_during_a_deletion_or_an_import_leaves_all_or_nothing() {
    for imports in [false, true] {
        let mut outcomes: Vec<_> =
            (0..30).map(|millis| has_data_after_crash(imports, millis)).collect();
        outcomes.dedup();
        assert_eq!(outcomes, [!imports, imports]);
    }
}

#[test]
fn members_find_each_other_when_all_addresses_change() {
    run_without_final_check(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.nodes().into_iter().for_each(|node| cluster.retire(node));
        for list in ["1=a,2=b,3=c", "1=b,2=c,3=a"] {
            let (members, mut servers): (Members, _) = (list.parse().unwrap(), Vec::new());
            for (node, address) in members.all() {
                let lanes = lane_count(cluster.simulation().seed());
                let config = GroupConfig::with_lanes(GROUP, members.clone(), lanes);
                let host =
                    unmanaged_host(cluster, HostConfig::new(node, address), &cluster.disk(node));
                servers.push(host.start(config, Store::default).await.unwrap());
            }
            for server in &servers {
                assert_eq!(server.submit("f").await.expect(list), 600);
            }
            servers[0].change_members(members).await.unwrap();
            for server in servers {
                server.host().stop().await.unwrap();
            }
        }
    });
}

#[test]
fn a_new_group_cannot_give_a_peer_a_second_address() {
    on_one_cluster(2, async |cluster| {
        let config =
            GroupConfig::new(NEW_GROUP, cluster.members([N1]).with_voter(N2, "another core"));
        let result = cluster.server(N1).await.host().start(config, Store::default).await;
        assert_rejected!(result, Reason::Config(ConfigError::SharedNode { node: N2, .. }));
    });
}

#[test]
fn the_most_recent_survivor_is_not_the_one_with_the_longest_log() {
    on_one_cluster(3, async |cluster| {
        cluster.sleep(15 * SECOND).await;
        cluster.partition(&[N1]);
        for _ in 0..100 {
            drop(cluster.server(N1).await.submit("ux"));
            cluster.sleep(MILLISECOND).await;
        }
        fill_log(cluster, N2).await;
        let (deposed, other) = (status(cluster, N1).await, status(cluster, N2).await);
        assert!(deposed.lanes[0].last_index > other.lanes[0].last_index);
        assert!(deposed.recency() < other.recency());
    });
}

#[test]
fn a_restarted_survivor_exports_its_commands_and_sessions_into_a_new_group() {
    for seed in 0..6 {
        let mut config = seeded_config(seed, 3);
        config.host.log_bytes = 1 << 20;
        let cluster = disk_cluster(config);
        cluster.block_on(async {
            let server = cluster.server(N3).await;
            let request = server.open_session(600 * SECOND).await.unwrap().request(1);
            server.snapshot().await.unwrap();
            fill_log(&cluster, N3).await;
            assert_eq!(server.submit_once(request, "fx").await.unwrap(), Ok(601));
            cluster.sleep(SECOND).await;
            for node in [N1, N2] {
                cluster.wipe(node);
            }
            cluster.nodes().into_iter().for_each(|node| cluster.restart(node));
            let bytes = export(&cluster, N3, ExportMode::Salvage).await;

            let members = cluster.members([N1, N2, N3]);
            let config = GroupConfig::with_lanes(NEW_GROUP, members, lane_count(seed / 2));
            let start = async |node| {
                let store = DiskStore::open(cluster.simulation(), Rc::default());
                let machine = Sessions::open(store).unwrap();
                cluster.host(node).unwrap().start_on_disk(config.clone(), machine).await.unwrap()
            };
            let early = start(N1).await;
            let host = cluster.host(N2).unwrap();
            host.handle().import_async(config.clone(), &bytes[..]).await.unwrap();
            let importer = start(N2).await;
            let reason = expect_rejection(importer.submit("fx").await);
            assert!(matches!(reason, Reason::NotFound), "it is the only voter");
            assert_eq!(importer.status().await.unwrap().phase, Phase::CatchingUp);
            for server in [start(N3).await, early, importer] {
                assert_eq!(server.submit_once(request, "fx").await.unwrap(), Ok(601));
                let list = server.read_stale(|it| it.committed.store.get(b'f')).unwrap();
                assert_eq!(list.len(), 601);
            }
        });
    }
}

#[test]
fn an_import_refuses_a_damaged_export_and_replaces_nothing() {
    on_one_cluster(1, async |cluster| {
        let server = cluster.server(N1).await;
        server.submit("kx").await.unwrap();
        let (bytes, host) =
            (export(cluster, N1, ExportMode::Current).await, server.host().handle());
        let config = GroupConfig::new(NEW_GROUP, cluster.members([N1]));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            for damaged in [&bytes[..at], &flipped] {
                let reason = expect_rejection(host.import_async(config.clone(), damaged).await);
                assert!(reason.to_string().starts_with("the export cannot be used"), "{reason}");
            }
        }
        host.import_async(config.clone(), &bytes[..]).await.unwrap();
        let result = host.import_async(config.clone(), &bytes[..]).await;
        assert_rejected!(result, Reason::Config(ConfigError::Stored(NEW_GROUP)));
        let imported = host.start(config, Store::default).await.unwrap();
        assert_eq!(imported.submit("kx").await.unwrap(), 2);
    });
}

#[test]
fn an_export_that_nobody_reads_keeps_no_host_from_stopping() {
    on_one_cluster(1, async |cluster| {
        let host =
            unmanaged_host(cluster, HostConfig::new(N2, "alone"), &Disk::new(cluster.simulation()));
        let config = GroupConfig::new(NEW_GROUP, "2=alone".parse().unwrap());
        let server = host.start(config, Store::default).await.unwrap().handle();
        server.submit(vec![7; 5 << 20]).await.unwrap();
        let mut export = std::pin::pin!(server.export_async(ExportMode::Salvage, Vec::new()));
        assert!(futures_lite::future::poll_once(&mut export).await.is_none());
        cluster.sleep(SECOND).await;
        host.stop().await.unwrap();
        assert_rejected!(export.await, Reason::Stopped);
    });
}

/// Remembers the last membership version, and asserts that the next is higher.
#[derive(Default)]
struct LastVersion(u64);

impl StateMachine for LastVersion {
    type Output = ();

    fn apply(&mut self, _: &[u8], _: Position) {}

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::once(self.0.to_le_bytes().to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.0 = u64::from_le_bytes(record.try_into()?);
        Ok(())
    }

    fn members_changed(&mut self, change: &MemberChange) {
        assert!(change.version > self.0, "{} follows {}", change.version, self.0);
        self.0 = change.version;
    }
}

#[test]
fn membership_versions_rise_through_repeated_imports() {
    let cluster = Cluster::new(1, 1, LastVersion::default);
    cluster.block_on(async {
        let mut server = cluster.server(N1).await;
        for (group, founders) in (1..).zip([&[N1][..], &[N1], &[N1], &[N1, N2]]) {
            server.add_learner(N2, cluster.address(N2)).await.unwrap();
            let mut bytes = Vec::new();
            server.handle().export_async(ExportMode::Current, &mut bytes).await.unwrap();
            let config = GroupConfig::new(GroupId(group), cluster.members(founders.to_vec()));
            server.host().handle().import_async(config.clone(), &bytes[..]).await.unwrap();
            server = server.host().start(config, LastVersion::default).await.unwrap();
        }
        // The last group still waits for its second founder, without which it has no majority.
        assert_rejected!(server.read_barrier().await, Reason::TimedOut);
    });
}
