//! The program under test, and where its nodes keep their files.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::admission::admit;
use crate::cluster::{Cluster, Shape};
use crate::machine::{on_disk, own_directory};
use crate::process;
use crate::reservation::is_test_thread;

/// A server's program, and a directory for the files of its clusters.
#[derive(Clone, Debug)]
pub struct Testbed {
    program: PathBuf,
    scratch: PathBuf,
}

impl Testbed {
    /// Runs `program`. Files go beside the running program, because `/tmp` may lie in memory.
    pub fn new(program: impl AsRef<Path>) -> Self {
        let program = program.as_ref();
        let program = std::path::absolute(program).unwrap_or_else(|_| program.to_owned());
        Self { program, scratch: own_directory() }
    }

    /// Runs the program that `SUNSTAR_TESTBED_PROGRAM` names, or else `default`.
    pub fn from_env(default: impl AsRef<Path>) -> Self {
        std::env::var_os("SUNSTAR_TESTBED_PROGRAM").map_or_else(|| Self::new(default), Self::new)
    }

    /// For a tool's `--server`: runs the program named, or else the `sunstar` beside the tool.
    ///
    /// # Errors
    /// If there is no such file; the text says what to do.
    pub fn locate(named: Option<&Path>) -> io::Result<Self> {
        let testbed = named.map_or_else(|| Self::new(own_directory().join("sunstar")), Self::new);
        if testbed.program.is_file() {
            return Ok(testbed);
        }
        let program = testbed.program.display();
        let text = format!("`{program}` is missing: run `cargo build`, or pass --server PATH");
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }

    /// Puts files under `scratch` instead.
    #[must_use]
    pub fn with_scratch(self, scratch: impl Into<PathBuf>) -> Self {
        Self { scratch: scratch.into(), ..self }
    }

    /// The server's program.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Returns a command that runs the server binary, without arguments.
    pub fn command(&self) -> Command {
        process::command(&self.program)
    }

    /// A new directory, removed when it is dropped. Waits until the test is [admitted](admit) for three nodes.
    ///
    /// # Panics
    /// If it cannot be made.
    pub fn new_directory(&self) -> TempDir {
        admit(3);
        let directory =
            tempfile::Builder::new().prefix("cluster-").tempdir_in(on_disk(self.scratch.clone()));
        directory.expect("a writable directory")
    }

    /// Lays out a cluster in a new directory, which goes with it. Starts nothing, but waits until the test is
    /// [admitted](admit). A single node counts as two, for its clients or for the nodes that join it.
    pub fn prepare(&self, shape: Shape) -> Cluster {
        admit(shape.nodes.max(2));
        let directory = self.new_directory();
        let mut cluster = Cluster::new(&self.program, directory.path(), shape).owning(directory);
        // The tests' nodes would write some 30 GB of zeros. It is a variable, since older releases would refuse the flag.
        if is_test_thread() {
            cluster.set_env("SUNSTAR_STORAGE_ZERO_LOG_SEGMENTS", false);
        }
        cluster
    }

    /// Starts a new cluster, and waits until each group has a leader that all know.
    pub fn start(&self, shape: Shape) -> Cluster {
        self.start_with(shape, &[])
    }

    /// Starts a cluster like `start`, with extra `--flag=value` arguments for every node.
    pub fn start_with(&self, shape: Shape, arguments: &[&str]) -> Cluster {
        let mut cluster = self.prepare(shape);
        cluster.pass(arguments);
        cluster.start_all();
        cluster
    }

    /// Starts a cluster like `start_with`, with a Redis port on every node. Also returns those addresses.
    pub fn start_resp(&self, shape: Shape, arguments: &[&str]) -> (Cluster, Vec<SocketAddr>) {
        let mut cluster = self.prepare(shape);
        let addresses = cluster.serve_resp();
        cluster.pass(arguments);
        cluster.start_all();
        (cluster, addresses)
    }
}
