//! Processes of an example, with their directories, addresses and consoles. `tests/disk_map` uses this file too.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Instant;

use sunstar_testbed::process::log_tail;
use sunstar_testbed::wait::TIMEOUT;
use sunstar_testbed::{Process, Signal, Testbed, free_address, wait_until};
use tempfile::TempDir;

/// Runs the example of the package that is being tested.
pub(crate) fn testbed() -> Testbed {
    let example = option_env!("CARGO_BIN_EXE_counter").or(option_env!("CARGO_BIN_EXE_disk_map"));
    Testbed::new(example.expect("the package has one of the examples"))
}

/// The processes of up to six nodes. Dropping the cluster kills them.
pub(crate) struct Cluster {
    /// The variables that each node gets at its start.
    pub environment: BTreeMap<u64, Vec<(&'static str, OsString)>>,
    running: BTreeMap<u64, Running>,
    /// The arguments of each node's last start, after its ID and directory.
    arguments: BTreeMap<u64, Vec<String>>,
    addresses: BTreeMap<u64, SocketAddr>,
    /// A node's line of output, or `None` at its end.
    sender: Sender<(u64, Option<String>)>,
    receiver: Receiver<(u64, Option<String>)>,
    /// Lines that came while `kill` waited for the end of another node's output.
    postponed: VecDeque<(u64, Option<String>)>,
    /// The parent of the data directories. This field is last, so that it is dropped after the processes.
    directory: TempDir,
}

struct Running {
    process: Process,
    input: Option<ChildStdin>,
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel();
        Self {
            environment: BTreeMap::new(),
            running: BTreeMap::new(),
            arguments: BTreeMap::new(),
            addresses: (1..=6).map(|node| (node, free_address())).collect(),
            sender,
            receiver,
            postponed: VecDeque::new(),
            directory: testbed().new_directory(),
        }
    }

    pub(crate) fn address(&self, node: u64) -> String {
        self.addresses[&node].to_string()
    }

    /// Formats `nodes` as a member list.
    pub(crate) fn members(&self, nodes: &[u64]) -> String {
        let member = |&node| format!("{node}={}", self.address(node));
        nodes.iter().map(member).collect::<Vec<_>>().join(",")
    }

    /// Starts a node with these arguments after its ID and directory.
    pub(crate) fn start(&mut self, node: u64, arguments: &[&str]) {
        self.arguments.insert(node, arguments.iter().map(|&it| it.to_owned()).collect());
        self.restart(node);
    }

    /// Starts a node with the arguments that it had last.
    pub(crate) fn restart(&mut self, node: u64) {
        let log = File::options().create(true).append(true).open(self.log(node));
        let mut command = testbed().command();
        command.arg(node.to_string()).arg(self.data(node)).args(&self.arguments[&node]);
        command.envs(self.environment.get(&node).cloned().unwrap_or_default());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log.expect("a new file"));
        let mut process = Process::spawn(&mut command).expect("Cargo has built it");
        let (input, output) = (process.take_stdin(), process.take_stdout().expect("piped"));
        let sender = self.sender.clone();
        std::thread::spawn(move || {
            let lines = BufReader::new(output).lines().map_while(Result::ok);
            // The cluster may be gone.
            lines.map(Some).chain([None]).for_each(|line| _ = sender.send((node, line)));
        });
        assert!(self.running.insert(node, Running { process, input }).is_none(), "{node} runs");
    }

    /// Sends SIGKILL to these nodes at once. Returns the lines that they had printed and nobody has taken.
    pub(crate) fn kill(&mut self, nodes: &[u64]) -> Vec<(u64, String)> {
        for node in nodes {
            self.process(*node).signal(Signal::KILL);
        }
        for node in nodes {
            let status = self.running.remove(node).expect("it runs").process.kill();
            assert_eq!(status.code(), None, "node {node} had ended by itself");
        }
        // The kernel closes the sockets of an io_uring some time after its process has ended.
        let is_closed = |node| TcpStream::connect(self.addresses[node]).is_err();
        wait_until("their ports are free", || nodes.iter().all(is_closed));
        let (mut last_lines, mut others, mut open) = (Vec::new(), VecDeque::new(), nodes.len());
        while open > 0 {
            match self.receive(Instant::now() + TIMEOUT).expect("a dead node's output ends") {
                (node, line) if !nodes.contains(&node) => others.push_back((node, line)),
                (node, Some(line)) => last_lines.push((node, line)),
                (_, None) => open -= 1,
            }
        }
        others.append(&mut self.postponed);
        self.postponed = others;
        last_lines
    }

    pub(crate) fn process(&self, node: u64) -> &Process {
        &self.running[&node].process
    }

    pub(crate) fn wipe(&self, node: u64) {
        assert!(!self.running.contains_key(&node), "{node} runs");
        std::fs::remove_dir_all(self.data(node)).expect("the node has made it");
    }

    pub(crate) fn close_input(&mut self, node: u64) {
        self.running.get_mut(&node).expect("it runs").input = None;
    }

    /// Types a line, without waiting for the answer.
    pub(crate) fn send(&mut self, node: u64, line: &str) {
        let input = self.running.get_mut(&node).and_then(|it| it.input.as_mut());
        let written = input.expect("its input is open").write_all(format!("{line}\n").as_bytes());
        written.unwrap_or_else(|error| panic!("node {node} has ended: {error}"));
    }

    /// The next line that any node prints before `deadline`.
    pub(crate) fn next_line(&mut self, deadline: Instant) -> Option<(u64, String)> {
        let (node, line) = self.receive(deadline)?;
        Some((node, line.unwrap_or_else(|| panic!("node {node} has ended"))))
    }

    /// Types a line and returns the answer. No other line may be unanswered.
    pub(crate) fn ask(&mut self, node: u64, line: &str) -> String {
        self.send(node, line);
        let (from, answer) = self.next_line(Instant::now() + TIMEOUT).expect("an answer in time");
        assert_eq!(from, node, "{answer}");
        answer
    }

    fn receive(&mut self, deadline: Instant) -> Option<(u64, Option<String>)> {
        let left = deadline.checked_duration_since(Instant::now())?;
        self.postponed.pop_front().or_else(|| self.receiver.recv_timeout(left).ok())
    }

    pub(crate) fn data(&self, node: u64) -> PathBuf {
        self.directory.path().join(format!("n{node}"))
    }

    fn log(&self, node: u64) -> PathBuf {
        self.data(node).with_extension("log")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for &node in self.arguments.keys() {
                eprintln!("standard error of node {node}:\n{}", log_tail(&self.log(node)));
            }
        }
    }
}
