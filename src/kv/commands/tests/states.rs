//! Every command meets every state.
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
use sunstar_commands::{Categories, Command, Flags, Id, Tip};
use sunstar_generator::{self as generator, KEYS_MAX, Sample};

use self::gateway::{Form, Request, Route};
use self::groups::{Fill, Groups, Keys, OBSTACLES, Obstacle, Shortage};

/// Draws within which every row has to succeed.
const DRAWS_MAX: usize = 200;

type Fills = [Fill; KEYS_MAX];

const FILLED: Fills = [Fill::Suited; KEYS_MAX];

#[test]
fn alone() {
    meet_all(Form::Alone);
}

#[test]
fn in_multi() {
    meet_all(Form::Multi);
}

#[test]
fn in_a_script() {
    meet_all(Form::Script);
}

#[test]
fn under_once() {
    meet_all(Form::Once);
}

/// Whether a group prepares the call, runs it at the commit or leaves it to a rehearsal, all comes out as in one group.
#[test]
fn by_groups() {
    let compare = |request: &Request, random: &mut Rng| {
        for (fills, _) in states_of(request, random)
            .into_iter()
            .filter(|it| it.1.is_none())
            .chain([(FILLED, None)])
        {
            let is_beside = random.u8(..3) == 0;
            let _named = Named((fills, is_beside));
            let mut groups = request.prepare(Route::Direct, fills);
            groups.pass_time();
            let call = request.call(&groups, 0);
            let reply =
                rehearsing::delegate(&mut groups, call, is_beside).expect("nothing is in its way");
            let seen = fills.map(|fill| if fill == Fill::Expired { Fill::Absent } else { fill });
            assert_eq!(Outcome::of(request, &reply, &groups), undisturbed(request, seen));
        }
    };
    for form in [Form::Multi, Form::Script] {
        for_each_row(form, compare, |row| !row.keys.is_empty());
    }
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    /// In the slot of the key of this number.
    Obstacle(usize, Obstacle),
    Shortage(Shortage),
}

/// What a command has replied and left, as far as that is promised.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    reply: Vec<String>,
    keys: Keys,
}

/// Names a case if anything panics in it.
struct Named<T: Debug>(T);

impl<T: Debug> Drop for Named<T> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in {:?}", self.0);
        }
    }
}

fn seeds() -> Range<u64> {
    let text = std::env::var("SUNSTAR_STATES").unwrap_or_else(|_| "0..1".to_owned());
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    seeds.expect("SUNSTAR_STATES is a range of seeds, such as 1..100")
}

/// Tries all rows before it fails, because the list of those that fail says much about the cause.
fn for_each_row(form: Form, test: fn(&Request, &mut Rng), wanted: fn(&Command) -> bool) {
    let (only, mut failed) = (std::env::var("SUNSTAR_STATES_ONLY").ok(), Vec::new());
    let is_named = |row: &Command| {
        only.as_ref().is_none_or(|all| all.split(',').any(|name| row.is_named(name.as_bytes())))
    };
    assert!(generator::rows().any(is_named), "SUNSTAR_STATES_ONLY names no command on keys");
    for seed in seeds() {
        for row in generator::rows().filter(|row| wanted(row) && is_named(row) && form.suits(row)) {
            let trial = || {
                // By its name, so that a new row leaves the cases of the others as they are.
                let own = sunstar_store::encoding::content_hash::of_bytes(
                    seed,
                    format!("{row:?}{form:?}").as_bytes(),
                );
                let mut random = Rng::with_seed(own);
                let request = Request::new(draw_valid(row, &mut random), form, &mut random);
                let _named = Named((seed, &request));
                test(&request, &mut random);
            };
            failed.extend(std::panic::catch_unwind(trial).is_err().then_some((seed, row)));
        }
    }
    assert!(failed.is_empty(), "seeds and commands that fail: {failed:?}");
}

fn meet_all(form: Form) {
    for_each_row(form, meet_states, |_| true);
}

fn draw_valid(row: &'static Command, random: &mut Rng) -> Sample {
    let mut error = String::new();
    for _ in 0..DRAWS_MAX {
        let sample = Sample::draw(row, &groups::keys(), random);
        let _named = Named(sample.words.clone());
        let form = if Form::Alone.suits(row) { Form::Alone } else { Form::Script };
        let request = Request::new(sample, form, random);
        let mut groups = request.prepare(Route::Direct, FILLED);
        let reply = request.send(&mut groups, Route::Direct).expect("nothing is in its way");
        // As in Redis without an LFU policy, `OBJECT FREQ` always fails.
        if !request.is_error(&reply) || row.id == Id::OBJECT_FREQ {
            return request.sample;
        }
        error = format!("{:?}: {}", request.sample.words, super::text(&reply));
    }
    panic!("{row:?} never succeeds: give it values in generator/values.rs. {error}");
}

fn meet_states(request: &Request, random: &mut Rng) {
    let mut known = BTreeMap::new();
    let mut meet = |route, fills: Fills, disturbance| {
        let _named = Named((route, fills, disturbance));
        let seen = fills.map(|fill| if fill == Fill::Expired { Fill::Absent } else { fill });
        let expected = known.entry(seen).or_insert_with(|| undisturbed(request, seen));
        assert_eq!(disturbed(request, route, fills, disturbance, expected), *expected);
    };
    let (states, mut routes) = (states_of(request, random), request.routes());
    if uses_keyspace(request.sample.command) {
        // Each case visits all slots, which is slow, so each state gets one route.
        meet(Route::Runs, FILLED, None);
        for (fills, disturbance) in states {
            let is_short = matches!(disturbance, Some(Disturbance::Shortage(Shortage::Work(_))));
            let route = if is_short { Route::Runs } else { routes[random.usize(..routes.len())] };
            meet(route, fills, disturbance);
        }
        return;
    }
    for &route in &routes[1..] {
        meet(route, FILLED, None);
    }
    for (fills, disturbance) in states {
        random.shuffle(&mut routes[1..]);
        for &route in &routes[..3] {
            meet(route, fills, disturbance);
        }
    }
}

fn states_of(request: &Request, random: &mut Rng) -> Vec<(Fills, Option<Disturbance>)> {
    const UNSUITED: [Fill; 3] = [Fill::Absent, Fill::Expired, Fill::OtherType];
    let command = request.sample.command;
    // To a command on the whole keyspace all keys are alike.
    let one = random.usize(..KEYS_MAX);
    let keys = if uses_keyspace(command) { one..one + 1 } else { 0..request.key_count() };
    let with = |key, fill| std::array::from_fn(|at| if at == key { fill } else { Fill::Suited });
    let mut states = vec![([Fill::Absent; KEYS_MAX], None)];
    let mut disturbances = Shortage::each(random).map(Disturbance::Shortage).to_vec();
    for key in keys.clone() {
        states.extend(UNSUITED.map(|fill| (with(key, fill), None)));
        disturbances.extend(OBSTACLES.map(|obstacle| Disturbance::Obstacle(key, obstacle)));
    }
    for disturbance in disturbances {
        let fill = UNSUITED.get(random.usize(..9)).copied().unwrap_or(Fill::Suited);
        states.push((with(random.usize(keys.clone()), fill), Some(disturbance)));
    }
    states.retain(|(fills, disturbance)| match command.id {
        // As in Redis, it counts keys that are due and not removed yet.
        Id::DBSIZE => !fills.contains(&Fill::Expired),
        // As in Redis, an offset beyond the longest string is an ordinary error, which undoes nothing around it.
        Id::Bitmap(_) => !matches!(disturbance, Some(Disturbance::Shortage(Shortage::String(_)))),
        _ => true,
    });
    states
}

fn undisturbed(request: &Request, fills: Fills) -> Outcome {
    let mut groups = request.prepare(Route::Direct, fills);
    let before = groups.named_keys();
    let reply = request.send(&mut groups, Route::Direct).expect("nothing is in its way");
    if request.is_error(&reply) || request.sample.command.reads() {
        assert_eq!(groups.named_keys(), before, "an error or a read has changed a key");
    }
    Outcome::of(request, &reply, &groups)
}

fn disturbed(
    request: &Request,
    route: Route,
    fills: Fills,
    disturbance: Option<Disturbance>,
    expected: &Outcome,
) -> Outcome {
    let mut groups = request.prepare(route, fills);
    if let Some(disturbance) = disturbance {
        disturbance.begin(&mut groups);
    }
    groups.pass_time();
    let (before, keys_before) = (groups.hashes(), groups.keys());
    // Limits and slots that are elsewhere may be told by an error.
    let reply = request.send(&mut groups, route).filter(|reply| {
        reply[0] != b'-' || disturbance.is_none() || lines_of(request, reply) == expected.reply
    });
    if reply.is_none() {
        assert!(disturbance.is_some(), "it is refused without a cause");
        assert_eq!(groups.hashes(), before, "a refusal has changed something");
    } else if let Some(Disturbance::Obstacle(key, obstacle)) = disturbance {
        // Across groups a command asks only for the keys that it turns out to need.
        let may_pass = route.crosses_groups() && request.key_count() > 1;
        if matches!(obstacle, Obstacle::Held | Obstacle::Claimed) {
            let name = (groups::KEYS[key].to_owned(), 0);
            let has_no_keys =
                request.sample.key_count == 0 && !uses_keyspace(request.sample.command);
            assert!(may_pass || has_no_keys, "it has used a key that is locked");
            assert_eq!(
                groups.keys().get(&name),
                keys_before.get(&name),
                "a locked key has changed"
            );
        } else {
            assert!(may_pass, "it has used a slot that is out of reach");
            assert_eq!(
                groups.hashes()[key],
                before[key],
                "a slot that is out of reach has changed"
            );
        }
    }
    groups.relieve();
    let reply = reply.or_else(|| request.send(&mut groups, route)).expect("it stays refused");
    if request.form == Form::Once {
        let again = request.send(&mut groups, route).expect("a repeat is refused");
        assert_eq!(lines_of(request, &again), lines_of(request, &reply), "of a repeat");
    }
    Outcome::of(request, &reply, &groups)
}

impl Disturbance {
    fn begin(self, groups: &mut Groups) {
        match self {
            Self::Obstacle(key, obstacle) => groups.obstruct(key, obstacle),
            Self::Shortage(shortage) => groups.shortage = Some(shortage),
        }
    }
}

impl Outcome {
    fn of(request: &Request, reply: &[u8], groups: &Groups) -> Self {
        groups.check_at_rest();
        let mut keys = groups.keys();
        if request.sample.is_random() && !request.sample.command.reads() {
            for value in keys.values_mut() {
                value.dump.clear();
            }
        }
        Self { reply: lines_of(request, reply), keys }
    }
}

/// A reply without what may differ between two right ones.
fn lines_of(request: &Request, reply: &[u8]) -> Vec<String> {
    let (command, mut resp3) = (request.sample.command, Vec::new());
    convert(reply, Protocol::Resp3, &mut resp3).expect("one whole reply");
    // A timeout and a single try have different nulls in RESP2.
    let text = String::from_utf8_lossy(if command.has(Flags::BLOCKING) { &resp3 } else { reply });
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    if command.id == Id::SCAN {
        // How far one step goes depends on the runs.
        lines.truncate(1);
    } else if request.sample.is_random() && !request.is_error(reply) {
        lines.fill(String::new());
    } else if command.tips.contains(&Tip("nondeterministic_output_order")) {
        lines.sort();
    }
    lines
}

fn uses_keyspace(row: &'static Command) -> bool {
    row.keys.is_empty() && row.categories().contains(Categories::KEYSPACE)
}
