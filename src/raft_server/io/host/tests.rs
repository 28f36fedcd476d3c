//! Whole hosts in one process, on real sockets and files.

use std::fs;
use std::net::TcpListener;

use rustix::thread::sched_getaffinity;
use sunstar_wal::{BLOCK, SegmentId, SegmentView};
use tempfile::TempDir;

use super::*;
use crate::io::runtime::is_on_epoll;
use crate::io::tests::{ReservedPort, TEST_TIMEOUT, run_test, wait_until};
use crate::{
    BoxError, GroupConfig, GroupId, Handle, Members, NodeId, Position, Reason, StateMachine,
};

/// A state machine that appends each command's bytes, and returns their total length.
#[derive(Default)]
struct AppendMachine(Vec<u8>);

impl StateMachine for AppendMachine {
    type Output = usize;

    fn apply(&mut self, command: &[u8], _: Position) -> usize {
        assert_ne!(command, b"panic");
        self.0.extend(command);
        self.0.len()
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::once(self.0.clone())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.0.extend(record);
        Ok(())
    }
}

/// A test host's ID, port and directory, which persist across restarts.
struct TestNode {
    node: NodeId,
    port: ReservedPort,
    temp_dir: TempDir,
}

impl TestNode {
    fn new(node: u64) -> Self {
        Self { node: NodeId(node), port: ReservedPort::new(), temp_dir: TempDir::new().unwrap() }
    }

    fn config(&self) -> HostConfig {
        let defaults = HostConfig::new(self.node, self.port.address);
        HostConfig { request_timeout: TEST_TIMEOUT, ..defaults }
    }

    fn io_config(&self) -> IoConfig {
        self.temp_dir.path().join("data").into()
    }

    fn spawn(&self, group: &GroupConfig) -> Handle<AppendMachine> {
        self.spawn_with(IoConfig { backend: IoBackend::Auto, ..self.io_config() }, group)
    }

    fn spawn_with(&self, io: IoConfig, group: &GroupConfig) -> Handle<AppendMachine> {
        let host = HostHandle::spawn(self.config(), io).unwrap();
        host.start(group.clone(), AppendMachine::default).wait().unwrap()
    }
}

fn group_config<'a>(nodes: impl IntoIterator<Item = &'a TestNode>) -> GroupConfig {
    let members = nodes.into_iter().map(|node| (node.node, node.port.address));
    GroupConfig::new(GroupId(1), Members::new(members))
}

fn stop_host(server: &Handle<AppendMachine>) {
    server.host().stop().wait().unwrap();
}

fn read_machine_state(server: &Handle<AppendMachine>) -> Vec<u8> {
    server.read(|journal| journal.0.clone()).wait().unwrap()
}

#[test]
fn three_hosts_take_commands_from_threads_and_tokio_and_keep_them_over_a_restart() {
    let nodes = [1, 2, 3].map(TestNode::new);
    let group = group_config(&nodes);
    let servers = nodes.each_ref().map(|node| node.spawn(&group));
    for server in &servers {
        server.ready().wait().unwrap();
    }
    let mut answers: Vec<(usize, u8)> = thread::scope(|scope| {
        let threads = [0, 1, 2].map(|index: u8| {
            let (server, bytes) = (&servers[usize::from(index)], 20 * index..20 * index + 20);
            scope.spawn(move || -> Vec<_> {
                bytes.map(|byte| (server.submit([byte]).wait().unwrap(), byte)).collect()
            })
        });
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let tasks = (60..120).zip(servers.iter().cloned().cycle()).map(|(byte, server)| {
            tokio::spawn(async move { (server.submit([byte]).await.unwrap(), byte) })
        });
        for task in tasks.collect::<Vec<_>>() {
            answers.push(task.await.unwrap());
        }
    });
    answers.sort_unstable();
    let (lengths, mut expected): (Vec<usize>, Vec<u8>) = answers.into_iter().unzip();
    assert!(lengths.into_iter().eq(1..=120));
    for server in &servers {
        assert_eq!(read_machine_state(server), expected);
    }

    stop_host(&servers[0]);
    assert_eq!(servers[1].submit([120]).wait().unwrap(), 121);
    expected.push(120);
    servers[1..].iter().for_each(stop_host);
    assert!(matches!(servers[1].submit([0]).wait(), Err(Error::Rejected(Reason::Stopped))));

    let servers = nodes.each_ref().map(|node| node.spawn(&group));
    for server in &servers {
        assert_eq!(read_machine_state(server), expected);
    }
    servers.iter().for_each(stop_host);
}

#[test]
fn hosts_on_both_backends_form_a_group_and_swap_backends() {
    use IoBackend::{Auto, Epoll};
    let nodes = [1, 2].map(TestNode::new);
    let (group, mut expected) = (group_config(&nodes), Vec::<u8>::new());
    for backends in [[Epoll, Auto], [Auto, Epoll]] {
        let io = |at: usize| IoConfig { backend: backends[at], ..nodes[at].io_config() };
        let servers = [0, 1].map(|at| nodes[at].spawn_with(io(at), &group));
        for (byte, server) in (1..).zip(&servers) {
            server.ready().wait().unwrap();
            assert!(read_machine_state(server) == expected);
            // The command is larger than a socket accepts in one write.
            let command = vec![byte; 1 << 20];
            expected.extend(&command);
            assert_eq!(server.submit(command).wait().unwrap(), expected.len());
        }
        for (server, backend) in servers.iter().zip(backends) {
            assert!(backend == Auto || server.read(|_| is_on_epoll()).wait().unwrap());
        }
        servers.iter().for_each(stop_host);
    }
}

#[test]
fn hosts_with_tls_form_a_group_and_answer_a_plain_greeting_with_an_alert() {
    use std::io::{Read, Write};
    let nodes = [1, 2].map(TestNode::new);
    let authority = sunstar_test_authority::Authority::new(nodes[0].temp_dir.path(), "ca");
    let own = authority.issue("own", &["127.0.0.1"]);
    let tls = TlsConfig::from_pem_files(&own, &own, &authority.file).unwrap();
    let servers =
        [(&nodes[0], IoBackend::Auto), (&nodes[1], IoBackend::Epoll)].map(|(node, backend)| {
            let io = IoConfig { backend, tls: Some(tls.clone()), ..node.io_config() };
            node.spawn_with(io, &group_config(&nodes))
        });
    servers[0].submit("secret").wait().unwrap();
    assert_eq!(read_machine_state(&servers[1]), b"secret");
    let (mut plain, mut answer) =
        (std::net::TcpStream::connect(nodes[0].port.address).unwrap(), [0]);
    plain.write_all(b"SUNSRAFT").unwrap();
    plain.read_exact(&mut answer).unwrap();
    assert_eq!(answer, [21]);
    servers.iter().for_each(stop_host);
}

/// Simulates losing the log's tail: waits until the `log-end` file records `command` as durable, stops the host, leaves
/// its files as a kill would have, and zeroes the log from that command on.
fn kill_and_zero_log_tail(node: &TestNode, server: &Handle<AppendMachine>, command: &[u8]) {
    let files = ["segment-0.log", "log-end", "raft-host"];
    let [segment, mark, marker] = files.map(|name| node.io_config().directory.join(name));
    let mut log = fs::read(&segment).unwrap();
    let at = log.windows(command.len()).position(|it| it == command).unwrap() / BLOCK * BLOCK;
    let kept = SegmentView::parse(SegmentId(0), &log[..at]).batches.len() as u64;
    let covers = |slot: &[u8]| u64::from_le_bytes(slot[32..40].try_into().unwrap()) > kept;
    run_test(wait_until(|| fs::read(&mark).unwrap().chunks(BLOCK).any(covers)));
    let killed = [mark, marker].map(|path| (fs::read(&path).unwrap(), path));
    stop_host(server);
    log[at..].fill(0);
    for (bytes, path) in killed.into_iter().chain([(log, segment)]) {
        fs::write(path, bytes).unwrap();
    }
}

#[test]
fn a_host_whose_log_has_lost_its_end_refuses_to_start_and_is_restored_empty() {
    let nodes = [1, 2, 3].map(TestNode::new);
    let group = group_config(&nodes);
    let servers = nodes.each_ref().map(|node| node.spawn(&group));
    for server in &servers {
        server.submit("all").wait().unwrap();
        server.ready().wait().unwrap();
    }
    stop_host(&servers[1]);
    for number in 0..30 {
        servers[0].submit(format!("command-{number}")).wait().unwrap();
    }
    let expected = read_machine_state(&servers[0]);
    kill_and_zero_log_tail(&nodes[2], &servers[2], b"command-20");
    stop_host(&servers[0]);

    let error = HostHandle::spawn(nodes[2].config(), nodes[2].io_config()).unwrap_err().to_string();
    assert!(error.contains("`log-end` says") && error.contains("start it empty"), "{error}");
    fs::remove_dir_all(nodes[2].io_config().directory).unwrap();
    let servers = [2, 1, 0].map(|at| nodes[at].spawn(&group));
    for server in &servers {
        assert_eq!(read_machine_state(server), expected);
    }
    servers.iter().for_each(stop_host);
}

#[test]
fn a_sole_host_starts_after_tail_loss_if_its_mark_is_deleted() {
    let node = TestNode::new(1);
    let server = node.spawn(&group_config([&node]));
    for command in ["kept", "lost command"] {
        server.submit(command).wait().unwrap();
    }
    kill_and_zero_log_tail(&node, &server, b"lost command");
    HostHandle::spawn(node.config(), node.io_config()).unwrap_err();
    fs::remove_file(node.io_config().directory.join("log-end")).unwrap();
    let server = node.spawn(&group_config([&node]));
    assert_eq!(read_machine_state(&server), b"kept");
    stop_host(&server);
}

#[test]
fn a_host_in_the_callers_executor_frees_its_port_and_directory_when_it_stops() {
    let node = TestNode::new(1);
    run_test(async {
        for round in 1..=3 {
            let host = Host::open(node.config(), node.io_config()).await.unwrap();
            let server = host.start(group_config([&node]), AppendMachine::default).await.unwrap();
            assert_eq!(server.submit([0]).await.unwrap(), round);
            host.stop().await.unwrap();
            TcpListener::bind(node.port.address).unwrap();
        }
    });
}

#[test]
fn a_wrong_setting_creates_nothing() {
    let node = TestNode::new(1);
    let refused = |change: fn(&mut HostConfig, &mut IoConfig), remedy: &str| {
        let (mut config, mut io) = (node.config(), node.io_config());
        change(&mut config, &mut io);
        let error = HostHandle::spawn(config, io).unwrap_err();
        assert!(error.to_string().contains(remedy), "{error}");
        assert!(!node.io_config().directory.exists());
    };
    refused(|config, _| config.node = NodeId(0), "count from 1");
    refused(|config, _| config.address = "127.0.0.1".into(), "must be a host and a port");
    refused(|_, io| io.listen = Some("7000".to_owned()), "IoConfig::listen");
    refused(|_, io| io.cpu = Some(usize::MAX), "set IoConfig::cpu");
    refused(|_, io| io.directory.clear(), "directory must be a path");
}

#[test]
fn a_directory_in_use_is_refused_and_leaves_the_port_free() {
    let (first, second) = (TestNode::new(1), TestNode::new(1));
    let host = HostHandle::spawn(first.config(), first.io_config()).unwrap();
    let error = HostHandle::spawn(second.config(), first.io_config()).unwrap_err();
    assert!(matches!(error, Error::Rejected(Reason::Storage(_))), "{error}");
    TcpListener::bind(second.port.address).unwrap();
    host.stop().wait().unwrap();
}

#[test]
fn a_spawned_host_honours_thread_name_cpu_and_listen_address() {
    let (node, elsewhere) = (TestNode::new(7), ReservedPort::new());
    let allowed = sched_getaffinity(None).unwrap();
    let cpu = (0..CpuSet::MAX_CPU).rfind(|&cpu| allowed.is_set(cpu)).unwrap();
    let listen = Some(elsewhere.address.to_string());
    let io = IoConfig { cpu: Some(cpu), listen, ..node.io_config() };
    let host = HostHandle::spawn(node.config(), io).unwrap();
    let server = host.start(group_config([&node]), AppendMachine::default).wait().unwrap();
    let seen = server.read_stale(|_| (thread::current(), sched_getaffinity(None).unwrap()));
    let (thread, cpus) = seen.wait().unwrap();
    assert_eq!((thread.name(), cpus.count(), cpus.is_set(cpu)), (Some("raft-host-7"), 1, true));
    TcpListener::bind(node.port.address).unwrap();
    TcpListener::bind(elsewhere.address).unwrap_err();
    host.stop().wait().unwrap();
}

#[test]
fn a_panic_of_the_state_machine_ends_the_host_and_answers_its_callers() {
    let node = TestNode::new(1);
    let server = node.spawn(&group_config([&node]));
    assert!(server.submit("panic").wait().unwrap_err().is_unknown());
    server.read_barrier().wait().unwrap_err();
}
