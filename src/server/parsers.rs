//! The program's private parsers, for the fuzz targets in `tools/fuzz`. None of these touches a socket.
//!
//! Where a value can be printed, the function returns what the program prints for the text that it has read.

use std::path::Path;

use sunstar_cli::byte_size;
pub use sunstar_migration::{
    cluster_nodes, log_commands, manifest_parts, redis_replies, redis_url,
};
pub use sunstar_remote::http::parse_response as http_response;

use super::config::control_group::Allowance;
use super::config::layers::Layers;
use super::config::machine::Machine;
use super::config::{Config, cluster, cpu_list};

/// A configuration file, on a machine with four CPUs and 8 GiB.
pub fn configuration(text: &str) -> Option<String> {
    let mut layers = Layers::new();
    layers.add_file(Path::new("sunstar.toml"), text).ok()?;
    let machine = Machine { cpus: vec![0, 1, 2, 3], quota: None, memory: 8 << 30 };
    Some(Config::read(&layers, &machine).ok()?.to_toml(&layers))
}

/// A size such as `2GiB`.
pub fn size(text: &str) -> Option<String> {
    byte_size::parse(text).ok().map(byte_size::format)
}

/// A list of CPUs.
pub fn cpus(text: &str) -> Option<String> {
    cpu_list::parse(text).ok().map(|cpus| cpu_list::format(&cpus))
}

/// The nodes of `--initial-nodes`.
pub fn nodes(text: &str) -> Option<String> {
    cluster::parse_initial_nodes(text).ok().map(|nodes| cluster::nodes_text(&nodes))
}

/// The memory and the thousandths of a CPU that control groups allow. `read` gives the text of a file.
pub fn control_groups(read: &dyn Fn(&str) -> Option<String>) -> (Option<u64>, Option<u64>) {
    let Allowance { memory, millicpus } = Allowance::look(read);
    (memory, millicpus)
}
