//! How long a killed node takes until it serves all of its keys again.

use std::time::{Duration, Instant};

use crate::error::BenchError;
use crate::figures::{Spread, to_f64};
use crate::markdown::{figure, range, table};
use crate::nodes::Shape;
use crate::redis::server::key_count;
use crate::rig::{Rig, SET};

/// Bytes of a value, and the number of keys as a multiple of `--keys`.
const DATA_SETS: [(usize, u64); 2] = [(16, 20), (1024, 3)];

/// Returns the section's table.
pub(super) fn measure(rig: &Rig) -> Result<String, BenchError> {
    let (rounds, mut rows) = (rig.options.rounds.get(), Vec::new());
    for (value_size, factor) in DATA_SETS {
        let keys = rig.options.keys * factor;
        let name = format!("{} strings of {value_size} bytes", figure(to_f64(keys)));
        eprintln!("restart: {name}");
        let (_directory, mut node) =
            rig.start_sunstar(Shape { nodes: 1, ..Shape::forwarding() })?;
        let address = node.gateways()[0];
        rig.fill(address, SET, keys, value_size)?;
        let mut seconds = Vec::new();
        for _ in 0..rounds {
            node.kill();
            let began = Instant::now();
            node.restart(&rig.interrupt)?;
            rig.interrupt.wait_until("the node has all its keys again", TIMEOUT, || {
                Ok(key_count(address).is_ok_and(|held| held == keys))
            })?;
            seconds.push(began.elapsed().as_secs_f64());
        }
        rows.push(format!("{name} | {rounds} | {}", range(Spread::of(seconds.into_iter()))));
    }
    Ok(table("Data | Rounds | Seconds", rows))
}

const TIMEOUT: Duration = Duration::from_mins(1);
