//! Checks that every planted bug is found by random fault runs or, if those would take too long, by a golden script.
//!
//! The test prints the seed and the assertion that find each bug, and the first script whose trace changes.

use std::cell::RefCell;
use std::panic;
use std::path::Path;
use std::thread;

use sunstar_base::planted::is_wanted;
use sunstar_raft::planted::{BUGS, Bug, CHOSEN};

use super::{run, scripts_under};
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
    assert_eq!(script_that_differs(), None, "it differs without any bug");
    // The panic hook is process-wide, and other tests run concurrently.
    let (hunter, usual) = (thread::current().id(), panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() == hunter {
            SAID.with(|said| *said.borrow_mut() = said_by(info));
        } else {
            usual(info);
        }
    }));
    let bugs = BUGS.iter().filter(|it| is_wanted(it.0)).map(|it| &it.1);
    println!("{:<30} {:>6}  script / law or assertion", "bug", "seed");
    let missed: Vec<_> = bugs.filter(|bug| !is_found(**bug)).collect();
    _ = panic::take_hook();
    assert!(missed.is_empty(), "not found: {missed:?}");
}

/// Returns whether a script or a seed finds the bug, and prints which.
fn is_found(bug: Bug) -> bool {
    CHOSEN.set(Some(bug));
    let script = script_that_differs();
    let patience = if script.is_some() { CURIOSITY } else { PATIENCE };
    SAID.with(RefCell::take);
    let found = (0..patience).find(|&seed| fails(seed));
    let name = format!("{bug:?}");
    let seed = found.map_or("-".to_owned(), |seed| seed.to_string());
    let (by_script, said) = (script.as_deref().unwrap_or("-"), SAID.with(RefCell::take));
    println!("{name:<30} {seed:>6}  {by_script} / {said}");
    found.is_some() || script.is_some()
}

/// Returns the name of a script whose trace has changed.
fn script_that_differs() -> Option<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/scripts/raft");
    let path = scripts_under(&root).into_iter().find(|path| {
        let text = std::fs::read_to_string(path).expect("readable");
        panic::catch_unwind(|| run(&text)).map_or(true, |trace| trace != text)
    })?;
    path.file_stem().map(|name| name.to_string_lossy().into_owned())
}

fn fails(seed: u64) -> bool {
    panic::catch_unwind(|| _ = Storm::new(seed).run()).is_err()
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
