//! Runs the exploit inputs of `vm/ADVISORIES.md` in the interpreters of every cluster version.

use super::{Case, DEFAULT_LIMITS, Interpreter, Limits, run_case};

/// Each case's CVE number, its script, and a substring of the expected reply.
const CVE_CASES: &[(&str, &str, &str)] = &[
    (
        "CVE-2014-5461",
        "local f = loadstring('return function(' .. ('a,'):rep(190) .. '...) return #{...} end')()
         return coroutine.wrap(f)()",
        ":0|",
    ),
    ("CVE-2015-4335", "return {loadstring(string.dump(function() end)) == nil}", "*1|:1|"),
    ("CVE-2015-4335", "return {load(string.dump(function() end):gmatch('.')) == nil}", "*1|:1|"),
    ("CVE-2015-8080", "return struct.pack('>I2147483648', 10)", "integral size overflow"),
    ("CVE-2018-11218", "return #cmsgpack.pack(unpack({}, 1, 7000))", ":7000|"),
    ("CVE-2018-11218", "return cmsgpack.unpack(('\\1'):rep(9000))", "too many values"),
    ("CVE-2018-11219", "return struct.unpack('bc0', '\\255')", "data string too short"),
    ("CVE-2018-11219", "return struct.unpack('f', 'abcd', -3)", "data string too short"),
    ("CVE-2021-32626", "local t = {} t.map = {t} return t", "reached lua stack limit"),
    ("CVE-2022-0543", "return package", "nonexistent global"),
    ("CVE-2022-24735", "rawset(redis, 'call', type)", "readonly table"),
    ("CVE-2022-24735", "table.insert(cjson, 1)", "readonly table"),
    ("CVE-2022-24736", "setmetatable(_G, nil)", "readonly table"),
    ("CVE-2022-24736", "getmetatable(_G).__index = nil", "readonly table"),
    ("CVE-2022-24834", "return cmsgpack.unpack('\\219\\255\\255\\255\\255')", "Missing bytes"),
    ("CVE-2022-24834", "return cmsgpack.unpack('\\223\\255\\255\\255\\255')", "Missing bytes"),
    ("CVE-2024-31449", "return bit.tohex(65535, -2^31)", "|0000FFFF|"),
    ("CVE-2024-46981", "return newproxy", "nonexistent global"),
    ("CVE-2025-46817", "return unpack({}, -2^31, 2^31 - 1)", "too many results"),
    ("CVE-2025-46817", "return unpack({}, 0, 2^31 - 1)", "too many results"),
    ("CVE-2025-46817", "return unpack({1, [-2^31] = 7}, -2^31, -2^31)", ":7|"),
    ("CVE-2025-46817", "return select('#', unpack({}, 2^31 - 2, 2^31 - 1))", ":2|"),
    ("CVE-2025-46818", "getmetatable('').__index = type", "readonly table"),
    ("CVE-2025-46818", "setmetatable(cjson.null, {})", "table expected"),
    ("CVE-2025-46818", "return getfenv", "nonexistent global"),
    ("CVE-2025-46818", "return setfenv", "nonexistent global"),
    ("CVE-2025-67733", "return redis.error_reply('A b\\r\\n+OK')", "-A b  +OK|"),
    ("CVE-2025-67733", "error('a\\r\\n+OK', 0)", "-ERR a  +OK script"),
    ("CVE-2025-67733", "loadstring('error()', 'a\\r\\n+OK')()", "on a  +OK:1.|"),
    ("CVE-2025-67733", "return {{ok = 'a\\r\\nb'}, {big_number = '1\\r\\n2'}}", "|+a  b|(1  2|"),
];

fn run_script(source: &str, collects_garbage: bool) -> String {
    let mut interpreter = Interpreter::new(Limits { collects_garbage, ..DEFAULT_LIMITS });
    run_case(&Case::script(source), &mut interpreter)
}

#[test]
fn published_exploits_are_harmless() {
    for collects_garbage in [false, true] {
        for (advisory, source, wanted) in CVE_CASES {
            let reply = run_script(source, collects_garbage);
            assert!(reply.contains(wanted), "{advisory}: {source}: {reply}");
        }
    }
}

#[test]
fn surplus_values_of_a_loop_show_no_stale_register() {
    for body in [
        "local a, b, c, d = 1, 2, 3, 4 return {type(a), type(b), type(c), type(d)}",
        "if type then local a = 1 return a end",
        "local function f() return 1 end return f()",
        "for i = 1, 2 do return i end",
        "for _, v in ipairs{5} do return v end",
        "return 1, 2",
        "return select(1, 7)",
    ] {
        let source = |surplus| {
            format!("for _ in loadstring, 'return', 'name'{} do {body} end", ", 0".repeat(surplus))
        };
        for surplus in 1..6 {
            for collects_garbage in [false, true] {
                let source = [source(surplus), source(0)];
                let [found, wanted] = source.map(|source| run_script(&source, collects_garbage));
                assert_eq!(found, wanted, "{surplus} more: {body}");
            }
        }
    }
}

/// Lua stores a long table constructor's batch number as a raw word in the bytecode. 16,387 looks like an instruction
/// that sets register 0 to nil, so the compiler must not merge the next nil assignment into it.
#[test]
fn a_long_constructor_is_not_merged_with_a_nil() {
    let source = "local text = 'local t, absent = {' .. ('1,'):rep(50 * 16387) .. '} return #t'
        return string.dump(loadstring(text, '')):find(struct.pack('I4', 16387), 1, true) ~= nil";
    assert_eq!(run_script(source, true), ":1|");
}

/// Lua limits the variables of each assignment, but not the total across nested assignments.
#[test]
fn nested_assignments_fit_into_the_stack_of_a_thread() {
    let levels = (1..96).rev().map(|left| "a,".repeat(2 * left) + "a = function() local a ");
    let source = levels.collect::<String>() + &"end ".repeat(95);
    let thread = std::thread::Builder::new().stack_size(1792 << 10);
    let checked = thread.spawn(move || crate::check_syntax(source.as_bytes()));
    assert_eq!(checked.unwrap().join().unwrap(), Ok(()));
}
