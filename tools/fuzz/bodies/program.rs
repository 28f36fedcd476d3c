//! Fuzzes the parsers of the `sunstar` program: settings, cgroup files, HTTP, and replies from Redis.

use sunstar::base::{SLOT_COUNT, SlotSet};
use sunstar::io::parsers::parse_auth_and_origin;
use sunstar::load::parsers::{parse_duration, parse_moved, parse_slot_ranges};
use sunstar::server::parsers;

use super::texts;

/// Checks that `config print` produces an equivalent configuration file.
pub(super) fn configuration(input: &[u8]) {
    let Some(printed) = parsers::reprint_config(&String::from_utf8_lossy(input)) else {
        return;
    };
    let again = parsers::reprint_config(&printed).unwrap_or_else(|| panic!("refused:\n{printed}"));
    // The origin comments are ignored, because every default now comes from the file.
    let values = |file: &str| {
        let value = |line: &str| line.rsplit_once("  # ").map_or(line, |it| it.0).to_owned();
        file.lines().map(value).collect::<Vec<_>>()
    };
    assert_eq!(values(&again), values(&printed));
}

pub(super) fn configuration_seeds() -> Vec<Vec<u8>> {
    let seeds = texts(&[
        "[node]\nid = 'n2'\n[cluster]\ninitial_nodes = ['n1=a:7401/a:7400', 'n2=[::1]:7401/b:7400']\ngroups = 4\nname = 'x'",
        "[reactor]\nsmp = 2\ncpuset = '0-1,3'\nmemory = '2GiB'\noverprovisioned = true\nidle_poll_time_us = 0",
        "[network]\nclient_addr = '127.0.0.1:1'\n[resp]\naddr = ['[::1]:2']\nadvertised_addr = 'a:2'\nforward = true",
        "[raft]\nelection_timeout_ms = 900\nheartbeat_interval_ms = 50\n[storage]\nlog_segment_bytes = '64M'",
        "[logging]\nlevel = 'info,sunstar::io=debug'\nformat = 'json'\n[security]\nhandshakes_max = 9",
    ]);
    for seed in &seeds {
        let text = String::from_utf8_lossy(seed);
        assert!(parsers::reprint_config(&text).is_some(), "{text}");
    }
    seeds
}

/// Checks that a flag's value round-trips through printing and parsing.
pub(super) fn flag(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    for parse in [parsers::reprint_size, parsers::reprint_cpu_list, parsers::reprint_initial_nodes]
    {
        if let Some(printed) = parse(&text) {
            assert_eq!(parse(&printed).as_ref(), Some(&printed));
        }
    }
    let _ = parse_duration(&text);
    // A complaint goes to logs, so it must not repeat a password.
    if let Err(complaint) = parsers::parse_redis_url(&text) {
        assert!(!complaint.contains("secret"), "{complaint}");
    }
}

pub(super) fn flag_seeds() -> Vec<Vec<u8>> {
    texts(&[
        "512 MiB",
        "0-3,8",
        "n1=a:7401/a:7400, n2=[::1]:1/b:2",
        "1.5ms",
        "redis://user:secret%40@[::1]:6380/3",
    ])
}

/// The headers of a request to a node.
pub(super) fn http(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (credentials, is_foreign) = parse_auth_and_origin(&text);
    assert!(credentials.is_none_or(|it| !it.parts().0.is_empty()));
    let lower = text.to_lowercase();
    assert!(!is_foreign || lower.contains("origin: ") || lower.contains("sec-fetch-site: "));
}

pub(super) fn http_seeds() -> Vec<Vec<u8>> {
    texts(&[
        "Authorization: Basic dXNlcjpzZWNyZXQ=\nHost: [::1]:7402\nOrigin: http://[::1]:7402\nSec-Fetch-Site: none",
    ])
}

/// Parses cgroup limits. The input holds the cgroups, the mounts and any other file, separated by `|`.
pub(super) fn control_groups(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let file = |path: &str| {
        let position =
            ["/proc/self/cgroup", "/proc/self/mountinfo"].iter().position(|&it| it == path);
        text.split('|').nth(position.unwrap_or(2)).map(str::to_owned)
    };
    let (memory, millicpus) = parsers::cgroup_limits(&file);
    assert!(memory.or(millicpus).is_none() || text.contains(" - cgroup"));
}

pub(super) fn control_group_seeds() -> Vec<Vec<u8>> {
    texts(&[
        "0::/a/b\n|30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n|150000 100000\n",
        "4:cpu,memory:/docker/c\n|40 30 0:34 /docker /m ro - cgroup cgroup rw,cpu,memory\n|268435456\n",
    ])
}

/// Parses the input as Redis replies and as an append-only log.
pub(super) fn redis(input: &[u8]) {
    const ARGUMENTS: usize = 5;
    for (_, offset, keys) in parsers::parse_redis_replies(input, ARGUMENTS) {
        assert!(offset <= input.len() as u64);
        assert!(keys.iter().all(|key| (1..ARGUMENTS).contains(key)), "{keys:?}");
    }
    let text = String::from_utf8_lossy(input);
    if let Some(shards) = parsers::parse_cluster_nodes(&text) {
        let mut all = SlotSet::new();
        for slot in shards.iter().flat_map(SlotSet::iter) {
            all.insert(slot);
        }
        assert_eq!(all.len(), u32::from(SLOT_COUNT), "an import would leave slots out");
    }
    if let Some((commands, whole)) = parsers::parse_aof_commands(input) {
        let kept = &input[..usize::try_from(whole).expect("within the input")];
        let (again, end) = parsers::parse_aof_commands(kept).expect("it was read before");
        assert!(end == whole && commands.starts_with(&again));
    }
    assert!(parsers::parse_manifest_entries(&text).len() <= text.lines().count());
    assert!(parse_slot_ranges(input).iter().flatten().all(|run| run.0.max(run.1) < SLOT_COUNT));
    assert!(parse_moved(input).is_none_or(|(_, address)| address.contains(':')));
}

pub(super) fn redis_seeds() -> Vec<Vec<u8>> {
    texts(&[
        "\n+FULLRESYNC id 7\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$-1\r\n-ERR no\r\n:-5\r\n",
        "*1\r\n*6\r\n$4\r\nmset\r\n:-3\r\n*1\r\n+write\r\n:1\r\n:-1\r\n:2\r\n",
        "*1\r\n*4\r\n:0\r\n:16383\r\n*3\r\n$3\r\n::1\r\n:7000\r\n$2\r\nid\r\n*2\r\n$0\r\n\r\n:7001\r\n",
        "a :1@11 myself,master - 0 0 1 connected 0-4 6-16382\nb ::1:2@12,b master - 0 0 2 connected 5 16383\n",
        "# log\nfile a.1.base.rdb seq 1 type b\nfile a.1.incr.aof seq 1 type i\n",
        "#TS:1\r\n*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\ndel\r\n$1\r\nk\r\n*1\r\n$4\r\nEXEC\r\n*1\r\n$4",
        "MOVED 3999 ::1:6381",
    ])
}
