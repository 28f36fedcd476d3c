//! Clients that read and write while the nodes are replaced.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sunstar_testbed::{Cluster, Process, Progress, process, work_during};

use crate::{across, sleepers};

/// `sunstar bench` against all nodes, and work across groups if the old program has it.
pub(crate) struct Load {
    program: PathBuf,
    targets: String,
    report: PathBuf,
    /// Where Redis clients connect.
    gateways: Vec<SocketAddr>,
}

impl Load {
    pub(crate) fn new(program: &Path, cluster: &Cluster) -> Self {
        let report = cluster.directory().join("load.json");
        let gateways = cluster.configs().filter_map(|it| it.resp).collect();
        Self { program: program.to_owned(), targets: cluster.targets().join(","), report, gateways }
    }

    /// Does `work` under load. No command of a native client may fail or have an unknown outcome.
    pub(crate) fn during(&self, phase: &str, work: impl FnOnce()) {
        // On a busy machine the work outlasts one run.
        let repeat = |_, progress: &Progress| {
            self.run();
            while !progress.is_stopped() {
                self.run();
            }
        };
        let nodes = &self.gateways;
        work_during(1, repeat, |_| {
            sleepers::during(nodes, phase, || across::during(nodes, phase, work));
        });
    }

    fn run(&self) {
        let mut command = process::command(&self.program);
        command.args(["bench", "--target", &self.targets]).args(OPTIONS.split(' '));
        command.stdout(File::create(&self.report).expect("the cluster's directory"));
        let status = Process::spawn(&mut command).expect("the new program runs").await_exit();
        let text = fs::read_to_string(&self.report).expect("just created");
        let report: Value = serde_json::from_str(&text).unwrap_or_default();
        let [ops, errors, unknown] = ["ops", "errors", "unknown"].map(|it| report[it].as_u64());
        assert!(errors == Some(0) && unknown == Some(0) && ops > Some(0), "{status}: {text}");
        println!("{} commands meanwhile, none failed or unknown", report["ops"]);
    }
}

const OPTIONS: &str = "--workload mixed --in-flight 32 --keys 2000 --duration 20s --output json";
