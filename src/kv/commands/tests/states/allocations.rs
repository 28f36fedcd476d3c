//! Measures the allocations of every command when it, or its arguments, are repeated on large values with little memory.
//!
//! - Peak memory stays far below one copy of the value per repeat, whether the command succeeds or exceeds a limit.
//! - Afterwards all memory that the state machines do not account for is freed.

use fastrand::Rng;
use sunstar_base::ClusterVersion;
use sunstar_generator::{Fixture, GeneratedCommand, KEYS_MAX};

use super::gateway::{CommandForm, Request, Route};
use super::groups::{self, KeySetup, ResourceLimit, TestGroups};
use super::rehearsals::run_at_gateway;
use super::{PrintOnPanic, SAMPLE_ATTEMPTS_MAX, for_each_command};

const REPEAT_COUNT: usize = 400;

/// A low memory limit, with an instruction limit high enough to copy the large value once per repetition.
const LOW_MEMORY_LIMITS: ResourceLimit =
    ResourceLimit::MemoryAndWork { memory_limit_bytes: 256 << 10, instructions: 5_000_000 };

/// The allowed peak memory. Replies up to 2 MiB are not counted, and a transaction makes a few copies of them.
const PEAK_BYTES_MAX: u64 = 16 << 20;
const _: () = assert!(3 * PEAK_BYTES_MAX < 2 * (REPEAT_COUNT * Fixture::LARGE_BYTES) as u64);

/// The unaccounted bytes that may remain after a call: reusable buffers and the Lua interpreter.
const UNACCOUNTED_BYTES_MAX: i64 = 512 << 10;

/// How many random argument lists to try per command. One is too few: with `NX`, say, repeating it may do nothing.
const SAMPLES_PER_COMMAND: usize = 4;

#[derive(Clone, Copy, Debug)]
enum ExecutionPath {
    Routed(Route),
    AtGateway,
}

const EXECUTION_PATHS: [ExecutionPath; 3] = [
    ExecutionPath::Routed(Route::OneGroup),
    ExecutionPath::Routed(Route::CrossGroup(KEYS_MAX)),
    ExecutionPath::AtGateway,
];

#[test]
fn repeated_arguments_use_bounded_memory() {
    for_each_command(CommandForm::Plain, check_repeated_arguments, |row| {
        !row.keys.is_empty() && (row.synopsis.contains("...") || row.name.contains("rand"))
    });
}

#[test]
fn repeated_commands_in_multi_use_bounded_memory() {
    for_each_command(CommandForm::Multi, check_repeated_command, |row| !row.keys.is_empty());
}

#[test]
fn repeated_commands_in_a_script_use_bounded_memory() {
    for_each_command(CommandForm::Script, check_repeated_command, |row| !row.keys.is_empty());
}

fn check_repeated_arguments(template: &Request, random: &mut Rng) {
    for draw in 0..SAMPLES_PER_COMMAND {
        let request = valid_request(template, REPEAT_COUNT, random);
        // Also test cluster version 5, whose logs must stay replayable. It does the work again for each repeated argument.
        check_memory_use(&request, ClusterVersion::FIFTH, EXECUTION_PATHS[0]);
        if let Some(&path) = EXECUTION_PATHS.get(draw) {
            check_memory_use(&request, ClusterVersion::NEWEST, path);
        }
    }
}

fn check_repeated_command(template: &Request, random: &mut Rng) {
    let mut request = valid_request(template, 2, random);
    request.repeat_count = REPEAT_COUNT;
    let path = EXECUTION_PATHS[random.usize(..EXECUTION_PATHS.len())];
    check_memory_use(&request, ClusterVersion::NEWEST, path);
}

/// Generates a request like `template`, preferring one that succeeds when tried with only two repeats. There may be
/// none, because numeric commands reject the large test values.
fn valid_request(template: &Request, repeats: usize, random: &mut Rng) -> Request {
    let draw = |seed, repeats, form| {
        let (row, mut random) = (template.generated.command, Rng::with_seed(seed));
        let keys = &groups::key_names();
        let sample = GeneratedCommand::generate_with_repeated_args(row, keys, repeats, &mut random);
        Request::new(sample, form, &mut random)
    };
    let is_valid = |&seed: &u64| {
        let request = draw(seed, 2, template.form);
        let mut groups = populated_groups(&request, ClusterVersion::NEWEST, EXECUTION_PATHS[0]);
        request.send(&mut groups, Route::OneGroup).is_some_and(|reply| !request.is_error(&reply))
    };
    let seed =
        std::iter::repeat_with(|| random.u64(..)).take(SAMPLE_ATTEMPTS_MAX / 8).find(is_valid);
    draw(seed.unwrap_or_default(), repeats, template.form)
}

fn populated_groups(request: &Request, version: ClusterVersion, path: ExecutionPath) -> TestGroups {
    let is_direct = matches!(path, ExecutionPath::Routed(Route::OneGroup));
    let mut groups = TestGroups::new(version, !is_direct, false);
    for key in 0..request.key_count() {
        groups.set_up_key(key, KeySetup::Populated, request.generated.fixture, false);
    }
    groups.advance_clock();
    groups
}

fn check_memory_use(request: &Request, version: ClusterVersion, path: ExecutionPath) {
    let words = &request.generated.words;
    let _named =
        PrintOnPanic((version, path, &words[..words.len().min(12)], request.generated.fixture));
    let mut groups = populated_groups(request, version, path);
    let before = groups.memory_bytes().cast_signed();
    groups.resource_limit = Some(LOW_MEMORY_LIMITS);
    let heap = allocation_counter::measure(|| {
        match path {
            ExecutionPath::Routed(route) => _ = request.send(&mut groups, route),
            ExecutionPath::AtGateway => {
                let call = request.encode_call(&groups, 0);
                run_at_gateway(&mut groups, call);
            }
        }
        groups.free_garbage();
    });
    assert!(heap.bytes_max < PEAK_BYTES_MAX, "its peak is {} bytes", heap.bytes_max);
    assert!(!groups.has_read_buffers(), "it has left a scratch copy");
    let grown = groups.memory_bytes().cast_signed() - before;
    // A session's cached reply is in a buffer that grows by doubling, so allow twice the accounted growth.
    let uncounted = heap.bytes_current - grown - grown.max(0);
    let is_bounded = uncounted < UNACCOUNTED_BYTES_MAX;
    assert!(is_bounded, "it keeps {uncounted} bytes more than the states count");
    groups.check_quiescent();
}
