//! Runs the subcommands for backups.

use sunstar::client::{Reply, blocking::Client};
use sunstar_testbed::Cluster;

/// Executes a command whose first argument is its key.
pub(crate) fn call(client: &mut Client, line: &str) -> Reply {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    client.call(words[1], &words).expect("executed").value
}

pub(crate) fn assert_refused(cluster: &Cluster, words: &[&str], cause: &str) {
    let (code, refusal) = cluster.ctl().json(words);
    assert!(code == 1 && refusal.to_string().contains(cause), "{code}: {refusal}");
}
