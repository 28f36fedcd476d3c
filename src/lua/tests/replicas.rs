//! Interpreters with different pasts agree on replies, calls and the exact work.

use expect_test::expect;
use sunstar_meter::{Progress, Task, begin_slice};

use super::garbage::WASTEFUL;
use super::limits::GREEDY;
use super::{
    COLLECTED, Case, Fixture, Interpreter, Invocation, Limits, SMALL, eval, invocation, show,
};

/// With stock Lua, each of these shows an address, the collector's phase or an earlier run.
const CURIOUS: &[&str] = &[
    "local t, r = {[type] = 0, [redis] = 0, [cjson.null] = 0}, {}
     for i = 1, 50 do t[{}], t[function() end], t[coroutine.create(function() end)], t[2 * i] = i, i, i, i end
     for k, v in pairs(t) do r[#r + 1] = tostring(k) .. v end return {r, #t}",
    "return {tostring(redis), tostring(pairs{}), tostring(KEYS), tostring(redis.call('ping'))}",
    "error(type)",
    "error({})",
    "local t = setmetatable({{}}, {__mode = 'v'}) for i = 1, 5000 do local _ = {} end collectgarbage() return #t",
    "local t = {} for i = 1, 2000 do t['k' .. i % 37] = {} t['k' .. i * 7 % 37] = nil end return {map = t}",
    "return {collectgarbage('count') * 1024, gcinfo(), collectgarbage('setpause', 1), collectgarbage('step')}",
    "local n = 0 local function f() n = n + 1 f() end pcall(f) xpcall(f, f) return n",
    "local n = 0 local function f() n = bit.bor(n) + 1 pcall(f) end f() return n",
    "local r = {} for _, t in ipairs{_G, redis, string} do for k in pairs(t) do r[#r + 1] = k end end return r",
    "return setmetatable({}, math).x",
    "local r = {math.random(1e9), cjson.encode_max_depth(), true} math.randomseed(1) cjson.encode_max_depth(1) return r",
    "local r = KEYS.x KEYS.x = 1 setmetatable(ARGV, {}) return r",
];

fn observe(case: &Case, interpreter: &mut Interpreter) -> String {
    let mut host = Fixture::default();
    let reply = show(&case.run(interpreter, &mut host));
    // A bad shebang is refused before the meter is reset.
    let reading = (!reply.contains("shebang")).then_some(std::mem::take(&mut interpreter.reading));
    format!("{reply} {} {reading:?}", crate::sha1_hex(&host.calls.concat()))
}

/// Returns a digest of all that was observed.
fn compare(cases: &[Case], limits: Limits) -> String {
    let fresh: Vec<_> =
        cases.iter().map(|case| observe(case, &mut Interpreter::new(limits))).collect();
    let mut used = Interpreter::new(limits);
    for seed in 0..3 {
        let mut order: Vec<_> = cases.iter().zip(&fresh).collect();
        fastrand::Rng::with_seed(seed).shuffle(&mut order);
        for (case, fresh) in order {
            assert_eq!(&observe(case, &mut used), fresh, "seed {seed}: {}", case.source);
        }
    }
    crate::sha1_hex(fresh.concat().as_bytes())
}

/// The digests must be the same in every build and on every machine. If one changes although the cases did not,
/// perhaps with a dependency, then old and new nodes disagree, and the change needs a new cluster version.
#[test]
fn the_past_does_not_show() {
    let mut cases = Case::recorded();
    cases.extend(CURIOUS.iter().copied().map(Case::script));
    expect!["32110227a078761bff545ef73463de634eec9c2c"]
        .assert_eq(&compare(&cases, Limits { work: 3_000_000, memory: 8 << 20, ..SMALL }));
    let cases: Vec<_> = GREEDY.iter().copied().map(Case::script).collect();
    expect!["d1ac44f1f1dca311afa467e9294441b859adec47"].assert_eq(&compare(&cases, SMALL));
}

/// The same where garbage is collected. The digest covers the points of the collections, and what each one counted.
#[test]
fn the_past_does_not_show_in_collections() {
    let mut cases = Case::recorded();
    cases.extend(CURIOUS.iter().chain(WASTEFUL).copied().map(Case::script));
    expect!["c333e8f1dac3c061c153980ed708551cf4ee7385"]
        .assert_eq(&compare(&cases, Limits { memory: 256 << 10, ..COLLECTED }));
}

#[test]
fn the_past_does_not_show_on_the_clock() {
    let timed = |body| format!("pcall(function() {body} end) return tostring(os.clock())");
    let cases: Vec<_> = CURIOUS.iter().map(|body| Case::script(&timed(body))).collect();
    expect!["fb7bda6e596d2caf55be781cacc4f28dfd9e8cba"]
        .assert_eq(&compare(&cases, Limits { has_clock: true, ..COLLECTED }));
}

/// Another script runs in each pause, and leaves the thread's counts and identities as it likes.
#[test]
fn a_suspension_does_not_show() {
    let mut cases = Case::recorded();
    cases.extend(CURIOUS.iter().chain(GREEDY).copied().map(Case::script));
    suspend_each(cases, SMALL, 500);
    suspend_each(WASTEFUL.iter().copied().map(Case::script).collect(), COLLECTED, 100);
}

/// The host charges for comparing a command with the caller's rights, so a slice can end there.
#[test]
fn a_check_of_rights_can_be_suspended() {
    let source = "for i = 1, 200 do assert(redis.acl_check_cmd('ping')) end return tostring({})";
    suspend_each(vec![Case::script(source)], COLLECTED, 10);
}

fn suspend_each(cases: Vec<Case>, limits: Limits, pauses_min: usize) {
    let (mut used, mut pauses) = (Interpreter::new(limits), 0);
    for case in cases {
        let (alone, source) = (observe(&case, &mut Interpreter::new(limits)), case.source.clone());
        begin_slice(1);
        let mut progress = Task::start(move || (observe(&case, &mut used), used));
        let sliced;
        (sliced, used) = loop {
            match progress {
                Progress::Done(result) => break result,
                Progress::Suspended(task) => {
                    pauses += 1;
                    let other = eval("return tostring(redis) .. tostring({})");
                    assert_eq!(other, "$34|table: 0x00000001table: 0x00000002|");
                    begin_slice(20_000);
                    progress = task.resume();
                }
            }
        };
        assert_eq!(sliced, alone, "{source}");
    }
    assert!(pauses > pauses_min, "{pauses} pauses");
}

#[test]
fn the_sign_of_nan_does_not_show() {
    let shown = |nan| {
        eval(&format!(
            "local n = {nan} cjson.encode_invalid_numbers(true)
             return {{n .. '', ('%f %d %x'):format(n, n, n), struct.pack('fdl', n, n, n), cmsgpack.pack(n),
                 cjson.encode(n), bit.tobit(n), redis.call('echo', n), {{double = n}}}}"
        ))
    };
    assert!(shown("0/0").starts_with("*8|$3|nan|"));
    assert_eq!(shown("0/0"), shown("-(0/0)"));
    assert_eq!(shown("0/0"), shown("struct.unpack('d', ('\\255'):rep(8))"));
}

#[test]
fn random_numbers_follow_the_seed() {
    let draw = |seed| {
        crate::run(
            &Invocation { seed, ..invocation("return math.random(1e9)") },
            &mut Fixture::default(),
        )
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert_ne!(draw(1), draw(1 | 1 << 60));
}
