//! Runs steps in two queues, foreground and background, and prints how long each took.
//!
//! Each step is a worker process that leads a process group. The worker ends its group when its standard input
//! closes, so no compiler or node outlives the runner, however the runner ends.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::{Signal, kill_current_process_group};

use crate::step::{Budget, Context, Step};

/// The policy for the remaining steps after one fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnFailure {
    Stop,
    GoOn,
}

/// How a step ended.
struct Outcome {
    step: Step,
    took: Duration,
    has_passed: bool,
}

/// Runs `steps`, and fails if any of them does.
pub(crate) fn run(context: &Context, steps: &[Step], on_failure: OnFailure) -> Result<()> {
    let began = Instant::now();
    let logs = context.shell.create_dir(context.path("logs"))?;
    // A step may rebuild this program; the link in /proc stays valid.
    let program = PathBuf::from(format!("/proc/{}/exe", std::process::id()));
    let (sender, receiver) = mpsc::channel();
    for is_background in [false, true] {
        let steps = steps.iter().filter(|step| step.is_background == is_background).copied();
        let (program, logs, sender) = (program.clone(), logs.clone(), sender.clone());
        let queue =
            Queue { steps: steps.collect(), budget: context.budget, on_failure, program, logs };
        thread::spawn(move || queue.run(&sender));
    }
    drop(sender);

    let mut outcomes = Vec::new();
    for outcome in receiver {
        let has_passed = outcome.has_passed;
        outcomes.push(outcome);
        if !has_passed && on_failure == OnFailure::Stop {
            break;
        }
    }
    sum_up(&outcomes, began.elapsed(), context.budget)
}

/// Runs `steps` in this process, for a runner that holds its standard input.
pub(crate) fn work(context: &Context, steps: &[Step]) -> Result<()> {
    thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        let _ = kill_current_process_group(Signal::TERM);
    });
    steps.iter().try_for_each(|step| (step.run)(context))
}

/// Steps that run one after another.
struct Queue {
    steps: Vec<Step>,
    budget: Budget,
    on_failure: OnFailure,
    program: PathBuf,
    /// The folder for the output of background steps.
    logs: PathBuf,
}

impl Queue {
    fn run(&self, outcomes: &mpsc::Sender<Outcome>) {
        let mut left = Duration::from_mins(self.budget.minutes);
        for (position, &step) in self.steps.iter().enumerate() {
            let began = Instant::now();
            let has_passed = self
                .start_and_wait(step, share(left, &self.steps[position..]))
                .unwrap_or_else(|error| {
                    eprintln!("cannot run `{}`: {error}", step.name);
                    false
                });
            let took = began.elapsed();
            if step.is_background && !has_passed {
                let log = fs::read(self.logs.join(step.name)).unwrap_or_default();
                println!("\n=== {}: {}\n{}", step.name, step.about, String::from_utf8_lossy(&log));
            }
            println!("=== {}: {} after {} s", step.name, verdict(has_passed), took.as_secs());
            left = left.saturating_sub(took);
            let is_heard = outcomes.send(Outcome { step, took, has_passed }).is_ok();
            if !is_heard || (!has_passed && self.on_failure == OnFailure::Stop) {
                return;
            }
        }
    }

    fn start_and_wait(&self, step: Step, minutes: u64) -> std::io::Result<bool> {
        let mut command = if step.is_background {
            let log = File::create(self.logs.join(step.name))?;
            let mut command = Command::new("nice");
            command.args(["-n", "19"]).arg(&self.program).stdout(log.try_clone()?).stderr(log);
            command
        } else {
            println!("\n=== {}: {}", step.name, step.about);
            Command::new(&self.program)
        };
        command.args([step.name, "--worker"]);
        command.args([format!("--minutes={minutes}"), format!("--seed={}", self.budget.seed)]);
        let mut worker = command.stdin(Stdio::piped()).process_group(0).spawn()?;
        // `wait` would close the worker's standard input.
        let _input = worker.stdin.take();
        Ok(worker.wait()?.success())
    }
}

/// The whole minutes of `left` that are due to the first of `steps`; at least one.
fn share(left: Duration, steps: &[Step]) -> u64 {
    let weights: u64 = steps.iter().map(|step| step.weight).sum();
    let seconds = (left.as_secs() * steps[0].weight).checked_div(weights).unwrap_or(0);
    ((seconds + 30) / 60).max(1)
}

fn sum_up(outcomes: &[Outcome], took: Duration, budget: Budget) -> Result<()> {
    println!();
    for Outcome { step, took, has_passed } in outcomes {
        let place = if step.is_background { ", in the background" } else { "" };
        println!("{:>6} s  {:<16}{}{place}", took.as_secs(), step.name, verdict(*has_passed));
    }
    println!("{:>6} s  in all", took.as_secs());
    let failed = outcomes.iter().filter(|outcome| !outcome.has_passed);
    let names = failed.clone().map(|outcome| outcome.step.name).collect::<Vec<_>>().join(" ");
    let Budget { minutes, seed } = budget;
    let is_seeded = failed.into_iter().any(|outcome| outcome.step.weight > 0);
    let options =
        if is_seeded { format!(" --seed {seed} --minutes {minutes}") } else { String::new() };
    ensure!(names.is_empty(), "failed: {names}. To run that again: cargo xtask {names}{options}");
    Ok(())
}

fn verdict(has_passed: bool) -> &'static str {
    if has_passed { "passed" } else { "FAILED" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_that_is_left_is_shared_by_weight() {
        let steps = [3, 0, 1].map(|weight| Step::new("", "", |_| Ok(())).with_weight(weight));
        assert_eq!(share(Duration::from_mins(40), &steps), 30);
        assert_eq!(share(Duration::from_mins(7), &steps[2..]), 7);
        assert_eq!(share(Duration::ZERO, &steps), 1);
        assert_eq!(share(Duration::from_mins(40), &steps[1..2]), 1);
    }
}
