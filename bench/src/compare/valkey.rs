//! Three nodes with default settings beside Valkey with two replicas and a synced log.
//!
//! Both keep three copies on disk. Valkey still promises less: its primary does not wait for its replicas, and
//! answers reads without confirming that it is still the primary.

use super::contest::{self, Contestant, Results, Via};
use crate::error::BenchError;
use crate::nodes::Shape;
use crate::rig::{Load, Options, Rig};

/// Measures and prints.
pub(super) fn run(options: &Options) -> Result<(), BenchError> {
    eprintln!("Valkey {}", options.valkey_version()?);
    let rig = Rig::new(options)?;
    rig.interrupt.explain(measure(&rig))?.print(Shape::forwarding());
    Ok(())
}

/// Measures Valkey, and Sunstar through its leader and through a follower.
///
/// # Errors
/// If a server does not start, or a command fails.
pub(crate) fn measure(rig: &Rig) -> Result<Results, BenchError> {
    let mut contestants = [
        Contestant::valkey(rig)?,
        Contestant::sunstar(rig, "Sunstar", Shape::forwarding(), Via::Leader)?,
        Contestant::sunstar(rig, "Sunstar via a follower", Shape::forwarding(), Via::Follower)?,
    ];
    let eval = format!("EVAL {SCRIPT} 1 key:__rand_int__ __data__");
    let loads = [
        Load::set().alone(),
        Load::get().alone(),
        Load::set(),
        Load::get(),
        Load::set().pipelined(),
        Load::get().pipelined(),
        Load::new("`HSET`", "HSET hash:__rand_int__ field __data__").pipelined(),
        Load::new("`ZADD` to one key", "ZADD ranking __rand_int__ member:__rand_int__").pipelined(),
        Load::new("`EVAL` of `SET` and `GET`", &eval).pipelined(),
        Load {
            value_size: 16 << 10,
            ..Load::new("`SET` of 16 KiB", "SET big:__rand_int__ __data__")
        },
    ];
    contest::run(rig, &mut contestants, loads)
}

/// Written without spaces, which separate the words of a command.
const SCRIPT: &str = "redis.call('SET',KEYS[1],ARGV[1]);return(redis.call('GET',KEYS[1]))";
