//! Tests that interpreters with different histories agree on replies, commands and the exact work.

use expect_test::expect;
use sunstar_meter::{Task, TimeSliceResult, begin_time_slice};

use super::garbage::WASTEFUL_SCRIPTS;
use super::limits::RUNAWAY_SCRIPTS;
use super::{
    Case, GC_LIMITS, Interpreter, Limits, MockHost, SMALL_LIMITS, ScriptInvocation, escape_reply,
    eval, invocation,
};

/// Scripts that in stock Lua would reveal an address, the collector's phase or an earlier run.
const DETERMINISM_PROBES: &[&str] = &[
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

fn run_and_summarize(case: &Case, interpreter: &mut Interpreter) -> String {
    let mut host = MockHost::default();
    let reply = escape_reply(&case.run(interpreter, &mut host));
    // Ignore the meter after a shebang error: the script never started, so the reading is from the previous run.
    let reading = (!reply.contains("shebang"))
        .then_some(std::mem::take(&mut interpreter.last_script_meter_reading));
    format!("{reply} {} {reading:?}", crate::sha1_hex(&host.calls.concat()))
}

/// Asserts that reused interpreters behave like fresh ones, and returns a digest of all results.
fn check_interpreter_reuse(cases: &[Case], limits: Limits) -> String {
    let fresh: Vec<_> =
        cases.iter().map(|case| run_and_summarize(case, &mut Interpreter::new(limits))).collect();
    let mut used = Interpreter::new(limits);
    for seed in 0..3 {
        let mut order: Vec<_> = cases.iter().zip(&fresh).collect();
        fastrand::Rng::with_seed(seed).shuffle(&mut order);
        for (case, fresh) in order {
            assert_eq!(&run_and_summarize(case, &mut used), fresh, "seed {seed}: {}", case.source);
        }
    }
    crate::sha1_hex(fresh.concat().as_bytes())
}

/// The digests must be the same in every build and on every machine. If one changes although the cases did not,
/// perhaps with a dependency, then old and new nodes disagree, and the change needs a new cluster version.
#[test]
fn earlier_runs_do_not_affect_results() {
    let mut cases = Case::load_recorded();
    cases.extend(DETERMINISM_PROBES.iter().copied().map(Case::script));
    let limits = Limits { library_load_work_max: 3_000_000, memory_max: 8 << 20, ..SMALL_LIMITS };
    expect!["32110227a078761bff545ef73463de634eec9c2c"]
        .assert_eq(&check_interpreter_reuse(&cases, limits));
    let cases: Vec<_> = RUNAWAY_SCRIPTS.iter().copied().map(Case::script).collect();
    expect!["d1ac44f1f1dca311afa467e9294441b859adec47"]
        .assert_eq(&check_interpreter_reuse(&cases, SMALL_LIMITS));
}

/// With garbage collection, the digest also covers when each collection ran and how much memory it counted.
#[test]
fn earlier_runs_do_not_affect_garbage_collection() {
    let mut cases = Case::load_recorded();
    cases.extend(DETERMINISM_PROBES.iter().chain(WASTEFUL_SCRIPTS).copied().map(Case::script));
    expect!["c333e8f1dac3c061c153980ed708551cf4ee7385"]
        .assert_eq(&check_interpreter_reuse(&cases, Limits { memory_max: 256 << 10, ..GC_LIMITS }));
}

#[test]
fn earlier_runs_do_not_affect_os_clock() {
    let timed = |body| format!("pcall(function() {body} end) return tostring(os.clock())");
    let cases: Vec<_> = DETERMINISM_PROBES.iter().map(|body| Case::script(&timed(body))).collect();
    expect!["fb7bda6e596d2caf55be781cacc4f28dfd9e8cba"]
        .assert_eq(&check_interpreter_reuse(&cases, Limits { has_os_clock: true, ..GC_LIMITS }));
}

/// While a script is suspended, another one runs and changes the thread's work counter and Lua object numbering.
#[test]
fn suspension_does_not_affect_results() {
    let mut cases = Case::load_recorded();
    cases.extend(DETERMINISM_PROBES.iter().chain(RUNAWAY_SCRIPTS).copied().map(Case::script));
    check_suspended_runs_match(cases, SMALL_LIMITS, 500);
    let wasteful = WASTEFUL_SCRIPTS.iter().copied().map(Case::script).collect();
    check_suspended_runs_match(wasteful, GC_LIMITS, 100);
}

/// A permission check counts towards a script's time slice, so it can be suspended inside `redis.acl_check_cmd`.
#[test]
fn acl_check_can_be_suspended() {
    let source = "for i = 1, 200 do assert(redis.acl_check_cmd('ping')) end return tostring({})";
    check_suspended_runs_match(vec![Case::script(source)], GC_LIMITS, 10);
}

fn check_suspended_runs_match(cases: Vec<Case>, limits: Limits, pauses_min: usize) {
    let (mut used, mut pauses) = (Interpreter::new(limits), 0);
    for case in cases {
        let (alone, source) =
            (run_and_summarize(&case, &mut Interpreter::new(limits)), case.source.clone());
        begin_time_slice(1);
        let mut progress = Task::start(move || (run_and_summarize(&case, &mut used), used));
        let sliced;
        (sliced, used) = loop {
            match progress {
                TimeSliceResult::Done(result) => break result,
                TimeSliceResult::Suspended(task) => {
                    pauses += 1;
                    let other = eval("return tostring(redis) .. tostring({})");
                    assert_eq!(other, "$34|table: 0x00000001table: 0x00000002|");
                    begin_time_slice(20_000);
                    progress = task.resume();
                }
            }
        };
        assert_eq!(sliced, alone, "{source}");
    }
    assert!(pauses > pauses_min, "{pauses} pauses");
}

#[test]
fn the_sign_of_nan_is_not_observable() {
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
        let seeded = ScriptInvocation { seed, ..invocation("return math.random(1e9)") };
        crate::run(&seeded, &mut MockHost::default())
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
    assert_ne!(draw(1), draw(1 | 1 << 60));
}
