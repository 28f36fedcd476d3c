//! Searches every order of events within small scopes, on the code that ships. See `docs/contributing/search.md`.

mod commit;
mod covering;
mod lanes;
mod machines;
mod moves;
mod raft;
mod scope;
mod script;
mod search;
#[cfg(test)]
mod tests;
mod world;

use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;
use std::{env, fs, thread};

use clap::Parser;

use crate::search::{Report, Search, Verdict};

/// Searches every order of events within small scopes
#[derive(Parser)]
struct Arguments {
    /// Search only the scopes whose names begin so
    names: Vec<String>,
    /// Give up on a scope after this many states
    #[arg(long, default_value_t = 10_000_000)]
    states_max: usize,
    /// Print the scopes with their bounds, and search nothing
    #[arg(long)]
    list: bool,
}

fn scopes() -> Vec<Box<dyn Search>> {
    fn boxed(scopes: Vec<impl Search + 'static>) -> impl Iterator<Item = Box<dyn Search>> {
        scopes.into_iter().map(|it| Box::new(it) as _)
    }
    let own = boxed(lanes::scopes()).chain(boxed(commit::scopes())).chain(boxed(moves::scopes()));
    boxed(raft::scopes::all()).chain(own).collect()
}

fn main() -> ExitCode {
    let Arguments { names, states_max, list } = Arguments::parse();
    let mut scopes = scopes();
    let fits = |scope: &dyn Search, part: &String| scope.name().starts_with(part);
    if let Some(name) = names.iter().find(|part| !scopes.iter().any(|it| fits(it.as_ref(), part))) {
        eprintln!("no scope begins with `{name}`: see --list");
        return ExitCode::FAILURE;
    }
    scopes.retain(|it| names.is_empty() || names.iter().any(|part| fits(it.as_ref(), part)));
    let has_passed = match &scopes[..] {
        _ if list => {
            for scope in &scopes {
                println!("{:28} {}", scope.name(), scope.bounds());
            }
            true
        }
        [scope] => search_here(scope.as_ref(), states_max),
        _ => search_in_processes(&scopes, states_max),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Gives each scope a process, so that its memory is measured alone and given back.
fn search_in_processes(scopes: &[Box<dyn Search>], states_max: usize) -> bool {
    let (next, passed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(scope) = scopes.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut command = Command::new(env::current_exe().expect("the program has a path"));
            command.args([scope.name(), "--states-max", &states_max.to_string()]);
            passed
                .fetch_add(command.status().is_ok_and(|it| it.success()).into(), Ordering::Relaxed);
        }
    };
    let cpus = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|threads| (0..cpus).for_each(|_| drop(threads.spawn(work))));
    let passed = passed.into_inner();
    println!("{passed} of {} scopes are complete and sound", scopes.len());
    passed == scopes.len()
}

#[expect(clippy::disallowed_methods, reason = "the time is only reported")]
fn search_here(scope: &dyn Search, states_max: usize) -> bool {
    let started = Instant::now();
    let Report { states, depth, verdict } = scope.run(states_max);
    let (name, seconds, mib) = (scope.name(), started.elapsed().as_secs_f64(), peak_mib());
    let outcome = match &verdict {
        Verdict::Complete => "complete".to_owned(),
        Verdict::CutShort => "CUT SHORT, which proves nothing".to_owned(),
        Verdict::Missed(goals) => format!("NEVER REACHES {goals:?}"),
        Verdict::Fault { law, script } => {
            let lines: Vec<_> = script.iter().map(String::as_str).collect();
            assert_eq!(scope.replay(&lines), Ok(Some(law.clone())), "the script must show it too");
            format!("FAULT\n# {}\nscope {name}\n{}\n", law.replace('\n', "\n# "), script.join("\n"))
        }
    };
    println!(
        "{name:28} {states:>10} states {depth:>3} deep {seconds:>6.1} s {mib:>5} MiB  {outcome}"
    );
    verdict == Verdict::Complete
}

fn peak_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status
        .lines()
        .find_map(|it| it.strip_prefix("VmHWM:")?.strip_suffix("kB")?.trim().parse().ok());
    kib.unwrap_or(0_u64) >> 10
}
