//! Tests that a script run's objects are freed when it ends (`vm/generation.c`), while cached chunks survive.

use std::rc::Rc;

use super::{
    Case, DEFAULT_LIMITS, Interpreter, MockHost, ScriptInvocation, Source, escape_reply,
    invocation, result_to_reply, run_case, stress_interpreter,
};
use crate::LATEST_VERSION_LIMITS;

/// Scripts that leave reference cycles, or objects that Lua tracks in separate lists.
const REFERENCE_CYCLE_SCRIPTS: &[&str] = &[
    "local t = {KEYS, ARGV} t.self, KEYS.t, ARGV[3] = t, t, 'new' .. math.random(1e9) return t[1]",
    "local get = {} for i = 1, 9 do coroutine.wrap(function() local t = {i .. 'x'}
     get[i] = function() return t end coroutine.yield() end)() end return get[9]()",
    "return loadstring('local a = ... return function() return a .. 1 end', '=name' .. 1)('b' .. 2)()",
    "local t = {} local function f() return t end error({err = 'E ' .. #f()})",
    "return cjson.new().encode(setmetatable({a = redis.call('hgetall')}, {__mode = 'v'}))",
];

fn as_script_and_function(source: &str) -> [Case; 2] {
    let library =
        format!("#!lua name=a\nredis.register_function('f', function(KEYS, ARGV) {source} end)");
    [Case::script(source), Case::library(&library)]
}

#[test]
fn all_objects_of_a_run_are_freed_when_it_ends() {
    // The second interpreter overwrites freed memory to expose stale pointers. With these limits, it collects no
    // garbage during a script.
    let normal = Interpreter::new(LATEST_VERSION_LIMITS);
    for mut interpreter in [normal, stress_interpreter(DEFAULT_LIMITS)] {
        for source in REFERENCE_CYCLE_SCRIPTS {
            for case in as_script_and_function(source) {
                let (reply, used) = (run_case(&case, &mut interpreter), interpreter.used_memory());
                for _ in 0..3 {
                    assert_eq!(run_case(&case, &mut interpreter), reply);
                    assert_eq!(interpreter.used_memory(), used, "{source}");
                }
            }
        }
        // Trigger a full collection, which would hit any dangling reference to a freed object.
        let many_strings = Case::script("for i = 1, 20000 do local _ = 'x' .. i end return 1");
        assert_eq!(run_case(&many_strings, &mut interpreter), ":1|");
        assert!(interpreter.used_memory() < 1 << 20);
        let cycle = Case::script(REFERENCE_CYCLE_SCRIPTS[0]);
        assert_eq!(run_case(&cycle, &mut interpreter), "*1|$3|key|");
    }
}

/// A script's objects are all freed when it ends, without a GC mark phase. That is sound only if the script cannot
/// store a reference to one in an older table.
#[test]
fn script_cannot_modify_preexisting_tables() {
    let source = "local seen, count = {[KEYS] = true, [ARGV] = true}, 0
        local function visit(t)
            if type(t) ~= 'table' or seen[t] then return end
            seen[t], count = true, count + 1
            assert(not pcall(rawset, t, 'x', {}) and not pcall(table.insert, t, {}) and not pcall(setmetatable, t, {}))
            visit(getmetatable(t))
            for key, value in pairs(t) do visit(key) visit(value) end
        end
        visit(_G) visit(getmetatable('')) return count";
    for case in as_script_and_function(source) {
        assert_eq!(run_case(&case, &mut Interpreter::new(LATEST_VERSION_LIMITS)), ":13|");
    }
}

/// Each script's text is freed right after use, so a later script may get the same memory address. The scripts are also
/// large enough to overflow the cache repeatedly.
#[test]
fn a_script_at_a_reused_address_is_not_mistaken_for_a_cached_one() {
    let (mut interpreter, padding) = (Interpreter::new(LATEST_VERSION_LIMITS), " ".repeat(100_000));
    let lasting: Rc<[u8]> = b"return 'lasting'"[..].into();
    for number in 100..250 {
        let passing: Rc<[u8]> = format!("return {number}{padding}").as_bytes().into();
        for _ in 0..3 {
            let passing_reply = format!(":{number}|");
            for (source, expected) in [(&passing, &*passing_reply), (&lasting, "$7|lasting|")] {
                let invocation =
                    ScriptInvocation { source: Source::RefCounted(source), ..invocation("") };
                let result = interpreter.run(&invocation, &mut MockHost::default());
                assert_eq!(escape_reply(&result_to_reply(result)), expected);
            }
        }
    }
}
