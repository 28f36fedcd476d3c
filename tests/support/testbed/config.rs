//! The command line and environment of a test node.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use crate::address::free_address;
use crate::process;

const INITIAL_STATE: &str = "SUNSTAR_CLUSTER_INITIAL_STATE";

/// A node's settings. They may be changed between starts.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The server's program, of any release.
    pub program: PathBuf,
    /// The node ID: 1 for `n1`.
    pub id: u64,
    /// `--data-dir`, which may hold data already.
    pub data_dir: PathBuf,
    /// The file that the node's output is appended to.
    pub log: PathBuf,
    /// `--client-addr`.
    pub client: SocketAddr,
    /// `--peer-addr`.
    pub peer: SocketAddr,
    /// `--admin-addr`.
    pub admin: SocketAddr,
    /// `--resp-addr`, if it serves clients of Redis.
    pub resp: Option<SocketAddr>,
    /// All other flags, by their names without dashes. An entry also overrides the flag of a field above, and
    /// `None` omits the flag.
    pub flags: BTreeMap<String, Option<String>>,
    /// Additional environment variables for the node. The wrapper does not get them.
    pub environment: BTreeMap<String, String>,
    /// Words before the program, such as `nsenter --net=…` or `taskset -c 1`. The wrapper must replace itself
    /// with the program, or signals miss the node.
    pub wrapper: Vec<String>,
    /// Whether the node runs in its own process group, so that Ctrl-C does not reach it.
    pub own_process_group: bool,
}

impl NodeConfig {
    /// A small node with one core that is a cluster by itself, on free addresses. Its data is `directory/nID` and
    /// its log `directory/nID.log`.
    pub fn new(program: impl Into<PathBuf>, id: u64, directory: &Path) -> Self {
        let mut config = Self {
            program: program.into(),
            id,
            data_dir: directory.join(format!("n{id}")),
            log: directory.join(format!("n{id}.log")),
            client: free_address(),
            peer: free_address(),
            admin: free_address(),
            resp: None,
            flags: BTreeMap::new(),
            environment: BTreeMap::new(),
            wrapper: Vec::new(),
            own_process_group: false,
        };
        config.set("overprovisioned", true).set("smp", 1).set("cluster-name", "tested");
        config.set("memory", "512MiB").set("log-segment-bytes", "32MiB");
        // This skips the pause at a first start. A variable is used because older releases would reject the flag.
        config.environment.insert(INITIAL_STATE.to_owned(), "new".to_owned());
        config
    }

    /// Makes the node listen for former peers before it founds a cluster, which is the server's default.
    pub fn listen_at_first_start(&mut self) -> &mut Self {
        self.environment.remove(INITIAL_STATE);
        self
    }

    /// Returns the node's name, such as `n1`.
    pub fn name(&self) -> String {
        format!("n{}", self.id)
    }

    /// The value of an entry of `flags`.
    pub fn get(&self, flag: &str) -> Option<&str> {
        self.flags.get(flag)?.as_deref()
    }

    /// Passes `--flag=value` in place of any earlier value. A switch takes `true`.
    pub fn set(&mut self, flag: &str, value: impl Display) -> &mut Self {
        self.flags.insert(flag.to_owned(), Some(value.to_string()));
        self
    }

    /// Omits a flag, so that the node takes it from its configuration file or uses its default.
    pub fn unset(&mut self, flag: &str) -> &mut Self {
        self.flags.insert(flag.to_owned(), None);
        self
    }

    /// Sets flags that are written as `--flag=value` or `--switch`.
    ///
    /// # Panics
    /// If an argument has another form.
    pub fn pass(&mut self, arguments: &[impl AsRef<str>]) -> &mut Self {
        for argument in arguments.iter().map(AsRef::as_ref) {
            let flag = argument.strip_prefix("--");
            let flag = flag.unwrap_or_else(|| panic!("`{argument}` is not `--flag=value`"));
            let (flag, value) = flag.split_once('=').unwrap_or((flag, "true"));
            self.set(flag, value);
        }
        self
    }

    /// Makes the node join through the admin address `admin`, instead of founding a cluster.
    pub fn join_through(&mut self, admin: SocketAddr) -> &mut Self {
        self.unset("initial-nodes").set("join", admin)
    }

    /// Returns all flags, each as `--flag=value`.
    pub fn arguments(&self) -> Vec<String> {
        let mut flags = BTreeMap::from([
            ("node-id", Some(self.name())),
            ("data-dir", Some(self.data_dir.display().to_string())),
            ("client-addr", Some(self.client.to_string())),
            ("peer-addr", Some(self.peer.to_string())),
            ("admin-addr", Some(self.admin.to_string())),
            ("resp-addr", self.resp.map(|address| address.to_string())),
        ]);
        flags.extend(self.flags.iter().map(|(flag, value)| (flag.as_str(), value.clone())));
        flags.into_iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value?))).collect()
    }

    /// The whole command line for a subcommand that takes a node's settings, such as `start` or `check`.
    pub fn command(&self, subcommand: &str) -> Command {
        let mut command;
        if let Some((wrapper, arguments)) = self.wrapper.split_first() {
            let variables = self.environment.iter().map(|(name, value)| format!("{name}={value}"));
            command = process::command(wrapper);
            command.args(arguments).arg("env").args(variables).arg(&self.program);
        } else {
            command = process::command(&self.program);
            command.envs(&self.environment);
        }
        if self.own_process_group {
            command.process_group(0);
        }
        command.arg(subcommand).args(self.arguments());
        command
    }

    /// Runs a subcommand with the node's flags and `more`. Returns the exit status, and stdout followed by stderr.
    ///
    /// # Panics
    /// If the program cannot be run.
    pub fn run(&self, subcommand: &str, more: &[&str]) -> (ExitStatus, String) {
        // The command line takes each flag once.
        let mut config = self.clone();
        for flag in more.iter().filter_map(|it| it.strip_prefix("--")?.split('=').next()) {
            config.unset(flag);
        }
        let output = config.command(subcommand).args(more).output().expect("the program runs");
        let printed = [output.stdout, output.stderr].concat();
        (output.status, String::from_utf8_lossy(&printed).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_set_changed_and_omitted() {
        let mut config = NodeConfig::new("sunstar", 3, Path::new("/d"));
        config.pass(&["--memory=1GiB", "--resp-forward", "--admin-addr=[::1]:9"]).set("smp", 2);
        for flag in ["client-addr", "peer-addr", "cluster-name", "log-segment-bytes"] {
            config.unset(flag);
        }
        assert_eq!(
            config.arguments().join(" "),
            "--admin-addr=[::1]:9 --data-dir=/d/n3 --memory=1GiB --node-id=n3 \
             --overprovisioned=true --resp-forward=true --smp=2"
        );
    }

    #[test]
    fn the_environment_is_set_behind_the_wrapper() {
        let mut config = NodeConfig::new("sunstar", 1, Path::new("/d"));
        config.listen_at_first_start();
        config.wrapper = vec!["nice".into(), "-5".into()];
        config.environment.insert("A".into(), "b".into());
        let command = config.command("start");
        assert_eq!(command.get_program(), "nice");
        assert!(command.get_args().take(5).eq(["-5", "env", "A=b", "sunstar", "start"]));
    }
}
