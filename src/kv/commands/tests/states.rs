//! Runs every command against every key state.
//!
//! Commands are drawn from the table. Each is sent in every form and by several routes (`gateway`), while each of its keys
//! is in turn absent, expired, of another type or out of reach, and while memory or a limit is short (`groups`).
//!
//! - A refusal changes nothing, and the command succeeds once the cause is gone.
//! - A success has the reply and leaves the keys that it would in one undisturbed group.
//!
//! `SUNSTAR_STATES=1..100` runs other seeds, and `SUNSTAR_STATES_ONLY=blpop,sort` only some commands.

mod gateway;
mod groups;
mod rehearsing;
mod repeating;
mod waiting;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;

use fastrand::Rng;
use sunstar_base::resp::{Protocol, convert};
use sunstar_commands::{Categories, Command, CommandTip, Flags, Id};
use sunstar_generator::{KEYS_MAX, Sample, group_commands};
use sunstar_store::encoding::content_hash;

use self::gateway::{CommandForm, Request, Route};
use self::groups::{AccessFault, KEY_ACCESS_FAULTS, Resource, Setup, TestGroups, ValuesByKey};

/// The number of random attempts within which valid arguments must be found for each command.
const SAMPLE_ATTEMPTS_MAX: usize = 200;

type KeyStates = [Setup; KEYS_MAX];

const ALL_POPULATED: KeyStates = [Setup::Populated; KEYS_MAX];

#[test]
fn standalone_commands_handle_every_key_state() {
    check_all_commands(CommandForm::Plain);
}

#[test]
fn commands_in_multi_handle_every_key_state() {
    check_all_commands(CommandForm::Multi);
}

#[test]
fn commands_in_scripts_handle_every_key_state() {
    check_all_commands(CommandForm::Script);
}

#[test]
fn commands_under_once_handle_every_key_state() {
    check_all_commands(CommandForm::Once);
}

/// The result must match a single group's, whether a call is prepared, run at commit, or run at the gateway.
#[test]
fn per_group_transactions_match_a_single_group() {
    let compare = |request: &Request, random: &mut Rng| {
        let fault_free = key_states(request, random).into_iter().filter(|it| it.1.is_none());
        for (fills, _) in fault_free.chain([(ALL_POPULATED, None)]) {
            let is_beside = random.u8(..3) == 0;
            let _named = PrintOnPanic((fills, is_beside));
            let mut groups = request.set_up_groups(Route::Direct, fills);
            groups.advance_clock();
            let call = request.encode_call(&groups, 0);
            let reply = rehearsing::run_delegated(&mut groups, call, is_beside)
                .expect("nothing is in its way");
            let seen = fills.map(|fill| if fill == Setup::Expired { Setup::Absent } else { fill });
            assert_eq!(Outcome::new(request, &reply, &groups), run_without_fault(request, seen));
        }
    };
    for form in [CommandForm::Multi, CommandForm::Script] {
        for_each_command(form, compare, |row| !row.keys.is_empty());
    }
}

#[derive(Clone, Copy, Debug)]
enum InjectedFault {
    /// An obstacle, such as a lock or a migration, in the slot of the key with this index.
    BlockedKey(usize, AccessFault),
    LowLimit(Resource),
}

/// A command's reply and resulting keys, without the parts that may legitimately vary.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    reply: Vec<String>,
    keys: ValuesByKey,
}

struct PrintOnPanic<T: Debug>(T);

impl<T: Debug> Drop for PrintOnPanic<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in {:?}", self.0);
        }
    }
}

fn seeds_from_env() -> Range<u64> {
    let text = std::env::var("SUNSTAR_STATES").unwrap_or_else(|_| "0..1".to_owned());
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    seeds.expect("SUNSTAR_STATES is a range of seeds, such as 1..100")
}

/// Runs `test` for each wanted command, and fails only at the end: the list of failures helps find the cause.
fn for_each_command(form: CommandForm, test: fn(&Request, &mut Rng), wanted: fn(&Command) -> bool) {
    let (only, mut failed) = (std::env::var("SUNSTAR_STATES_ONLY").ok(), Vec::new());
    let is_named = |row: &Command| {
        only.as_ref().is_none_or(|all| all.split(',').any(|name| row.is_named(name.as_bytes())))
    };
    assert!(group_commands().any(is_named), "SUNSTAR_STATES_ONLY names no command on keys");
    for seed in seeds_from_env() {
        for row in group_commands().filter(|row| wanted(row) && is_named(row) && form.supports(row))
        {
            let trial = || {
                // The seed depends on the command's name, so adding a command does not change the other commands' cases.
                let own = content_hash::of_bytes(seed, format!("{row:?}{form:?}").as_bytes());
                let mut random = Rng::with_seed(own);
                let request = Request::new(valid_sample(row, &mut random), form, &mut random);
                let _named = PrintOnPanic((seed, &request));
                test(&request, &mut random);
            };
            failed.extend(std::panic::catch_unwind(trial).is_err().then_some((seed, row)));
        }
    }
    assert!(failed.is_empty(), "seeds and commands that fail: {failed:?}");
}

fn check_all_commands(form: CommandForm) {
    for_each_command(form, check_all_states, |_| true);
}

fn valid_sample(row: &'static Command, random: &mut Rng) -> Sample {
    let mut error = String::new();
    for _ in 0..SAMPLE_ATTEMPTS_MAX {
        let sample = Sample::random(row, &groups::key_names(), random);
        let _named = PrintOnPanic(sample.words.clone());
        let form =
            if CommandForm::Plain.supports(row) { CommandForm::Plain } else { CommandForm::Script };
        let request = Request::new(sample, form, random);
        let mut groups = request.set_up_groups(Route::Direct, ALL_POPULATED);
        let reply = request.send(&mut groups, Route::Direct).expect("nothing is in its way");
        // As in Redis without an LFU policy, `OBJECT FREQ` always fails.
        if !request.is_error(&reply) || row.id == Id::OBJECT_FREQ {
            return request.sample;
        }
        error = format!("{:?}: {}", request.sample.words, super::reply_text(&reply));
    }
    panic!("{row:?} never succeeds: give it values in generator/values.rs. {error}");
}

fn check_all_states(request: &Request, random: &mut Rng) {
    let mut known = BTreeMap::new();
    let mut meet = |route, fills: KeyStates, disturbance| {
        let _named = PrintOnPanic((route, fills, disturbance));
        let seen = fills.map(|fill| if fill == Setup::Expired { Setup::Absent } else { fill });
        let expected = known.entry(seen).or_insert_with(|| run_without_fault(request, seen));
        assert_eq!(run_with_fault(request, route, fills, disturbance, expected), *expected);
    };
    let (states, mut routes) = (key_states(request, random), request.routes());
    if uses_keyspace(request.sample.command) {
        // Keyspace-wide commands are slow because they visit all slots, so test each key state by only one route.
        meet(Route::SlotRanges, ALL_POPULATED, None);
        for (fills, disturbance) in states {
            let is_short = matches!(disturbance, Some(InjectedFault::LowLimit(Resource::Work(_))));
            let route =
                if is_short { Route::SlotRanges } else { routes[random.usize(..routes.len())] };
            meet(route, fills, disturbance);
        }
        return;
    }
    for &route in &routes[1..] {
        meet(route, ALL_POPULATED, None);
    }
    for (fills, disturbance) in states {
        random.shuffle(&mut routes[1..]);
        for &route in &routes[..3] {
            meet(route, fills, disturbance);
        }
    }
}

fn key_states(request: &Request, random: &mut Rng) -> Vec<(KeyStates, Option<InjectedFault>)> {
    const UNUSABLE_STATES: [Setup; 3] = [Setup::Absent, Setup::Expired, Setup::OtherType];
    let command = request.sample.command;
    // Keyspace-wide commands treat all keys the same, so varying one key is enough.
    let one = random.usize(..KEYS_MAX);
    let keys = if uses_keyspace(command) { one..one + 1 } else { 0..request.key_count() };
    let with =
        |key, fill| std::array::from_fn(|at| if at == key { fill } else { Setup::Populated });
    let mut states = vec![([Setup::Absent; KEYS_MAX], None)];
    let mut disturbances = Resource::random_variants(random).map(InjectedFault::LowLimit).to_vec();
    for key in keys.clone() {
        states.extend(UNUSABLE_STATES.map(|fill| (with(key, fill), None)));
        disturbances
            .extend(KEY_ACCESS_FAULTS.map(|obstacle| InjectedFault::BlockedKey(key, obstacle)));
    }
    for disturbance in disturbances {
        let fill = UNUSABLE_STATES.get(random.usize(..9)).copied().unwrap_or(Setup::Populated);
        states.push((with(random.usize(keys.clone()), fill), Some(disturbance)));
    }
    states.retain(|(fills, disturbance)| match command.id {
        // As in Redis, `DBSIZE` counts keys that have expired but are not removed yet.
        Id::DBSIZE => !fills.contains(&Setup::Expired),
        // As in Redis, an offset beyond the longest string is an ordinary error, which undoes nothing around it.
        Id::Bitmap(_) => {
            !matches!(disturbance, Some(InjectedFault::LowLimit(Resource::StringBytes(_))))
        }
        _ => true,
    });
    states
}

fn run_without_fault(request: &Request, fills: KeyStates) -> Outcome {
    let mut groups = request.set_up_groups(Route::Direct, fills);
    let before = groups.named_keys();
    let reply = request.send(&mut groups, Route::Direct).expect("nothing is in its way");
    if request.is_error(&reply) || request.sample.command.is_read() {
        assert_eq!(groups.named_keys(), before, "an error or a read has changed a key");
    }
    Outcome::new(request, &reply, &groups)
}

fn run_with_fault(
    request: &Request,
    route: Route,
    fills: KeyStates,
    disturbance: Option<InjectedFault>,
    expected: &Outcome,
) -> Outcome {
    let mut groups = request.set_up_groups(route, fills);
    if let Some(disturbance) = disturbance {
        disturbance.inject(&mut groups);
    }
    groups.advance_clock();
    let (before, keys_before) = (groups.slot_hashes(), groups.keys());
    // An exceeded limit or an unserved slot may be reported as an error reply, which counts as a rejection.
    let reply = request.send(&mut groups, route).filter(|reply| {
        reply[0] != b'-' || disturbance.is_none() || normalize(request, reply) == expected.reply
    });
    if reply.is_none() {
        assert!(disturbance.is_some(), "it is refused without a cause");
        assert_eq!(groups.slot_hashes(), before, "a refusal has changed something");
    } else if let Some(InjectedFault::BlockedKey(key, obstacle)) = disturbance {
        // A cross-group command may succeed despite the blocked key, because it requests only the keys that it needs.
        let may_pass = route.crosses_groups() && request.key_count() > 1;
        if matches!(obstacle, AccessFault::Locked | AccessFault::PipelineLock) {
            let name = (groups::KEYS[key].to_owned(), 0);
            let has_no_keys =
                request.sample.key_count == 0 && !uses_keyspace(request.sample.command);
            assert!(may_pass || has_no_keys, "it has used a key that is locked");
            let keys = groups.keys();
            assert_eq!(keys.get(&name), keys_before.get(&name), "a locked key has changed");
        } else {
            assert!(may_pass, "it has used a slot that is out of reach");
            let hash = groups.slot_hashes()[key];
            assert_eq!(hash, before[key], "a slot that is out of reach has changed");
        }
    }
    groups.clear_faults();
    let reply = reply.or_else(|| request.send(&mut groups, route)).expect("it stays refused");
    if request.form == CommandForm::Once {
        let again = request.send(&mut groups, route).expect("a repeat is refused");
        assert_eq!(normalize(request, &again), normalize(request, &reply), "of a repeat");
    }
    Outcome::new(request, &reply, &groups)
}

impl InjectedFault {
    fn inject(self, groups: &mut TestGroups) {
        match self {
            Self::BlockedKey(key, obstacle) => groups.block_key(key, obstacle),
            Self::LowLimit(shortage) => groups.exhausted = Some(shortage),
        }
    }
}

impl Outcome {
    fn new(request: &Request, reply: &[u8], groups: &TestGroups) -> Self {
        groups.check_quiescent();
        let mut keys = groups.keys();
        if request.sample.picks_at_random() && !request.sample.command.is_read() {
            for value in keys.values_mut() {
                value.dump.clear();
            }
        }
        Self { reply: normalize(request, reply), keys }
    }
}

/// Splits a reply into lines, dropping whatever may differ between two correct replies.
fn normalize(request: &Request, reply: &[u8]) -> Vec<String> {
    let (command, mut resp3) = (request.sample.command, Vec::new());
    convert(reply, Protocol::Resp3, &mut resp3).expect("one whole reply");
    // Compare blocking commands in RESP3, because RESP2 has different nulls for a timeout and a non-blocking attempt.
    let text = String::from_utf8_lossy(if command.has(Flags::BLOCKING) { &resp3 } else { reply });
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    if command.id == Id::SCAN {
        // The size of a `SCAN` page depends on how the slots are split into ranges.
        lines.truncate(1);
    } else if request.sample.picks_at_random() && !request.is_error(reply) {
        lines.fill(String::new());
    } else if command.tips.contains(&CommandTip("nondeterministic_output_order")) {
        lines.sort();
    }
    lines
}

fn uses_keyspace(row: &'static Command) -> bool {
    row.keys.is_empty() && row.categories().contains(Categories::KEYSPACE)
}
