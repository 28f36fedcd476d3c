//! The fuzz targets of `tools/fuzz`, over valid inputs and seeded mutations of them. It needs no instrumentation.
//!
//! | variable | meaning |
//! |---|---|
//! | `SUNSTAR_FUZZ` | so many mutations for each target |
//! | `SUNSTAR_FUZZ_SECONDS` | so many seconds for all targets together, instead |
//! | `SUNSTAR_FUZZ_SEED` | which mutations; 0 by default |
//! | `SUNSTAR_FUZZ_TARGETS` | only these, separated by commas |

#[path = "../../tools/fuzz/bodies/mod.rs"]
mod bodies;
mod found;
mod mutation;

use std::panic::catch_unwind;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use bodies::{TARGETS, Target};
use sunstar_testbed::extent;

/// No input takes this long on the busiest machine, unless it never ends.
const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Copy)]
enum Budget {
    Mutations(u64),
    Time(Duration),
}

#[test]
fn mutations_of_valid_inputs_do_no_harm() {
    let targets: Vec<&Target> = match std::env::var("SUNSTAR_FUZZ_TARGETS") {
        Ok(names) => names.split(',').map(bodies::target).collect(),
        Err(_) => TARGETS.iter().collect(),
    };
    let seed = variable("SUNSTAR_FUZZ_SEED").unwrap_or(0);
    let mut findings = Vec::new();
    for &target in &targets {
        let budget = match variable("SUNSTAR_FUZZ_SECONDS") {
            Some(all) => Budget::Time(Duration::from_millis(all * 1_000 / targets.len() as u64)),
            None => Budget::Mutations(
                variable("SUNSTAR_FUZZ").unwrap_or(mutations_for(target) / extent(4, 1)),
            ),
        };
        // First, because an input that aborts the process leaves no other trace.
        println!("fuzzing {} with SUNSTAR_FUZZ_SEED={seed}", target.name);
        if let Err(input) = fuzz(target, seed, budget) {
            let (name, input) = (target.name, input.escape_ascii());
            findings.push(format!(
                "target {name}, seed {seed}; for tests/fuzz/found.rs:\n    replay({name:?}, b\"{input}\");"
            ));
        }
    }
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
}

/// By default. Slow targets get fewer, so that all together take about ten seconds.
fn mutations_for(target: &Target) -> u64 {
    match target.name {
        "commands" | "reactor" => 500,
        "annex" | "calls" | "configuration" | "gateway" | "shard_map" | "slot_pieces"
        | "snapshot_state" => 2_000,
        _ => 5_000,
    }
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is `{text}`, not a number")))
}

/// Returns the first input at which the target panics or hangs.
#[expect(clippy::disallowed_methods, reason = "a thread that hangs must be left behind")]
fn fuzz(target: &'static Target, seed: u64, budget: Budget) -> Result<(), Vec<u8>> {
    let (seeds, began) = ((target.seeds)(), Instant::now());
    assert!(!seeds.is_empty(), "{}", target.name);
    // An input is a function of its number, so the thread need not hand each over.
    let input = move |number: u64| match usize::try_from(number).ok().and_then(|it| seeds.get(it)) {
        Some(valid) => valid.clone(),
        None => {
            mutation::mutant(&seeds, &mut fastrand::Rng::with_seed(seed.rotate_left(32) ^ number))
        }
    };
    let is_left = move |&number: &u64| match budget {
        Budget::Mutations(count) => number < count,
        Budget::Time(time) => began.elapsed() < time,
    };
    let (sender, numbers) = sync_channel(1_024);
    let own_input = input.clone();
    let thread = std::thread::spawn(move || {
        (0..u64::MAX).take_while(is_left).all(|number| {
            sender.send(number).is_ok()
                && catch_unwind(|| (target.body)(&own_input(number))).is_ok()
        })
    });
    let mut last = 0;
    loop {
        match numbers.recv_timeout(TIMEOUT) {
            Ok(number) => last = number,
            Err(RecvTimeoutError::Timeout) => return Err(input(last)),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    println!("  {} inputs in {:.2?}", last + 1, began.elapsed());
    if thread.join().expect("it catches panics") { Ok(()) } else { Err(input(last)) }
}
