//! Tests that garbage collection never frees a live object, whenever it runs (`vm/stress.c`).

use super::{Case, DEFAULT_LIMITS, GC_LIMITS, Interpreter, Limits, run_case, stress_interpreter};

/// Scripts in which C code holds an object while it calls back into Lua or allocates.
const CALLBACK_SCRIPTS: &[&str] = &[
    "return {('abc'):rep(2):gsub('(%a)(%a)', function(a, b) return (b .. a):rep(1500) end)}",
    "return (string.gsub(12345, 3, setmetatable({}, {__index = function(_, key) return key .. key end})))",
    "local t = {} for i = 1, 9 do t[i] = {i * 5 % 9 .. ''} end
     table.sort(t, function(a, b) return a[1] .. '' < b[1] .. '!' end) return t",
    "local t, r = {}, '' for i = 1, 5 do t['k' .. i] = {i} end
     table.foreach(t, function(k, v) t[k], k = nil r = r .. v[1] end) return r",
    "local m = {} m.__concat = function() m.__concat = nil return #{} .. 'x' end
     return 1 .. 'a' .. setmetatable({}, m) .. 2",
    "local m = {} m.__newindex = m setmetatable(m, {__newindex = function(t, k, v) rawset(t, k .. 1, {v}) end})
     setmetatable({}, m).x = 2 return m.x1",
    "return {pcall(error, setmetatable({}, {__index = function(_, key) return key .. '!' end}))}",
    "return {xpcall(loadstring('local a a.b = 1', '=' .. 7), function(text) return text .. #{} end)}",
    "load(loadstring('error(1)', '=' .. 8)) return loadstring('error({})', '=' .. 9)()",
    "local get = coroutine.wrap(function() local t = {1} coroutine.yield(function() return t end) end)()
     local _ = {{}, {}} return get()",
    "local get local thread = coroutine.create(function() local t = {2} get = function() return t end t() end)
     local _, text = coroutine.resume(thread) thread = {{}} return {text, get()}",
    "local function f(a, b, ...) return {a, b, arg} end return f({1}, {2}, {3}, 4 .. '')",
    "local words = (1 .. ' b c'):gmatch('%' .. 'w') return {words(), {}, words(), #string.dump(function() end)}",
];

/// Very high limits, because the many forced garbage collections all count against the script's instruction limit.
const STRESS_LIMITS: Limits =
    Limits { library_load_work_max: 1 << 40, memory_max: DEFAULT_LIMITS.memory_max, ..GC_LIMITS };

/// CVE-2025-49844: `load` calls its reader again after the first `nil`. A garbage collection in that call must not free
/// the chunk's name, which Lua has just created.
#[test]
fn chunk_name_survives_collection_during_load() {
    for (name, shown) in [("nil", "(load)"), ("'=cut\\0off'", "cut"), ("'=' .. 1", "1")] {
        let source = format!(
            "local calls = 0
             local chunk = load(function() calls = calls + 1 return calls == 2 and 'error(0)' or nil end, {name})
             return {{ok = select(2, pcall(chunk))}}"
        );
        let reply = run_case(&Case::script(&source), &mut stress_interpreter(STRESS_LIMITS));
        assert_eq!(reply, format!("+{shown}:1: 0|"));
    }
}

#[test]
fn a_function_may_drop_its_keys_and_arguments() {
    let source = "#!lua name=a\nredis.register_function('f', function(keys, args)
        keys[1], args[1] = ('k'):rep(1e5), ('a'):rep(1e5)
        keys, args = nil, nil
        for i = 1, 9 do local _ = i .. '' end
        return collectgarbage('count') > 190
    end)";
    assert_eq!(run_case(&Case::library(source), &mut stress_interpreter(STRESS_LIMITS)), ":1|");
}

fn test_cases() -> impl Iterator<Item = Case> {
    Case::load_recorded().into_iter().chain(CALLBACK_SCRIPTS.iter().copied().map(Case::script))
}

fn compare_under_gc_stress(cases: impl Iterator<Item = Case>) {
    let mut calm = Interpreter::new(STRESS_LIMITS);
    let mut stressed = stress_interpreter(STRESS_LIMITS);
    for case in cases {
        assert_eq!(run_case(&case, &mut stressed), run_case(&case, &mut calm), "{}", case.source);
    }
}

#[test]
fn garbage_collection_changes_no_reply() {
    compare_under_gc_stress(test_cases());
}

#[test]
fn garbage_collection_changes_no_compiled_code() {
    compare_under_gc_stress(test_cases().map(|Case { source, .. }| {
        Case::script(&format!(
            "local chunk, text = load(([====[{source}]====]):gmatch('..?.?.?.?'))
             return text or string.dump(chunk)"
        ))
    }));
}
