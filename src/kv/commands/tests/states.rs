//! Runs every command against every key state.
//!
//! Commands are drawn from the table. Each is sent in every form and by several routes (`gateway`), while each of its keys
//! is in turn absent, expired, of another type or out of reach, and while memory or a limit is short (`groups`).
//!
//! - A refusal changes nothing, and the command succeeds once the cause is gone.
//! - A success has the reply and leaves the keys that it would in one undisturbed group.
//!
//! `SUNSTAR_STATES=1..100` runs other seeds, and `SUNSTAR_STATES_ONLY=blpop,sort` only some commands.

mod allocations;
mod blocked_clients;
mod gateway;
mod groups;
mod rehearsals;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;

use fastrand::Rng;
use sunstar_base::resp::{Protocol, convert};
use sunstar_commands::{Categories, Command, CommandTip, Flags, Id};
use sunstar_generator::{GeneratedCommand, KEYS_MAX, state_machine_commands};
use sunstar_store::encoding::content_hash;

use self::InjectedFault::LowResourceLimit;
use self::gateway::{CommandForm, Request, Route};
use self::groups::{
    KEY_ACCESS_FAULTS, KeySetup, KeyUnavailableReason, ResourceLimit, TestGroups, ValuesByKey,
};

/// The number of random attempts within which valid arguments must be found for each command.
const SAMPLE_ATTEMPTS_MAX: usize = 200;

type InitialKeyStates = [KeySetup; KEYS_MAX];

const ALL_KEYS_POPULATED: InitialKeyStates = [KeySetup::Populated; KEYS_MAX];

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
fn exactly_once_commands_handle_every_key_state() {
    check_all_commands(CommandForm::ExactlyOnce);
}

/// A cross-group transaction must give the same result as in one group, whichever way it is executed.
#[test]
fn per_group_transactions_match_a_single_group() {
    let compare = |request: &Request, random: &mut Rng| {
        let fault_free =
            key_setups_to_test(request, random).into_iter().filter(|it| it.1.is_none());
        for (setups, _) in fault_free.chain([(ALL_KEYS_POPULATED, None)]) {
            let is_colocated = random.u8(..3) == 0;
            let _named = PrintOnPanic((setups, is_colocated));
            let mut groups = request.set_up_groups(Route::OneGroup, setups);
            groups.advance_clock();
            let call = request.encode_call(&groups, 0);
            let reply = rehearsals::try_in_groups_then_gateway(&mut groups, call, is_colocated)
                .expect("nothing is in its way");
            let seen = setups
                .map(|setup| if setup == KeySetup::Expired { KeySetup::Absent } else { setup });
            assert_eq!(Outcome::new(request, &reply, &groups), run_without_fault(request, seen));
        }
    };
    for form in [CommandForm::Multi, CommandForm::Script] {
        for_each_command(form, compare, |row| !row.keys.is_empty());
    }
}

#[derive(Clone, Copy, Debug)]
enum InjectedFault {
    /// A lock or migration that blocks access to the slot of the key with this index.
    UnavailableKey(usize, KeyUnavailableReason),
    LowResourceLimit(ResourceLimit),
}

/// A command's reply and resulting keys, without the parts that may legitimately vary.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    reply: Vec<String>,
    values_by_key: ValuesByKey,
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
    assert!(state_machine_commands().any(is_named), "SUNSTAR_STATES_ONLY names no command on keys");
    for seed in seeds_from_env() {
        let commands = state_machine_commands();
        for row in commands.filter(|row| wanted(row) && is_named(row) && form.supports_command(row))
        {
            let trial = || {
                // The seed depends on the command's name, so adding a command does not change the other commands' cases.
                let case_seed = content_hash::of_bytes(seed, format!("{row:?}{form:?}").as_bytes());
                let mut random = Rng::with_seed(case_seed);
                let request =
                    Request::new(random_valid_command(row, &mut random), form, &mut random);
                let _named = PrintOnPanic((seed, &request));
                test(&request, &mut random);
            };
            failed.extend(std::panic::catch_unwind(trial).is_err().then_some((seed, row)));
        }
    }
    assert!(failed.is_empty(), "seeds and commands that fail: {failed:?}");
}

fn check_all_commands(form: CommandForm) {
    for_each_command(form, check_all_key_states, |_| true);
}

fn random_valid_command(row: &'static Command, random: &mut Rng) -> GeneratedCommand {
    let mut error = String::new();
    for _ in 0..SAMPLE_ATTEMPTS_MAX {
        let sample = GeneratedCommand::random(row, &groups::key_names(), random);
        let _named = PrintOnPanic(sample.words.clone());
        let runs_alone = CommandForm::Plain.supports_command(row);
        let form = if runs_alone { CommandForm::Plain } else { CommandForm::Script };
        let request = Request::new(sample, form, random);
        let mut groups = request.set_up_groups(Route::OneGroup, ALL_KEYS_POPULATED);
        let reply = request.send(&mut groups, Route::OneGroup).expect("nothing is in its way");
        // As in Redis without an LFU policy, `OBJECT FREQ` always fails.
        if !request.is_error(&reply) || row.id == Id::OBJECT_FREQ {
            return request.generated;
        }
        error = format!("{:?}: {}", request.generated.words, super::reply_text(&reply));
    }
    panic!("{row:?} never succeeds: give it values in generator/values.rs. {error}");
}

fn check_all_key_states(request: &Request, random: &mut Rng) {
    let mut known = BTreeMap::new();
    let mut run_case = |route, setups: InitialKeyStates, fault| {
        let _named = PrintOnPanic((route, setups, fault));
        let seen =
            setups.map(|setup| if setup == KeySetup::Expired { KeySetup::Absent } else { setup });
        let expected = known.entry(seen).or_insert_with(|| run_without_fault(request, seen));
        assert_eq!(run_with_fault(request, route, setups, fault, expected), *expected);
    };
    let (states, mut routes) = (key_setups_to_test(request, random), request.routes());
    if is_keyspace_wide(request.generated.command) {
        // Keyspace-wide commands visit all slots, which is slow, so test each key state on only one execution path.
        run_case(Route::TxnLockingSlotRanges, ALL_KEYS_POPULATED, None);
        for (setups, fault) in states {
            let route = match fault {
                Some(LowResourceLimit(ResourceLimit::Instructions(_))) => {
                    Route::TxnLockingSlotRanges
                }
                _ => routes[random.usize(..routes.len())],
            };
            run_case(route, setups, fault);
        }
        return;
    }
    for &route in &routes[1..] {
        run_case(route, ALL_KEYS_POPULATED, None);
    }
    for (setups, fault) in states {
        random.shuffle(&mut routes[1..]);
        for &route in &routes[..3] {
            run_case(route, setups, fault);
        }
    }
}

fn key_setups_to_test(
    request: &Request,
    random: &mut Rng,
) -> Vec<(InitialKeyStates, Option<InjectedFault>)> {
    const MISSING_OR_WRONG_TYPE_KEYS: [KeySetup; 3] =
        [KeySetup::Absent, KeySetup::Expired, KeySetup::OtherType];
    let command = request.generated.command;
    // Commands like `KEYS` treat all keys alike, so it is enough to test each state on one random key.
    let one = random.usize(..KEYS_MAX);
    let keys = if is_keyspace_wide(command) { one..one + 1 } else { 0..request.key_count() };
    let with =
        |key, setup| std::array::from_fn(|at| if at == key { setup } else { KeySetup::Populated });
    let mut states = vec![([KeySetup::Absent; KEYS_MAX], None)];
    let mut faults = ResourceLimit::random_variants(random).map(LowResourceLimit).to_vec();
    for key in keys.clone() {
        states.extend(MISSING_OR_WRONG_TYPE_KEYS.map(|setup| (with(key, setup), None)));
        faults.extend(KEY_ACCESS_FAULTS.map(|fault| InjectedFault::UnavailableKey(key, fault)));
    }
    for fault in faults {
        let unusable = MISSING_OR_WRONG_TYPE_KEYS.get(random.usize(..9));
        let setup = unusable.copied().unwrap_or(KeySetup::Populated);
        states.push((with(random.usize(keys.clone()), setup), Some(fault)));
    }
    states.retain(|(setups, fault)| match command.id {
        // As in Redis, `DBSIZE` counts keys that have expired but are not removed yet.
        Id::DBSIZE => !setups.contains(&KeySetup::Expired),
        // As in Redis, a bit offset beyond the string size limit is an ordinary error, which rolls back no other command.
        Id::Bitmap(_) => !matches!(fault, Some(LowResourceLimit(ResourceLimit::StringBytes(_)))),
        _ => true,
    });
    states
}

fn run_without_fault(request: &Request, setups: InitialKeyStates) -> Outcome {
    let mut groups = request.set_up_groups(Route::OneGroup, setups);
    let before = groups.existing_test_keys();
    let reply = request.send(&mut groups, Route::OneGroup).expect("nothing is in its way");
    if request.is_error(&reply) || request.generated.command.is_read() {
        assert_eq!(groups.existing_test_keys(), before, "an error or a read has changed a key");
    }
    Outcome::new(request, &reply, &groups)
}

fn run_with_fault(
    request: &Request,
    route: Route,
    setups: InitialKeyStates,
    fault: Option<InjectedFault>,
    expected: &Outcome,
) -> Outcome {
    let mut groups = request.set_up_groups(route, setups);
    if let Some(fault) = fault {
        fault.inject(&mut groups);
    }
    groups.advance_clock();
    let (before, keys_before) = (groups.slot_hashes(), groups.values_by_key());
    // An exceeded limit or an unserved slot may be reported as an error reply, which counts as a rejection.
    let reply = request.send(&mut groups, route).filter(|reply| {
        reply[0] != b'-' || fault.is_none() || normalize(request, reply) == expected.reply
    });
    if reply.is_none() {
        assert!(fault.is_some(), "it is refused without a cause");
        assert_eq!(groups.slot_hashes(), before, "a refusal has changed something");
    } else if let Some(InjectedFault::UnavailableKey(key, access_fault)) = fault {
        // A multi-key command across groups may succeed anyway, because it may never need the inaccessible key.
        let may_pass = route.crosses_groups() && request.key_count() > 1;
        if matches!(access_fault, KeyUnavailableReason::Locked | KeyUnavailableReason::PipelineLock)
        {
            let name = (groups::KEYS[key].to_owned(), 0);
            let has_no_keys =
                request.generated.key_count == 0 && !is_keyspace_wide(request.generated.command);
            assert!(may_pass || has_no_keys, "it has used a key that is locked");
            let keys = groups.values_by_key();
            assert_eq!(keys.get(&name), keys_before.get(&name), "a locked key has changed");
        } else {
            assert!(may_pass, "it has used a slot that is out of reach");
            let hash = groups.slot_hashes()[key];
            assert_eq!(hash, before[key], "a slot that is out of reach has changed");
        }
    }
    groups.clear_faults();
    let reply = reply.or_else(|| request.send(&mut groups, route)).expect("it stays refused");
    if request.form == CommandForm::ExactlyOnce {
        let again = request.send(&mut groups, route).expect("a repeat is refused");
        assert_eq!(normalize(request, &again), normalize(request, &reply), "of a repeat");
    }
    Outcome::new(request, &reply, &groups)
}

impl InjectedFault {
    fn inject(self, groups: &mut TestGroups) {
        match self {
            Self::UnavailableKey(key, access_fault) => {
                groups.make_key_inaccessible(key, access_fault);
            }
            Self::LowResourceLimit(limit) => groups.resource_limit = Some(limit),
        }
    }
}

impl Outcome {
    fn new(request: &Request, reply: &[u8], groups: &TestGroups) -> Self {
        groups.check_quiescent();
        let mut values_by_key = groups.values_by_key();
        if request.generated.has_random_result() && !request.generated.command.is_read() {
            for value in values_by_key.values_mut() {
                value.dump.clear();
            }
        }
        Self { reply: normalize(request, reply), values_by_key }
    }
}

/// Splits a reply into lines, dropping whatever may differ between two correct replies.
fn normalize(request: &Request, reply: &[u8]) -> Vec<String> {
    let (command, mut resp3) = (request.generated.command, Vec::new());
    convert(reply, Protocol::Resp3, &mut resp3).expect("one whole reply");
    // Compare blocking commands in RESP3, because RESP2 has different nulls for a timeout and a non-blocking attempt.
    let text = String::from_utf8_lossy(if command.has(Flags::BLOCKING) { &resp3 } else { reply });
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    if command.id == Id::SCAN {
        // The size of a `SCAN` page depends on how the slots are split into ranges.
        lines.truncate(1);
    } else if request.generated.has_random_result() && !request.is_error(reply) {
        lines.fill(String::new());
    } else if command.tips.contains(&CommandTip("nondeterministic_output_order")) {
        lines.sort();
    }
    lines
}

fn is_keyspace_wide(row: &'static Command) -> bool {
    row.keys.is_empty() && row.categories().contains(Categories::KEYSPACE)
}
