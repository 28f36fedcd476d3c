//! Checks that every planted bug is found by random fault runs or, if those would take too long, by a golden script.
//!
//! The test prints the seed and the assertion that find each bug, and the first script whose trace changes.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::thread;

use sunstar_raft::Bug;

use crate::scripts;
use crate::storm::Storm;

/// The number of seeds within which a planted bug must be found. They take about a minute.
const PATIENCE: u64 = 25_000;

/// The number of seeds to try for a planted bug that a script has already found.
const CURIOSITY: u64 = 100;

thread_local! {
    /// The message of this thread's last panic.
    static SAID: RefCell<String> = const { RefCell::new(String::new()) };
}

#[test]
fn planted_bugs_are_all_found() {
    // The panic hook is process-wide, and other tests run concurrently.
    let (hunter, usual) = (thread::current().id(), panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() == hunter {
            SAID.with(|said| *said.borrow_mut() = said_by(info));
        } else {
            usual(info);
        }
    }));
    let wanted = std::env::var("SUNSTAR_RAFT_BUG").unwrap_or_default();
    let bugs = Bug::ALL.iter().filter(|bug| format!("{bug:?}").contains(&wanted));
    println!("{:<30} {:>6}  script / law or assertion", "bug", "seed");
    let missed: Vec<_> = bugs.filter(|bug| !is_found(**bug)).collect();
    _ = panic::take_hook();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Returns whether a script or a seed finds the bug, and prints which.
fn is_found(bug: Bug) -> bool {
    let script = scripts::one_that_differs(&|config| config.planted = Some(bug));
    let patience = if script.is_some() { CURIOSITY } else { PATIENCE };
    SAID.with(RefCell::take);
    let found = (0..patience).find(|&seed| fails(bug, seed));
    let name = format!("{bug:?}");
    let seed = found.map_or("-".to_owned(), |seed| seed.to_string());
    let (by_script, said) = (script.as_deref().unwrap_or("-"), SAID.with(RefCell::take));
    println!("{name:<30} {seed:>6}  {by_script} / {said}");
    found.is_some() || script.is_some()
}

fn fails(bug: Bug, seed: u64) -> bool {
    let storm = AssertUnwindSafe(|| {
        let mut storm = Storm::new(seed);
        for node in &mut storm.world.nodes {
            node.config.planted = Some(bug);
        }
        storm.weather();
    });
    panic::catch_unwind(storm).is_err()
}

/// Formats the location and the first line of a panic message.
fn said_by(info: &panic::PanicHookInfo<'_>) -> String {
    let text = info.payload_as_str().unwrap_or_default();
    let place = info.location().map(|place| {
        let file = place.file().rsplit('/').next().unwrap_or_default();
        format!("{file}:{}", place.line())
    });
    let line: String = text.lines().next().unwrap_or_default().chars().take(90).collect();
    format!("{} {line}", place.unwrap_or_default())
}
