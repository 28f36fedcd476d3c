//! Tests the features that installations rely on: `check`, `generate`, `--version` and systemd notifications.

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use serde_json::{Value, json};
use sunstar_testbed::{Node, process, wait_for};

use crate::support::{ONE, THREE, sunstar, testbed};

#[test]
fn check_measures_the_disk_and_leaves_nothing_behind() {
    let mut cluster = testbed().prepare(ONE);
    let node = cluster.node(0);
    let (code, report) = check(node, &[]);
    assert_eq!(code, 0, "{report}");
    assert!(report["disk"]["durable_writes"][0]["p50_us"].as_u64() > Some(0), "{report}");
    assert!(!node.config().data_dir.exists());

    fs::create_dir(&node.config().data_dir).unwrap();
    assert_eq!(check(node, &[]).0, 0);
    assert_eq!(fs::read_dir(&node.config().data_dir).unwrap().count(), 0);
}

#[test]
fn check_reports_every_failure_with_its_remedy() {
    let directory = testbed().new_directory();
    fs::write(directory.path().join("file"), "").unwrap();
    let line = "ulimit -n 50; exec \"$0\" check --data-dir file/data --admin-addr none \
                --client-addr 127.0.0.1:0 --peer-addr 127.0.0.2:0";
    let mut shell = process::command("sh");
    let output =
        shell.args(["-c", line]).arg(testbed().program()).current_dir(&directory).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let failures: Vec<_> = text.lines().filter(|line| line.starts_with("FAIL")).collect();
    assert_eq!(failures.len(), 2, "{text}");
    assert!(failures[0].contains("LimitNOFILE") && failures[1].contains("--data-dir"), "{text}");
}

#[test]
fn check_refuses_a_password_file_that_the_node_could_not_read() {
    let mut cluster = testbed().prepare(ONE);
    let (status, text) = cluster.node(0).config().run("check", &["--password-file=no-such-file"]);
    assert!(status.code() == Some(2) && text.contains("no-such-file"), "{text}");
}

#[test]
fn check_leaves_the_disk_of_a_running_node_alone() {
    let mut cluster = testbed().start(ONE);
    let (code, report) = check(cluster.node(0), &[]);
    assert!(code == 0 && report["disk"].is_null(), "{report}");
    assert_eq!(check(cluster.node(0), &["--strict"]).0, 1);
    assert_eq!(check(cluster.node(0), &["--save"]).0, 1);
}

#[test]
fn a_node_uses_a_saved_profile_and_ignores_a_damaged_one() {
    let mut cluster = testbed().prepare(ONE);
    assert_eq!(check(cluster.node(0), &["--save"]).0, 0);
    let path = cluster.node(0).config().data_dir.join("disk.json");
    let mut profile: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    for sample in profile["durable_writes"].as_array_mut().unwrap() {
        sample["per_second"] = json!(100);
    }
    for (content, in_flight) in [(profile.to_string(), 1), ("{".to_owned(), 4)] {
        fs::write(&path, content).unwrap();
        cluster.start_all();
        cluster.node(0).await_log("writes_in_flight=");
        let log = cluster.node(0).log_since_start();
        let in_flight = if log.contains("has no direct I/O") { 1 } else { in_flight };
        assert!(log.contains(&format!("writes_in_flight={in_flight}")), "{log}");
        cluster.node(0).kill();
    }
}

#[test]
fn a_first_node_tells_systemd_that_it_started_while_it_awaits_its_peers() {
    let name = format!("sunstar-test-{}", std::process::id());
    let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let await_message = |wanted: &str| {
        wait_for(wanted, || {
            let mut bytes = [0; 512];
            let length = systemd.recv(&mut bytes).ok()?;
            String::from_utf8_lossy(&bytes[..length]).contains(wanted).then_some(())
        });
    };
    let mut cluster = testbed().prepare(THREE);
    let node = cluster.node(0);
    node.config_mut().environment.insert("NOTIFY_SOCKET".into(), format!("@{name}"));
    node.start();
    await_message("\nEXTEND_TIMEOUT_USEC=");
    await_message("READY=1\n");
    node.await_log("recovered");
    assert!(!node.is_ready());
    assert!(node.terminate().success());
    await_message("STOPPING=1\n");
}

#[test]
fn a_node_stops_although_systemd_reads_no_notification() {
    let name = format!("sunstar-test-full-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).unwrap();
    let (_systemd, other) =
        (UnixDatagram::bind_addr(&address).unwrap(), || UnixDatagram::unbound().unwrap());
    // One sender might fill its own buffer first.
    let senders = std::iter::repeat_with(other).inspect(|it| it.set_nonblocking(true).unwrap());
    assert!(senders.take_while(|it| it.send_to_addr(b"x", &address).is_ok()).count() > 0);
    let mut cluster = testbed().prepare(ONE);
    let node = cluster.node(0);
    node.config_mut().environment.insert("NOTIFY_SOCKET".into(), format!("@{name}"));
    node.start();
    node.await_log("recovered");
    assert!(node.terminate().success());
}

#[test]
fn completions_and_man_pages_cover_nested_commands() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(printed(&["generate", "completions", shell]).contains("decommission"), "{shell}");
    }
    let directory = testbed().new_directory();
    let pages = directory.path().join("man1");
    printed(&["generate", "man", pages.to_str().unwrap()]);
    let page = fs::read_to_string(pages.join("sunstar-ctl-health.1")).unwrap();
    assert!(page.contains(r"admin\-addr"), "{page}");
}

#[test]
fn the_long_version_adds_the_formats_to_the_short_one() {
    let (short, long) = (printed(&["version"]), printed(&["--version"]));
    assert_eq!(short.lines().count(), 1);
    assert!(long.starts_with(&short) && long.contains("\ncluster versions: 1 to "), "{long}");
}

/// The exit code and the report of `sunstar check` with the settings of `node`.
fn check(node: &Node, more: &[&str]) -> (i32, Value) {
    let arguments = [&["--measure-ms=30", "--output=json"], more].concat();
    let (status, text) = node.config().run("check", &arguments);
    let report = text.lines().next().unwrap_or_default();
    (status.code().expect("no signal"), serde_json::from_str(report).expect(&text))
}

#[test]
fn a_node_that_zeroes_no_segments_writes_little_at_its_first_start() {
    let mut cluster = testbed().start_with(ONE, &["--zero-log-segments=false"]);
    let node = cluster.node(0);
    let second = node.config().data_dir.join("core-0/segment-1.log");
    wait_for("a second segment is ready", || second.exists().then_some(()));
    let counts = fs::read_to_string(format!("/proc/{}/io", node.process().pid())).unwrap();
    let written = counts.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap();
    assert!(written.parse::<u64>().unwrap() < 16 << 20, "{written}");
}

fn printed(arguments: &[&str]) -> String {
    let output = sunstar(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}
