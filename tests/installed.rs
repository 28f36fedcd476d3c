//! The program as somebody uses it who installed nothing else: no checkout, no cargo.
//!
//! A test target of its own, because `dev` picks free ports that the cluster tests count on keeping.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use sunstar_testbed::http;
use sunstar_testbed::resp::Connection;

/// A running `sunstar dev`; dropping it stops the nodes.
struct Dev(Child);

impl Drop for Dev {
    fn drop(&mut self) {
        _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        _ = self.0.wait();
    }
}

/// A directory that holds only the program.
fn install() -> tempfile::TempDir {
    sunstar_testbed::admit(3);
    let home = sunstar_testbed::machine::directory_on_disk();
    symlink(env!("CARGO_BIN_EXE_sunstar"), home.path().join("sunstar")).expect("a link");
    home
}

/// `line` as typed in `home`, which is the whole `PATH`.
fn typed(home: &Path, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().expect("a program"));
    command.args(words).current_dir(home).env_clear().env("PATH", home);
    command
}

#[test]
fn the_commands_that_dev_suggests_work() {
    let home = install();
    let mut command = typed(home.path(), "sunstar dev --dir data --duration 0 --resp-port 0");
    let mut dev = Dev(command.stderr(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(dev.0.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let printed: Vec<_> = lines.take_while(|line| !line.contains("kill -9")).collect();
    let suggested = |start: &str| {
        let line = printed.iter().find(|line| line.trim().starts_with(start));
        line.unwrap_or_else(|| panic!("no `{start}` in {printed:#?}"))
    };

    assert!(typed(home.path(), suggested("sunstar put")).output().unwrap().status.success());
    assert_eq!(typed(home.path(), suggested("sunstar get")).output().unwrap().stdout, b"hello");

    let status = typed(home.path(), suggested("sunstar ctl status")).output().unwrap();
    assert!(status.status.success(), "{status:?}");

    let line = suggested("sunstar bench").replace("--duration 30s", "--duration 300ms");
    let more = ["--output", "json", "--hgrm", "latency.hgrm"];
    let bench = typed(home.path(), &line).args(more).output().unwrap();
    assert!(bench.status.success(), "{bench:?}");
    let report: serde_json::Value = serde_json::from_slice(&bench.stdout).unwrap();
    assert_eq!(report["nodes"], 3, "{report}");
    assert!(report["writes"].as_u64() > Some(0), "{report}");
    assert!(home.path().join("latency.hgrm").exists());
}

#[test]
fn dev_names_the_page_and_deletes_only_the_keys_of_its_load() {
    let home = install();
    let line = "sunstar dev --dir data --duration 1 --workload put --resp-port 0 --resp-forward";
    let mut command = typed(home.path(), line);
    let mut dev = Dev(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(dev.0.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let node = lines.find(|line| line.starts_with("  n1 ")).unwrap();
    let after = |label| node.split_once(label).unwrap().1.split(' ').next().unwrap();

    let url = after("http://");
    let (admin, path) = url.split_at(url.find('/').unwrap());
    assert!(http::get(admin.parse().unwrap(), path).unwrap().1.starts_with("<!doctype html>"));

    let mut redis = Connection::connect(after("plain redis ").parse().unwrap());
    assert_eq!(redis.ask("SET load-mine 1"), "+OK");
    assert!(lines.any(|line| line.contains("until Ctrl-C")));
    assert_eq!(redis.ask_all(&["DBSIZE", "GET load-mine"]).unwrap(), [":1", "1"]);
    let mut redis = Connection::connect(after("redis cluster ").parse().unwrap());
    assert!(redis.ask("CLUSTER INFO").contains("cluster_known_nodes:3"));
}

#[test]
fn bench_exits_with_2_if_no_node_answers() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!("sunstar bench --target {} --timeout 50ms", silent.local_addr().unwrap());
    let bench = typed(install().path(), &line).output().unwrap();
    assert_eq!(bench.status.code(), Some(2), "{bench:?}");
    assert!(bench.stderr.starts_with(b"sunstar: none of"), "{bench:?}");
}
