//! Searches for bugs with fresh random seeds. Fix each failure, and add a deterministic test for it to the gate.

use std::time::{Duration, Instant, SystemTime};

use anyhow::Result;
use xshell::cmd;

use crate::step::{Budget, Context, Step};
use crate::{builds, full, planted, programs};

pub(crate) const STEPS: &[Step] = &[
    Step::new(
        "planted",
        "The test suites find each planted bug that is theirs",
        planted::hunt_with_suites,
    ),
    Step::new(
        "planted-search",
        "The search finds those that harm safety",
        planted::hunt_with_search,
    ),
    Step::new("planted-sim", "The simulator finds the others", planted::hunt_with_simulator),
    Step::new("fuzz", "Mutated input for every parser", fuzz).with_weight(3),
    Step::new("fresh-storms", "Fresh storms over the Raft library and over reactors", storms)
        .with_weight(2),
    Step::new("fresh-likeness", "Fresh random commands beside Redis", likeness).with_weight(1),
    Step::new("starts", "Many starts of a node, of which none may hang", starts).with_weight(1),
    Step::new("nemesis", "Random faults against real nodes; needs root", nemesis).with_weight(2),
    Step::new("sieges", "Fresh simulated clusters under a lasting fault", sieges).with_weight(2),
    Step::new("lives", "Fresh lives of two simulated clusters", lives).with_weight(3),
    Step::new("calm", "Fresh simulated clusters without faults, and so without retries", calm)
        .with_weight(2),
    Step::new("fresh-seeds", "Fresh simulated clusters under storms", seeds).with_weight(9),
];

/// The upper bound of starting seeds, low enough that counting up cannot overflow.
pub(crate) const SEED_END: u64 = 1 << 48;

/// Returns a starting seed far enough from earlier ones that searches do not overlap.
pub(crate) fn fresh_seed() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_secs() * 10_000 % SEED_END
}

fn fuzz(context: &Context) -> Result<()> {
    let Budget { minutes, seed } = context.budget;
    let command = builds::tests(context, "--test fuzz -- --nocapture");
    let command = command.env("SUNSTAR_FUZZ_SECONDS", (minutes * 60).to_string());
    Ok(command.env("SUNSTAR_FUZZ_SEED", seed.to_string()).run()?)
}

fn storms(context: &Context) -> Result<()> {
    builds::tests(context, "--no-run --test raft --test reactor").run()?;
    in_rounds(context, 500, |first| full::storms(context, first..first + 500, first..first + 25))
}

fn likeness(context: &Context) -> Result<()> {
    in_rounds(context, 1, |seed| full::likeness(context, &["--seed", &seed.to_string()]))
}

fn starts(context: &Context) -> Result<()> {
    let server = builds::server(context)?;
    in_rounds(context, 1, |_| {
        let command = builds::tests(context, "--test cluster starts:: -- --skip cases::");
        Ok(command
            .env("SUNSTAR_TESTBED_PROGRAM", &server)
            .env("SUNSTAR_TESTBED_STARTS", "100")
            .run()?)
    })
}

/// The run reports recovery times, whose target is 5 s. The check allows 20 s for shared disks and CPUs.
fn nemesis(context: &Context) -> Result<()> {
    programs::need_root("network namespaces and loop devices")?;
    programs::debian(context, full::DISK_TOOLS)?;
    programs::debian(context, &[("faketime", "faketime"), ("nft", "nftables")])?;
    let (nemesis, server) = (builds::tool(context, "sunstar-nemesis")?, builds::server(context)?);
    let (minutes, seed) = (context.budget.minutes.to_string(), context.budget.seed.to_string());
    cmd!(
        context.shell,
        "{nemesis} --minutes {minutes} --seed {seed} --live-within 20 --server {server}"
    )
    .run()?;
    Ok(())
}

/// Any 51 consecutive seeds cover every kind of lasting fault.
fn sieges(context: &Context) -> Result<()> {
    simulate(context, 51, &["--siege", "any"])
}

fn lives(context: &Context) -> Result<()> {
    simulate(context, 48, &["--lives"])
}

/// Any 128 consecutive seeds cover every combination of settings.
fn calm(context: &Context) -> Result<()> {
    simulate(context, 128, &["--calm"])
}

fn seeds(context: &Context) -> Result<()> {
    simulate(context, 100, &[])
}

/// The first seeds of each round run twice, which shows that a seed decides everything.
fn simulate(context: &Context, count: u64, arguments: &[&str]) -> Result<()> {
    let simulator = builds::simulator(context)?;
    in_rounds(context, count, |first| {
        let middle = first + count / 12;
        let (twice, once) = (format!("{first}..{middle}"), format!("{middle}..{}", first + count));
        cmd!(context.shell, "{simulator} --seeds {twice} {arguments...}").run()?;
        Ok(cmd!(context.shell, "{simulator} --seeds {once} --once {arguments...}").run()?)
    })
}

/// Calls `round` with the first of `count` unused seeds, until the budget is spent.
fn in_rounds(context: &Context, count: u64, round: impl Fn(u64) -> Result<()>) -> Result<()> {
    let Budget { minutes, seed } = context.budget;
    let (began, mut next) = (Instant::now(), seed);
    while began.elapsed() < Duration::from_mins(minutes) {
        round(next)?;
        next += count;
    }
    println!("nothing found in {} rounds from seed {seed}", (next - seed) / count);
    Ok(())
}
