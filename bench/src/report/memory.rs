//! Bytes per key or element, resident and by `used_memory`, of one node and of Valkey.
//!
//! Each server gets its data in two halves, and only the growth for the second counts. That cancels buffers and the
//! log entries that a node keeps in memory.

use std::net::SocketAddr;
use std::time::Duration;

use crate::cpu;
use crate::error::BenchError;
use crate::figures::to_f64;
use crate::markdown::{figure, table};
use crate::nodes::Shape;
use crate::redis::server::{count, used_memory};
use crate::rig::Rig;

/// A kind of key or element, and the command that makes some.
struct Kind {
    name: &'static str,
    /// The command up to its elements, with `@` for the name of the half.
    head: &'static str,
    /// The arguments for one element, with `#` for its number.
    element: &'static str,
    /// How many elements one command adds.
    elements: usize,
    /// Commands of each half, as a multiple of `--keys`.
    factor: u64,
    /// The command that counts the keys or elements.
    counter: &'static str,
}

const KINDS: [Kind; 8] = [
    Kind::string("String of 16 bytes", ELEMENT),
    Kind::string("String of 16 bytes with a lifetime", "value:000000000# EX 86400"),
    Kind::of_ten("Hash, 10 fields of 8 + 16 bytes", "HSET @:__rand_int__", FIELD),
    Kind::of_ten("List, 10 × 16 bytes", "RPUSH @:__rand_int__", ELEMENT),
    Kind::of_ten("Set, 10 × 16 bytes", "SADD @:__rand_int__", ELEMENT),
    Kind::of_ten("Sorted set, 10 × 16 bytes", "ZADD @:__rand_int__", "100# value:000000000#"),
    Kind {
        name: "Entry of a long stream, 3 short fields",
        head: "XADD readings *",
        element: "sensor 1234 temperature 21.5 humidity 55",
        elements: 1,
        // The allocator's reserve varies by some 20 MB, which must be little beside a half.
        factor: 48,
        counter: "XLEN readings",
    },
    Kind {
        name: "Element of a long list, 8 bytes",
        head: "RPUSH queue",
        element: "item:00#",
        elements: 10,
        factor: 6,
        counter: "LLEN queue",
    },
];

const ELEMENT: &str = "value:000000000#";
const FIELD: &str = "field:0# value:000000000#";

/// Keys or elements that a server holds, and its bytes.
struct Usage {
    count: f64,
    resident: f64,
    used: f64,
}

/// Returns the section's table.
pub(super) fn measure(rig: &Rig) -> Result<String, BenchError> {
    let mut rows = Vec::new();
    for kind in &KINDS {
        eprintln!("memory: {}", kind.name);
        let theirs = {
            let (_directory, valkey) = rig.start_valkey()?;
            kind.bytes_each(rig, valkey.address(), valkey.pid(), || valkey.resident_bytes())?
        };
        let (_directory, mut nodes) =
            rig.start_sunstar(Shape { nodes: 1, ..Shape::forwarding() })?;
        let (address, process) = (nodes.gateways()[0], nodes.node(0).process());
        let ours = kind.bytes_each(rig, address, process.pid(), || process.resident_bytes())?;
        let (count, ratio) = (figure(ours.count), figure(ours.resident / theirs.resident));
        let cells =
            [theirs, ours].map(|it| format!("{} / {}", figure(it.resident), figure(it.used)));
        rows.push(format!("{} | {count} | {} | {ratio}", kind.name, cells.join(" | ")));
    }
    Ok(table("Value | Count | Valkey | Sunstar | Sunstar ÷ Valkey, resident", rows))
}

impl Kind {
    const fn string(name: &'static str, element: &'static str) -> Self {
        Self { elements: 1, factor: 12, ..Self::of_ten(name, "SET @:__rand_int__", element) }
    }

    const fn of_ten(name: &'static str, head: &'static str, element: &'static str) -> Self {
        Self { name, head, element, elements: 10, factor: 3, counter: "DBSIZE" }
    }

    /// Returns the count of both halves, and the bytes for each key or element of the second.
    fn bytes_each(
        &self,
        rig: &Rig,
        address: SocketAddr,
        pid: u32,
        resident_bytes: impl Fn() -> u64,
    ) -> Result<Usage, BenchError> {
        let element = |number: usize| self.element.replace('#', &number.to_string());
        let elements = (0..self.elements).map(element).collect::<Vec<_>>().join(" ");
        let commands = rig.options.keys * self.factor;
        let usage_after = |half: &str| -> Result<_, BenchError> {
            let command = format!("{} {elements}", self.head.replace('@', half));
            rig.repeat(address, &command, commands, ELEMENT.len())?;
            cpu::await_idle(&[pid], SNAPSHOT_TIMEOUT)?;
            let figures = [count(address, self.counter)?, resident_bytes(), used_memory(address)?];
            let [count, resident, used] = figures.map(to_f64);
            Ok(Usage { count, resident, used })
        };
        let (first, both) = (usage_after("one")?, usage_after("two")?);
        let added = both.count - first.count;
        if added < to_f64(commands) {
            let name = self.name;
            return Err(BenchError::Failed(format!("{name}: {commands} commands added {added}")));
        }
        let (resident, used) = (both.resident - first.resident, both.used - first.used);
        Ok(Usage { count: both.count, resident: resident / added, used: used / added })
    }
}

/// How long to wait for a snapshot to end and give up its memory.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3);
