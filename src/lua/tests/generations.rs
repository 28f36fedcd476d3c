//! Tests that a script run's objects are freed when it ends (`vm/generation.c`), while cached chunks survive.

use std::rc::Rc;

use super::{
    Case, DEFAULT_LIMITS, Interpreter, Invocation, Limits, MockHost, Source, escape_reply,
    invocation, result_to_reply,
};

const NEWEST_VERSION_LIMITS: Limits =
    Limits { collects_garbage: true, has_os_clock: true, ..DEFAULT_LIMITS };

/// Scripts that leave reference cycles, or objects that Lua tracks in separate lists.
const CYCLIC_SCRIPTS: &[&str] = &[
    "local t = {KEYS, ARGV} t.self, KEYS.t, ARGV[3] = t, t, 'new' .. math.random(1e9) return t[1]",
    "local get = {} for i = 1, 9 do coroutine.wrap(function() local t = {i .. 'x'}
     get[i] = function() return t end coroutine.yield() end)() end return get[9]()",
    "return loadstring('local a = ... return function() return a .. 1 end', '=name' .. 1)('b' .. 2)()",
    "local t = {} local function f() return t end error({err = 'E ' .. #f()})",
    "return cjson.new().encode(setmetatable({a = redis.call('hgetall')}, {__mode = 'v'}))",
];

fn stress_interpreter(limits: Limits) -> Interpreter {
    let mut interpreter = Interpreter::new(limits);
    interpreter.enable_gc_stress();
    interpreter
}

fn run_case(case: &Case, interpreter: &mut Interpreter) -> String {
    escape_reply(&case.run(interpreter, &mut MockHost::default()))
}

#[test]
fn all_objects_of_a_run_are_freed_when_it_ends() {
    // The stress interpreter overwrites freed memory, and with these limits does not collect while a script runs.
    for mut interpreter in
        [Interpreter::new(NEWEST_VERSION_LIMITS), stress_interpreter(DEFAULT_LIMITS)]
    {
        for source in CYCLIC_SCRIPTS {
            let library = format!(
                "#!lua name=a\nredis.register_function('f', function(KEYS, ARGV) {source} end)"
            );
            for case in [Case::script(source), Case { is_library: true, ..Case::script(&library) }]
            {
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
        assert_eq!(run_case(&Case::script(CYCLIC_SCRIPTS[0]), &mut interpreter), "*1|$3|key|");
    }
}

/// Freeing a run's objects without marking is sound only if a script cannot modify any table that predates the run.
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
    let library =
        format!("#!lua name=a\nredis.register_function('f', function(KEYS, ARGV) {source} end)");
    for case in [Case::script(source), Case { is_library: true, ..Case::script(&library) }] {
        assert_eq!(run_case(&case, &mut Interpreter::new(NEWEST_VERSION_LIMITS)), ":13|");
    }
}

/// Each source is dropped right after use, so addresses can be reused, and together they overflow the cache repeatedly.
#[test]
fn a_shared_source_is_not_mistaken_for_an_earlier_one() {
    let (mut interpreter, padding) = (Interpreter::new(NEWEST_VERSION_LIMITS), " ".repeat(100_000));
    let lasting: Rc<[u8]> = b"return 'lasting'"[..].into();
    for number in 100..250 {
        let passing: Rc<[u8]> = format!("return {number}{padding}").as_bytes().into();
        for _ in 0..3 {
            for (source, expected) in
                [(&passing, &*format!(":{number}|")), (&lasting, "$7|lasting|")]
            {
                let invocation = Invocation { source: Source::Shared(source), ..invocation("") };
                let reply = escape_reply(&result_to_reply(
                    interpreter.run(&invocation, &mut MockHost::default()),
                ));
                assert_eq!(reply, expected);
            }
        }
    }
}
