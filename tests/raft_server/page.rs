//! The Rust blocks of `docs/raft.md` and its further pages, which `build.rs` has joined, and the tests that call them.

include!(concat!(env!("OUT_DIR"), "/raft.md.rs"));
include!(concat!(env!("OUT_DIR"), "/raft-operations.md.rs"));

mod sessions {
    include!(concat!(env!("OUT_DIR"), "/raft-sessions.md.rs"));

    #[test]
    fn two_requests_draw_two_tickets() {
        use super::calls::{new_members, patient};

        let (directory, members) = (crate::cluster::testbed().new_directory(), new_members(1));
        let host =
            HostHandle::spawn(patient(super::NodeId(1), &members), directory.path()).unwrap();
        assert_eq!(draw_two(&host, GroupConfig::new(super::GROUP, members)).unwrap(), [1, 2]);
        host.stop().wait().unwrap();
    }
}

mod calls {
    use sunstar_raft_server::io::TcpTransport;
    use sunstar_testbed::wait::TIMEOUT;
    use sunstar_testbed::{free_address, wait_until};

    use super::*;
    use crate::cluster::testbed;

    #[test]
    fn a_group_is_founded_restarted_used_joined_and_changed() {
        let directory = testbed().new_directory();
        let data = |node: NodeId| directory.path().join(node.to_string());
        let members = new_members(3);
        let list = members.to_string();
        let first: Vec<_> =
            members.all().map(|(n, _)| start(n, &list, &data(n)).unwrap()).collect();
        for store in &first {
            store.ready().wait().unwrap();
        }
        stop(&first);

        let restart = |(node, _)| {
            let host = HostHandle::spawn(with_lease(patient(node, &members)), data(node)).unwrap();
            host.start(GroupConfig::new(GROUP, members.clone()), Store::default).wait().unwrap()
        };
        let mut stores: Vec<_> = members.all().map(restart).collect();
        assert_eq!(greet(&stores[0]).unwrap().unwrap(), "hello");
        assert_eq!(append(&stores[1], "greeting=, world").unwrap(), 12);
        assert_eq!(append(&stores[1], "greeting").unwrap_err().to_string(), "write KEY=TEXT");
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let appends = tokio.spawn(append_all(stores[2].clone(), vec!["dots=.".to_owned(); 100]));
        tokio.block_on(appends).unwrap().unwrap();
        for store in &stores {
            store.snapshot().wait().unwrap();
        }

        let (new, address) = (NodeId(4), free_address().to_string());
        let changed = members.clone().without(NodeId(1)).with_voter(new, &address);
        let host = HostHandle::spawn(patient(new, &changed), data(new)).unwrap();
        stores.push(join(&host, members.voters[&NodeId(2)].as_str()).unwrap());
        // On a busy machine the new host can seem dead for a moment, and the transfer is refused.
        wait_until("node 4 takes over", || replace(&stores[2], NodeId(1), new, &address).is_ok());
        assert_eq!(stores[2].status().wait().unwrap().members, changed);
        let values = [("dots", ".".repeat(100)), ("greeting", "hello, world".to_owned())];
        let values = BTreeMap::from(values.map(|(key, value)| (key.to_owned(), value)));
        assert_eq!(stores[3].read(|store| store.values.clone()).wait().unwrap(), values);
        assert!(changed.address(await_leader(&stores[3]).unwrap()).is_some());
        wait_until("no follower lags", || largest_lag(&stores[3]).unwrap() == Some(0));
        let malformed = stores[3].add_learner(NodeId(5), "http://db5").wait().unwrap_err();
        assert!(malformed.to_string().contains("is malformed"), "{malformed}");
        let (backup, alone) = (directory.path().join("backup"), Members::new([(new, &address)]));
        back_up(&stores[1], &backup).unwrap();
        let copy = restore(&host, GroupConfig::new(GroupId(2), alone), &backup).unwrap();
        assert_eq!(copy.read(|store| store.values.clone()).wait().unwrap(), values);
        assert_eq!(salvage(&stores[3]).unwrap(), values);
        stop(&stores);
    }

    #[test]
    fn an_enqueued_command_is_seen_through_every_lane() {
        let (directory, members) = (testbed().new_directory(), new_members(3));
        let start = |(node, _): (NodeId, _)| {
            let data = directory.path().join(node.to_string());
            let host = HostHandle::spawn(patient(node, &members), data).unwrap();
            start_with_lanes(&host, members.clone()).unwrap()
        };
        let stores: Vec<_> = members.all().map(start).collect();
        let visits: Vec<_> = stores.iter().map(|store| note_visit(store).unwrap()).collect();
        assert_eq!(visits, [Some(1), Some(2), Some(3)]);
        assert_eq!(stores[0].status().wait().unwrap().lanes.len(), 3);
        stop(&stores);
    }

    #[test]
    fn one_directory_serves_a_pinned_thread_an_own_executor_and_own_parts() {
        let (directory, members) = (testbed().new_directory(), new_members(1));
        let (config, cpu) = (patient(NodeId(1), &members), allowed_cpu());
        let stores = start_core(config.clone(), cpu, directory.path(), &members, 1..4).unwrap();
        for (store, command) in stores.iter().zip(["a=x", "a=yy", "b=zzz"]) {
            assert_eq!(append(store, command).unwrap(), command.len() - 2);
        }
        stop(&stores[..1]);

        let data = directory.path().join(format!("core{cpu}"));
        assert_eq!(count_keys(config.clone(), members.clone(), &data).unwrap(), 1);

        let own_parts = async {
            let transport = TcpTransport::bind(config.address.as_str(), &config.address).await;
            let host = open(config, &data, transport.unwrap()).await.unwrap();
            let group = GroupConfig::new(GroupId(3), members);
            let store = host.start(group, Store::default).await.unwrap();
            assert_eq!(store.submit("b=z").await.unwrap(), Ok(4));
            host.stop().await.unwrap();
        };
        let builder = sunstar_raft_server::glommio::LocalExecutorBuilder::default();
        match sunstar_testbed::machine::or_stand_aside(builder.make()) {
            Some(executor) => executor.run(own_parts),
            None => IoBackend::Epoll.run(own_parts).unwrap(),
        }
    }

    #[test]
    fn a_host_that_has_panicked_reports_no_clean_stop() {
        let (directory, members) = (testbed().new_directory(), new_members(1));
        let store = start(NodeId(1), &members.to_string(), directory.path()).unwrap();
        let panicking =
            store.host().start::<Store>(GroupConfig::new(GroupId(2), members), || panic!("a bug"));
        assert!(panicking.wait().is_err());
        let error = store.stopped().wait().unwrap_err();
        assert!(matches!(error.reason(), Reason::Panicked(text) if text == "a bug"));
    }

    #[test]
    fn the_table_of_settings_has_every_field_with_its_default() {
        let page = include_str!("../../docs/raft.md");
        let (host, io) = (HostConfig::new(NodeId(1), "a"), IoConfig::new("d"));
        let text = format!("{host:#?}\n{io:#?}");
        let fields =
            text.lines().filter_map(|line| line.trim().strip_suffix(',')?.split_once(": "));
        let mut count = 0;
        for (field, value) in fields.filter(|(field, _)| *field != "directory") {
            let shown = match (field, value.parse::<u64>()) {
                ("listen", _) => value.replace("None", "the host's address"),
                (_, Ok(bytes)) => format!("{} MiB", bytes >> 20),
                _ => value.to_lowercase().replace('s', " s").replace("m s", " ms"),
            };
            assert!(page.contains(&format!("Config::{field}` | {shown} |")), "{field}: {shown}");
            // The `tls` field exists only if another package of the build enables the feature.
            count += usize::from(field != "tls");
        }
        assert_eq!(count, 11);
    }

    pub(super) fn new_members(count: u64) -> Members {
        Members::new((1..=count).map(|node| (NodeId(node), free_address())))
    }

    /// Settings with which no call times out on a busy machine.
    pub(super) fn patient(node: NodeId, members: &Members) -> HostConfig {
        let mut config = HostConfig::new(node, members.address(node).expect("a member"));
        config.request_timeout = TIMEOUT;
        config
    }

    fn stop(stores: &[Handle<Store>]) {
        for store in stores {
            store.host().stop().wait().expect("its storage has not failed");
        }
    }

    fn allowed_cpu() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
        let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let first = list.and_then(|list| list.trim().split([',', '-']).next()?.parse().ok());
        first.expect("as proc(5) says")
    }
}
