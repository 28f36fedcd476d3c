//! Resident bytes per key, of one node and of Valkey.
//!
//! Each server gets its keys in two halves, and only the growth for the second counts. That cancels buffers and the
//! log entries that a node keeps in memory.

use std::net::SocketAddr;
use std::time::Duration;

use crate::compare::to_f64;
use crate::cpu;
use crate::error::BenchError;
use crate::markdown::{figure, table};
use crate::nodes::Shape;
use crate::rig::Rig;

/// A kind of value, and the command that makes one.
struct Kind {
    name: &'static str,
    verb: &'static str,
    /// The arguments for one element, with `#` for its number.
    element: &'static str,
    elements: usize,
    /// Keys of each half, as a multiple of `--keys`.
    factor: u64,
}

const KINDS: [Kind; 5] = [
    Kind { name: "String of 16 bytes", verb: "SET", element: ELEMENT, elements: 1, factor: 12 },
    Kind::of_ten("Hash, 10 fields of 8 + 16 bytes", "HSET", "field:0# value:000000000#"),
    Kind::of_ten("List, 10 × 16 bytes", "RPUSH", ELEMENT),
    Kind::of_ten("Set, 10 × 16 bytes", "SADD", ELEMENT),
    Kind::of_ten("Sorted set, 10 × 16 bytes", "ZADD", "100# value:000000000#"),
];

const ELEMENT: &str = "value:000000000#";

/// Returns the section's table.
pub(super) fn measure(rig: &Rig) -> Result<String, BenchError> {
    let mut rows = Vec::new();
    for kind in &KINDS {
        eprintln!("memory: {}", kind.name);
        let theirs = {
            let (_directory, valkey) = rig.start_valkey()?;
            kind.bytes_per_key(rig, valkey.address(), valkey.pid(), || valkey.resident_bytes())?
        };
        let (_directory, mut nodes) =
            rig.start_sunstar(Shape { nodes: 1, ..Shape::forwarding() })?;
        let (address, process) = (nodes.doors()[0], nodes.node(0).process());
        let ours = kind.bytes_per_key(rig, address, process.pid(), || process.resident_bytes())?;
        let figures = [to_f64(2 * kind.keys(rig)), theirs, ours, ours / theirs].map(figure);
        rows.push(format!("{} | {}", kind.name, figures.join(" | ")));
    }
    Ok(table("Value | Keys | Valkey | Sunstar | Sunstar ÷ Valkey", rows))
}

impl Kind {
    const fn of_ten(name: &'static str, verb: &'static str, element: &'static str) -> Self {
        Self { name, verb, element, elements: 10, factor: 3 }
    }

    const fn keys(&self, rig: &Rig) -> u64 {
        rig.options.keys * self.factor
    }

    fn bytes_per_key(
        &self,
        rig: &Rig,
        address: SocketAddr,
        pid: u32,
        resident_bytes: impl Fn() -> u64,
    ) -> Result<f64, BenchError> {
        let element = |number: usize| self.element.replace('#', &number.to_string());
        let elements = (0..self.elements).map(element).collect::<Vec<_>>().join(" ");
        let resident_after = |half: &str| {
            let command = format!("{} {half}:__rand_int__ {elements}", self.verb);
            rig.fill(address, &command, self.keys(rig), ELEMENT.len())?;
            cpu::await_idle(&[pid], SNAPSHOT_TIMEOUT).map(|()| to_f64(resident_bytes()))
        };
        let first = resident_after("one")?;
        Ok((resident_after("two")? - first) / to_f64(self.keys(rig)))
    }
}

/// How long to wait for a snapshot to end and give up its memory.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3);
