use std::path::Path;

use super::settings::setting_index;
use super::*;
use crate::base::NodeId;

fn test_machine() -> MachineResources {
    MachineResources { cpus: vec![0, 1, 4], cpu_quota: None, memory_bytes: 8 << 30 }
}

fn layers_from_flags(flags: &[(&str, &str)]) -> Layers {
    let mut layers = Layers::new();
    for (name, text) in flags {
        layers.add_command_line_flag(&SETTINGS[setting_index(name).expect("known")], text);
    }
    layers
}

fn parse_flags(flags: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::from_layers(&layers_from_flags(flags), &test_machine())
}

fn expect_initial(config: &Config) -> &InitialCluster {
    match &config.membership {
        Membership::Initial(first) => first,
        Membership::Joining(joining) => panic!("{joining:?}"),
    }
}

const THREE_NODES: (&str, &str) = ("cluster.initial_nodes", "n1=a:1/a:2,n2=b:1/b:2,n3=c:1/c:2");

#[test]
fn default_is_a_single_node_on_all_cpus() {
    let config = parse_flags(&[]).expect("defaults are valid");
    assert_eq!(config.settings.node.node, NodeId(1));
    assert_eq!((config.settings.node.smp, expect_initial(&config).group_count), (3, 3));
    assert_eq!(config.settings.node.cpuset, [0, 1, 4]);
    assert_eq!(config.settings.node.memory_bytes, 4 << 30);
    assert_eq!(expect_initial(&config).nodes[0].client_address, "127.0.0.1:7400");
    assert_eq!(config.settings.node.idle_poll_time_us, 200);
    assert_eq!(config.settings.node.segment_bytes, 64 << 20);
}

#[test]
fn a_restart_keeps_automatic_placement() {
    let is_automatic = |flags| {
        let mut layers = layers_from_flags(flags);
        layers.add_stored_group_count(Path::new("data"), 3);
        Config::from_layers(&layers, &test_machine()).expect("valid").settings.node.auto_placement
    };
    assert!(is_automatic(&[]) && !is_automatic(&[("cluster.groups", "3")]));
}

#[test]
fn cpu_quota_limits_cores_and_implies_overprovisioned() {
    let machine = MachineResources { cpu_quota: Some(2), ..test_machine() };
    let read = |flags: &[(&str, &str)]| {
        Config::from_layers(&layers_from_flags(flags), &machine).expect("valid").settings.node
    };
    let node = read(&[]);
    assert_eq!((node.smp, node.overprovisioned, node.idle_poll_time_us), (2, true, 0));
    let node = read(&[("reactor.cpuset", "1,4")]);
    assert_eq!((node.smp, node.overprovisioned), (2, false));
    let node = read(&[("reactor.smp", "3"), ("reactor.overprovisioned", "false")]);
    assert_eq!((node.smp, node.overprovisioned), (3, false));
}

#[test]
fn cluster_id_is_shared_and_ignores_a_single_nodes_ports() {
    let here = parse_flags(&[]).expect("valid");
    let there = parse_flags(&[("network.peer_addr", "127.0.0.1:9")]).expect("valid");
    assert_eq!(expect_initial(&here).identity_hash, expect_initial(&there).identity_hash);

    let one = parse_flags(&[THREE_NODES]).expect("valid");
    let two = parse_flags(&[THREE_NODES, ("node.id", "n2")]).expect("valid");
    assert_eq!(expect_initial(&one).identity_hash, expect_initial(&two).identity_hash);
    assert_eq!(expect_initial(&one).shard_map, expect_initial(&two).shard_map);
    assert_eq!(expect_initial(&one).group_count, 9);
    assert_ne!(expect_initial(&one).identity_hash, expect_initial(&here).identity_hash);
}

#[test]
fn only_multiple_lanes_change_the_cluster_id_and_shard_map() {
    let parse_with = |flags: &[(&str, &str)]| parse_flags(&[&[THREE_NODES], flags].concat());
    let [unset, one, three] =
        ["", "1", "3"].map(|lanes| parse_with(&[("cluster.lanes", lanes)]).expect("valid"));
    let [unset, one, three] = [&unset, &one, &three].map(expect_initial);
    assert_eq!(unset.shard_map, ShardMap::initial(unset.nodes.clone(), 9).expect("valid"));
    assert_eq!((one.identity_hash, &one.shard_map), (unset.identity_hash, &unset.shard_map));
    assert!(three.identity_hash != unset.identity_hash && three.shard_map.lanes.len() == 2 * 9);
    for (other, cause) in [
        (("cluster.replicas", "1"), "raise --replicas"),
        (("cluster.groups", "1366"), "lower --groups to 1365"),
    ] {
        let error = parse_with(&[("cluster.lanes", "3"), other]).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn every_address_may_be_a_port_alone() {
    let config = parse_flags(&[
        ("cluster.initial_nodes", "n1=7401/7400,n2=7404/7403"),
        ("resp.addr", "6379"),
        ("resp.advertised_addr", "16379"),
    ]);
    let config = config.expect("valid");
    assert_eq!(expect_initial(&config).nodes[1].peer_address, "127.0.0.1:7404");
    assert_eq!(config.settings.resp_advertised, ["127.0.0.1:16379"]);
}

#[test]
fn invalid_settings_are_rejected_with_a_remedy() {
    for (flags, cause) in [
        (&[("reactor.smp", "0")][..], "a whole number from 1 to 256"),
        (&[("reactor.smp", "4")], "--overprovisioned"),
        (&[("reactor.cpuset", "0-1,3")], "CPU 3 is not allowed to this process: it may use 0-1,4"),
        (&[("reactor.memory", "lots")], "such as 512MiB"),
        (&[("reactor.memory", "1MiB")], "at least 32MiB"),
        (&[("node.id", "x")], "not a node id"),
        (&[("network.client_addr", "here")], "0.0.0.0:7400"),
        (&[("network.client_addr", "0.0.0.0:7400")], "--join-as"),
        (&[THREE_NODES, ("node.id", "n4")], "this node, n4, is not among them"),
        (&[("cluster.initial_nodes", "n1=a:1")], "no client address"),
        (&[("cluster.join", "n1")], "has no port"),
        (&[THREE_NODES, ("cluster.join", "a:7402")], "drop --join"),
        (&[("cluster.groups", "4"), ("cluster.join", "a:7402")], "ctl join"),
        (&[("network.peer_addr", "0.0.0.0:1"), ("cluster.join", "a:7402")], "--join-as"),
        (&[("cluster.join_as", "a:1"), ("cluster.join", "a:7402")], "no client address"),
        (&[("cluster.lanes", "2")], "the cluster begins with 1"),
        (&[("cluster.lanes", "2"), ("cluster.join", "a:7402")], "ctl join --lanes"),
        (&[("raft.lease_ms", "1001")], "at most the election timeout (1000 ms)"),
        (&[("raft.heartbeat_interval_ms", "400")], "a third of the election timeout (1000 ms)"),
        (&[("reactor.overprovisioned", "perhaps")], "true or false"),
        (&[("reactor.idle_poll_time_us", "5"), ("reactor.overprovisioned", "true")], "drop one"),
        (&[("storage.log_segment_bytes", "67108865")], "a multiple of 4KiB"),
        (&[("logging.format", "xml")], "text or json"),
        (&[("logging.level", "verbose")], "`verbose` is no level"),
        (&[("reactor.memory", "9GiB")], "this process may have 8GiB in all"),
        (
            &[("network.peer_addr", "127.0.0.1:7400")],
            "127.0.0.1:7400 already (network.client_addr)",
        ),
        (&[("resp.plain_addr", "6379"), ("resp.addr", "6379")], "6379 already (resp.addr)"),
        (&[("resp.plain_addr", "127.0.0.1:0")], "a port other than 0"),
        (&[("resp.addr", "0.0.0.0:7402")], "127.0.0.1:7402 already (network.admin_addr)"),
        (
            &[("cluster.initial_nodes", "n1=a:7400/a:7401,n2=b:7400/b:7401")],
            "the addresses of n1 are exchanged",
        ),
        (&[("cluster.initial_nodes", "n1=a:7401/a:7400,n2=b:7400/b:7401")], "n2=b:7401/b:7400"),
    ] {
        let error = parse_flags(flags).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
        assert!(error.contains(flags[0].0) && error.contains("flag --"), "{error}");
    }
}

#[test]
fn joining_node_advertises_its_addresses() {
    let joins = |flags: &[_]| {
        let flags = [&[("cluster.join", "a:7402"), ("node.id", "n4")], flags].concat();
        match parse_flags(&flags).expect("valid").membership {
            Membership::Joining(joining) => joining,
            Membership::Initial(first) => panic!("{first:?}"),
        }
    };
    let here = joins(&[]);
    assert_eq!((here.seed_address.as_str(), here.node.id), ("a:7402", NodeId(4)));
    assert_eq!(here.node.client_address, "127.0.0.1:7400");
    let flags = [("network.client_addr", "0.0.0.0:7400"), ("cluster.join_as", "d:1/d:2")];
    let there = joins(&flags).node;
    assert_eq!((there.peer_address.as_str(), there.client_address.as_str()), ("d:1", "d:2"));
}

#[test]
fn an_initial_node_advertises_new_addresses_and_keeps_its_cluster() {
    let advertised = |first: &[_], more: &[_]| {
        let [before, after] =
            [first, &[first, more].concat()].map(|it| parse_flags(it).expect("valid"));
        assert_eq!(expect_initial(&before).identity_hash, expect_initial(&after).identity_hash);
        let own = after.settings.node.advertised;
        own.map_or_default(|it| format!("{}/{}", it.peer_address, it.client_address))
    };
    let opened = [("network.client_addr", "10.0.0.1:2"), ("network.peer_addr", "0.0.0.0:1")];
    let named = [("network.client_addr", "0.0.0.0:2"), ("cluster.join_as", "d:1/d:2")];
    assert_eq!(advertised(&[], &opened), "10.0.0.1:1/10.0.0.1:2");
    assert_eq!(advertised(&[], &named), "d:1/d:2");
    assert_eq!(advertised(&[THREE_NODES], &named), "d:1/d:2");
    assert_eq!(advertised(&[THREE_NODES], &opened), "");
}

#[test]
fn more_cores_than_cpus_need_overprovisioning() {
    let config =
        parse_flags(&[("reactor.smp", "8"), ("reactor.overprovisioned", "true")]).expect("valid");
    assert_eq!((config.settings.node.smp, config.settings.node.idle_poll_time_us), (8, 0));
}

#[test]
fn printed_config_round_trips() {
    for flags in [&[][..], &[THREE_NODES, ("reactor.memory", "1GiB")]] {
        let layers = layers_from_flags(flags);
        let config = Config::from_layers(&layers, &test_machine()).expect("valid");
        let printed = config.to_toml(&layers);
        let mut reparsed = Layers::new();
        reparsed.add_file(Path::new("printed"), &printed).expect("reads back");
        let reread = Config::from_layers(&reparsed, &test_machine()).expect("valid again");
        let strip = |text: String| text.replace(" # file printed", "");
        assert_eq!(expect_initial(&reread).identity_hash, expect_initial(&config).identity_hash);
        assert_eq!(reread.settings.node.memory_bytes, config.settings.node.memory_bytes);
        for line in strip(reread.to_toml(&reparsed)).lines() {
            let value = line.split("  #").next().expect("one part");
            assert!(printed.contains(value.trim_end()), "{value}\n{printed}");
        }
    }
}

/// Any file content is either parsed or rejected with an error message.
#[test]
fn mutated_config_does_not_panic() {
    let given = layers_from_flags(&[THREE_NODES, ("reactor.memory", "1GiB")]);
    let valid = Config::from_layers(&given, &test_machine()).expect("valid").to_toml(&given);
    let mut random = fastrand::Rng::with_seed(9);
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..10_000 {
        let mut bytes = valid.clone().into_bytes();
        for _ in 0..random.usize(1..6) {
            mutate_randomly(&mut bytes, &mut random);
        }
        let Ok(text) = String::from_utf8(bytes) else { continue };
        let mut layers = Layers::new();
        let read = layers.add_file(Path::new("sunstar.toml"), &text);
        match read.and_then(|()| Config::from_layers(&layers, &test_machine())) {
            Ok(config) => {
                assert!(config.settings.node.smp >= 1, "{text}");
                assert!(expect_initial(&config).group_count >= 1, "{text}");
                accepted += 1;
            }
            Err(error) => {
                assert!(!error.to_string().is_empty(), "{text}");
                refused += 1;
            }
        }
    }
    assert!(accepted > 100 && refused > 100, "{accepted} accepted, {refused} refused");
}

fn mutate_randomly(bytes: &mut Vec<u8>, random: &mut fastrand::Rng) {
    let at = random.usize(..bytes.len());
    let end = (at + random.usize(1..20)).min(bytes.len());
    let piece = match random.u8(0..5) {
        0 => return bytes[at] = random.u8(..),
        1 => return drop(bytes.drain(at..end)),
        2 => b"99999999999999999999".to_vec(),
        3 => "\u{2028}-\"]\n".as_bytes().to_vec(),
        _ => bytes[at..end].to_vec(),
    };
    let to = random.usize(..bytes.len());
    bytes.splice(to..to, piece);
}

#[test]
fn several_redis_listeners_are_accepted() {
    let two = ("resp.addr", "localhost:6379, 0.0.0.0:6380");
    let config =
        parse_flags(&[two, ("resp.advertised_addr", "in:6379,out:6380")]).expect("one each");
    assert_eq!(config.settings.resp_addr.len(), 2);
    assert_eq!(config.settings.resp_advertised, ["in:6379", "out:6380"]);
    assert_eq!(parse_flags(&[]).expect("valid").settings.resp_addr, [] as [SocketAddr; 0]);
    parse_flags(&[two, ("resp.advertised_addr", "in:6379")]).expect_err("one address for two");
}

#[test]
fn bare_port_defaults_to_loopback() {
    for name in [
        "resp.addr",
        "resp.plain_addr",
        "network.client_addr",
        "network.peer_addr",
        "network.admin_addr",
        "cluster.join",
    ] {
        let printed =
            |text| parse_flags(&[(name, text)]).map(|config| config.to_toml(&Layers::new()));
        assert_eq!(printed("6379").expect(name), printed("127.0.0.1:6379").expect(name));
        assert!(printed("0").is_err() && printed("65536").is_err(), "{name}");
    }
}

#[test]
fn an_empty_value_is_printed_where_it_overrides_a_default() {
    for setting in SETTINGS {
        let given = layers_from_flags(&[(setting.name, "")]);
        let Ok(config) = Config::from_layers(&given, &test_machine()) else { continue };
        let (printed, mut reparsed) = (config.to_toml(&given), Layers::new());
        reparsed.add_file(Path::new("printed"), &printed).expect("reads back");
        let reread = Config::from_layers(&reparsed, &test_machine()).expect("valid again");
        assert_eq!(reread.to_toml(&given), printed, "{}", setting.name);
    }
    let unnamed = parse_flags(&[("cluster.name", "")]).expect("valid");
    let named = parse_flags(&[]).expect("valid");
    assert_ne!(expect_initial(&unnamed).identity_hash, expect_initial(&named).identity_hash);
}

/// Catches a copy-pasted `SETTINGS` row that still points at another setting's field.
#[test]
fn each_setting_is_stored_in_its_own_field() {
    let scalars = ["n7", "1", "9", "77", "true", "false"];
    let addresses = ["a:1", "a:1/a:2", THREE_NODES.1, "127.0.0.1:1"];
    let choices = ["refuse", "existing", "epoll", "io_uring-basic", "allow", "admin", "json"];
    let texts = [&scalars[..], &addresses, &["48MiB"], &choices, &["g1-2-3-4-f2ea9ee8"]].concat();
    let print = |settings: &mut Settings| -> Vec<String> {
        SETTINGS.iter().map(|setting| setting.field.print(settings)).collect()
    };
    let mut defaults = parse_flags(&[]).expect("valid").settings;
    let before = print(&mut defaults);
    for setting in SETTINGS {
        let changed = texts.iter().find_map(|text| {
            let mut settings = defaults.clone();
            setting.field.set(&mut settings, text).ok()?;
            Some(print(&mut settings)).filter(|after| *after != before)
        });
        let after = changed.unwrap_or_else(|| panic!("add a text that changes {}", setting.name));
        let differing = before.iter().zip(&after).filter(|(before, after)| before != after);
        assert_eq!(differing.count(), 1, "{}", setting.name);
    }
}
