//! Queries and administers nodes through `sunstar ctl`, as an operator would.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;

use serde::Deserialize;
use sunstar_testbed::status::{CoreStatus, GroupStatus, NodeStatus};
use sunstar_testbed::{Ctl, Process};

use crate::map::Map;
use crate::node::admin_address;
use crate::trouble::{Result, Trouble, at};

/// A runner of `sunstar ctl` commands.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    /// The server's binary.
    pub(crate) server: PathBuf,
}

/// One node's entry in the output of `ctl status`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct NodeAnswer {
    /// Whether the node is ready.
    pub(crate) ready: bool,
    /// The node's status; `None` while it is unavailable.
    status: Option<NodeStatus>,
}

#[derive(Deserialize)]
struct Answers {
    nodes: Vec<NodeAnswer>,
}

impl NodeAnswer {
    /// Returns the node's ID, if it has reported a status.
    pub(crate) fn node(&self) -> Option<u64> {
        self.status.as_ref().map(|status| status.node)
    }

    /// Returns the node's replicas.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cores().flat_map(|core| &core.groups)
    }

    /// Returns whether the node rejects the connections of another node.
    pub(crate) fn refuses(&self) -> bool {
        self.status.as_ref().is_some_and(|status| !status.refused.is_empty())
    }

    /// Whether a core has no room for its log.
    pub(crate) fn is_full(&self) -> bool {
        self.cores().any(|core| core.disk_full)
    }

    /// Replicas that were found to differ from the majority.
    pub(crate) fn divergences(&self) -> u64 {
        self.cores().map(|core| core.divergences).sum()
    }

    fn cores(&self) -> impl Iterator<Item = &CoreStatus> {
        self.status.iter().flat_map(|status| &status.cores)
    }
}

impl Control {
    /// Returns the status of `nodes`, which must not be paused.
    ///
    /// # Errors
    /// If the program fails.
    pub(crate) fn status(&self, nodes: &[usize], hash: bool) -> Result<Vec<NodeAnswer>> {
        let mut words = vec!["status", "--output=json"];
        words.extend(hash.then_some("--hash"));
        let said = self.run(&words, nodes)?;
        let answers: Answers = serde_json::from_str(&said.text)
            .map_err(|error| Trouble::Broken(format!("ctl status: {error}: {}", said.text)))?;
        Ok(answers.nodes)
    }

    /// Returns the shard map of `epoch` or the newest one, or `None` if `ctl` gets no map.
    ///
    /// # Errors
    /// If the program fails.
    pub(crate) fn map(&self, nodes: &[usize], epoch: Option<u64>) -> Result<Option<Map>> {
        let epoch = epoch.map(|epoch| format!("--epoch={epoch}"));
        let mut words = vec!["groups", "--output=json"];
        words.extend(epoch.as_deref());
        let said = self.run(&words, nodes)?;
        if !said.succeeded {
            return Ok(None);
        }
        let map = serde_json::from_str(&said.text);
        map.map(Some)
            .map_err(|error| Trouble::Broken(format!("ctl groups: {error}: {}", said.text)))
    }

    /// Starts a long-running `ctl` command, whose output goes to the file `said`.
    ///
    /// # Errors
    /// If the program cannot be run.
    pub(crate) fn begin(&self, words: &[String], nodes: &[usize], said: File) -> Result<Process> {
        let mut command = self.ctl(nodes).json_command(words);
        command.stdin(Stdio::null()).stdout(said).stderr(Stdio::null());
        Process::spawn(&mut command).map_err(at("run", &self.server))
    }

    /// Makes these nodes the voters of a group, asking `asked`.
    ///
    /// # Errors
    /// If the program cannot be run.
    pub(crate) fn set_voters(
        &self,
        group: u32,
        voters: &[u64],
        asked: usize,
        wait_flag: &str,
    ) -> Result<Said> {
        let voters: Vec<_> = voters.iter().map(|voter| format!("n{voter}")).collect();
        let (group, voters) = (format!("g{group}"), voters.join(","));
        self.run(&["group", "set", &group, &voters, wait_flag], &[asked])
    }

    fn ctl(&self, nodes: &[usize]) -> Ctl {
        Ctl::new(&self.server, nodes.iter().copied().map(admin_address))
    }

    /// Runs `sunstar ctl` with `words` against `nodes`. Fails only if the program cannot be run.
    pub(crate) fn run(&self, words: &[&str], nodes: &[usize]) -> Result<Said> {
        let output = self.ctl(nodes).command(words).output();
        let output = output.map_err(at("run", &self.server))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let complaint = String::from_utf8_lossy(&output.stderr).into_owned();
        Ok(Said { succeeded: output.status.success(), text, complaint })
    }
}

/// The result of a `ctl` command.
#[derive(Clone, Debug)]
pub(crate) struct Said {
    /// Whether the command exited with 0.
    pub(crate) succeeded: bool,
    pub(crate) text: String,
    /// The command's standard error.
    pub(crate) complaint: String,
}

/// Returns the status of each replica, by group and node. Additional lanes are omitted, because they have no
/// state of their own.
pub(crate) fn replicas(answers: &[NodeAnswer]) -> BTreeMap<u32, BTreeMap<u64, &GroupStatus>> {
    let mut replicas: BTreeMap<u32, BTreeMap<_, _>> = BTreeMap::new();
    for answer in answers {
        for group in answer.groups().filter(|group| !group.is_lane()) {
            let node = answer.node().expect("it says which groups it has");
            replicas.entry(group.group).or_default().insert(node, group);
        }
    }
    replicas
}
