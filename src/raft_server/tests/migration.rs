//! Tests snapshots with sessions that pass between machines in memory and on disk.

use super::disk_store::{DiskStore, SimDevice};
use super::*;
use crate::sessions::{RequestId, Sessions};
use crate::{ExportMode, OnDisk, Server};

type MemoryCluster = Cluster<Sessions<Store>>;
type DiskServer = Server<OnDisk<Sessions<DiskStore>>>;

/// A command whose record begins with the sessions' prefix, and so is escaped in a snapshot from memory.
const COMMAND: &[u8] = b"\xFFsession";

async fn run_in_new_session(cluster: &MemoryCluster) -> RequestId {
    let server = cluster.server(N1).await;
    let request = server.open_session(3600 * SECOND).await.unwrap().request(1);
    assert_eq!(server.submit_once(request, COMMAND).await.unwrap(), Ok(7));
    fill_log(cluster, N1).await;
    request
}

async fn assert_remembered(server: &DiskServer, request: RequestId) {
    server.ready().await.unwrap();
    assert_eq!(server.submit_once(request, COMMAND).await.unwrap(), Ok(7));
    assert_eq!(server.read_stale(|it| it.committed.store.get(0xFF)).unwrap(), b"session");
}

async fn start_on_disk(
    cluster: &MemoryCluster,
    node: NodeId,
    group: GroupId,
    device: &Rc<SimDevice>,
) -> Result<DiskServer, Error> {
    let machine = Sessions::open(DiskStore::open(cluster.simulation(), device.clone())).unwrap();
    cluster.host(node).unwrap().start_on_disk(GroupConfig::join(group, ["unused"]), machine).await
}

#[test]
fn sessions_reach_the_disk_from_a_stored_or_fetched_snapshot_whichever_step_fails() {
    for is_fetched in [false, true] {
        for step in ["load", "loaded", "sync"] {
            let cluster = Cluster::new(1, 3, Sessions::<Store>::default);
            cluster.block_on(async {
                let (third, device) = (&cluster.settle().await[2], Rc::<SimDevice>::default());
                if is_fetched {
                    third.stop().await.unwrap();
                }
                let request = run_in_new_session(&cluster).await;
                if !is_fetched {
                    third.stop().await.unwrap();
                }
                let start = async || start_on_disk(&cluster, N3, GROUP, &device).await;
                device.failing_op.set(step);
                let failed = async { start().await?.stopped().await };
                assert_rejected!(failed.await, Reason::Machine(text) if text.contains(step));
                device.failing_op.take();
                for _ in 0..2 {
                    // Lose all that is not synced.
                    device.committed_states.borrow_mut().truncate(1);
                    let moved = start().await.unwrap();
                    assert_remembered(&moved, request).await;
                    moved.stop().await.unwrap();
                }
            });
        }
    }
}

#[test]
fn a_member_in_memory_refuses_sessions_from_disk_and_can_then_move() {
    let cluster = Cluster::new(1, 1, Sessions::<Store>::default);
    cluster.block_on(async {
        let request = run_in_new_session(&cluster).await;
        cluster.server(N1).await.stop().await.unwrap();
        start_on_disk(&cluster, N1, GROUP, &Rc::default()).await.unwrap();
        let joiner = cluster.add_host_with(GroupConfig::join(GROUP, [cluster.address(N1)]));
        let ready = cluster.server(joiner).await.ready().await;
        assert_rejected!(ready, Reason::Restore(text) if text.contains("to disk too"));
        cluster.stopped(joiner).await.unwrap_err();
        let moved = start_on_disk(&cluster, joiner, GROUP, &Rc::default()).await.unwrap();
        assert_remembered(&moved, request).await;
    });
}

#[test]
fn an_export_takes_sessions_from_memory_to_disk_but_not_back() {
    let cluster = Cluster::new(1, 1, Sessions::<Store>::default);
    cluster.block_on(async {
        let request = run_in_new_session(&cluster).await;
        let (server, mut bytes) = (cluster.server(N1).await.handle(), Vec::new());
        let config = |group| GroupConfig::new(GroupId(group), cluster.members([N1]));
        server.export_async(ExportMode::Current, &mut bytes).await.unwrap();
        server.host().import_async(config(1), &bytes[..]).await.unwrap();
        let moved = start_on_disk(&cluster, N1, GroupId(1), &Rc::default()).await.unwrap();
        assert_remembered(&moved, request).await;

        bytes.clear();
        moved.handle().export_async(ExportMode::Current, &mut bytes).await.unwrap();
        server.host().import_async(config(2), &bytes[..]).await.unwrap();
        let started = moved.host().start(config(2), Sessions::<Store>::default).await;
        assert_rejected!(started, Reason::Restore(_));
    });
}
