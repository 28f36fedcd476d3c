//! The program's private parsers, for the fuzz targets in `tools/fuzz`. None of these touches a socket.
//!
//! If the parsed value is printable, the function returns it as the program would print it.

use std::path::Path;

use sunstar_cli::byte_size;
pub use sunstar_migration::{
    parse_aof_commands, parse_cluster_nodes, parse_manifest_entries, parse_redis_replies,
    parse_redis_url,
};

use super::config::layers::Layers;
use super::config::machine::MachineResources;
use super::config::{Config, cluster, cpu_list};
use crate::io::CgroupLimits;

/// Parses and reprints a configuration file, assuming a machine with four CPUs and 8 GiB.
pub fn reprint_config(text: &str) -> Option<String> {
    let mut layers = Layers::new();
    layers.add_file(Path::new("sunstar.toml"), text).ok()?;
    let machine =
        MachineResources { cpus: vec![0, 1, 2, 3], cpu_quota: None, memory_bytes: 8 << 30 };
    Some(Config::from_layers(&layers, &machine).ok()?.to_toml(&layers))
}

/// Parses and reprints a size such as `2GiB`.
pub fn reprint_size(text: &str) -> Option<String> {
    byte_size::parse(text).ok().map(byte_size::format)
}

/// Parses and reprints a list of CPUs.
pub fn reprint_cpu_list(text: &str) -> Option<String> {
    cpu_list::parse(text).ok().map(|cpus| cpu_list::format(&cpus))
}

/// Parses and reprints the value of `--initial-nodes`.
pub fn reprint_initial_nodes(text: &str) -> Option<String> {
    cluster::parse_initial_nodes(text).ok().map(|nodes| cluster::format_nodes(&nodes))
}

/// Returns the cgroup limits on memory (bytes) and CPU (thousandths). `read` returns a file's text.
pub fn cgroup_limits(read: &dyn Fn(&str) -> Option<String>) -> (Option<u64>, Option<u64>) {
    let CgroupLimits { memory_bytes, millicpus } = CgroupLimits::detect(read);
    (memory_bytes, millicpus)
}
