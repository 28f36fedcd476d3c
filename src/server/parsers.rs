//! The program's private parsers, for the fuzz targets in `tools/fuzz`. None of these touches a socket.
//!
//! Where a value can be printed, the function returns what the program prints for the text that it has read.

use std::io::{self, Cursor, Read, Write};
use std::path::Path;

use super::cli::byte_size;
use super::config::control_group::Allowance;
use super::config::layers::Layers;
use super::config::machine::Machine;
use super::config::{Config, cluster, cpu_list};
pub use super::migration::{cluster_nodes, log_commands, manifest_parts, redis_replies, redis_url};
use super::remote::http;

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

/// The status code and body of an HTTP response.
pub fn http_response(bytes: &[u8]) -> Option<(u16, Vec<u8>)> {
    /// Answers any request with its bytes.
    struct Node(Cursor<Vec<u8>>);
    impl Read for Node {
        fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
            self.0.read(room)
        }
    }
    impl Write for Node {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let node = Box::new(Node(Cursor::new(bytes.to_vec())));
    http::converse(node, hyper::Request::default()).ok().map(|it| (it.code, it.body))
}

/// The memory and the thousandths of a CPU that control groups allow. `read` gives the text of a file.
pub fn control_groups(read: &dyn Fn(&str) -> Option<String>) -> (Option<u64>, Option<u64>) {
    let Allowance { memory, millicpus } = Allowance::look(read);
    (memory, millicpus)
}
