//! Tests salvaging a group that has lost its majority.

use super::*;

#[test]
fn salvage_recovers_all_commands_stored_on_a_survivor() {
    run_without_final_check(3, async |cluster| {
        fill_log(cluster, N1).await;
        cluster.server(N3).await.snapshot().await.unwrap();
        for (node, command) in [(N2, "ka"), (N1, "kb"), (N3, "kc")] {
            cluster.server(node).await.submit(command).await.unwrap();
        }
        let whole = cluster.server(N3).await.read(Store::clone).await.unwrap();
        cluster.sleep(SECOND).await;
        for node in [N1, N2, N3] {
            cluster.crash(node);
        }
        cluster.restart(N3);
        let survivor = cluster.server(N3).await;
        assert_ne!(survivor.read_stale(Store::clone), whole, "it knows of no commit");

        let salvage = |group| survivor.host().salvage(group, Store::default);
        assert_rejected!(salvage(GROUP).await, Reason::Config(ConfigError::Running(_)));
        survivor.stop().await.unwrap();
        assert_eq!(salvage(GROUP).await.unwrap(), whole);
        assert_eq!(salvage(GROUP).await.unwrap(), whole, "the storage is as it was");
        assert_rejected!(salvage(GroupId(7)).await, Reason::NothingStored);
    });
}

#[test]
fn the_status_shows_who_votes_while_a_change_waits() {
    run_without_final_check(3, async |cluster| {
        let server = cluster.server(N1).await;
        server.ready().await.unwrap();
        drop(server.change_members(cluster.members([N1, N2]).with_voter(NodeId(9), "nowhere")));
        cluster.sleep(5 * SECOND).await;
        let status = status(cluster, N1).await;
        assert!(status.is_changing && status.members.address(N3).is_none());
        assert_eq!((status.voters, status.unreachable), (vec![N1, N2, N3], vec![NodeId(9)]));
    });
}
