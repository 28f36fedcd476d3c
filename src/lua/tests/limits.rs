//! Tests that unbounded use of time, memory or stack always ends in an error.

use sunstar_base::resp::elements_of;

use super::{Case, Interpreter, Limits, MockHost, SMALL_LIMITS, escape_reply, eval, invocation};

#[test]
fn a_command_takes_all_that_unpack_gives() {
    let script =
        "local a = {} for i = 1, 7999 do a[i] = i end redis.call('echo', 'x', unpack(a)) return #a";
    assert!(eval(script).starts_with(":7999"), "{}", eval(script));
}

/// Scripts that never end, or that do far more work than `SMALL_LIMITS` allows in a few Lua instructions.
pub(super) const RUNAWAY_SCRIPTS: &[&str] = &[
    "while true do end",
    "local function f() return f() end f()",
    "while true do redis.call('echo', 1) end",
    "redis.pcall('keys')",
    "local t = {} while true do t[#t + 1] = {} end",
    "local s = 'a' while true do s = s .. s end",
    "string.rep('abc', 2^31 - 1)",
    "while true do coroutine.create(function() end) end",
    "local s = ('a'):rep(7000) for i = 1, 50 do coroutine.wrap(function() s:byte(1, -1) end)() end",
    "load(function() return ' ' end)",
    "loadstring('return a' .. (' and a'):rep(3000))",
    "table.insert({}, -2^31, 1)",
    "string.find(('a'):rep(99), ('a*'):rep(20) .. 'b')",
    "string.find(('('):rep(1e4), '%b()')",
    "string.find(('a'):rep(1e4), '[' .. ('b'):rep(1e4) .. ']')",
    "string.find(('a'):rep(1e5), ('a'):rep(5e4) .. 'b', 1, true)",
    "string.gsub(('a'):rep(1e4), '', ('%0'):rep(1e4))",
    "local s = ('1'):rep(1e5) for i = 1, 1e3 do local _ = s < s end",
    "local s = ('1'):rep(1e5) for i = 1, 1e3 do tonumber(s) end",
    "local s = ('1'):rep(1e5) for i = 1, 1e3 do s:find('2', 1, true) end",
    "local s = ('1'):rep(1e5) for i = 1, 1e3 do redis.sha1hex(s) end",
    "for i = 1, 1e3 do unpack({}, 1, 7000) end",
    "local t = {('a'):rep(3000):byte(1, -1)} for i = 1, 100 do table.sort(t) end",
    "local t = {unpack({}, 1, 5000)} for i = 1, 1e3 do next(t) end",
    "local t = {unpack({}, 1, 5000)} for i = 1, 1e3 do cjson.encode(t) end",
    "local t = {} for i = 1, 2000 do t[2^52 + i * 2047] = 1 end",
    "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
    "local t = {} for i = 1, 60 do t[i] = t end cmsgpack.pack(t)",
    "cjson.encode_sparse_array(false, 0) cjson.encode({[2^30] = 1})",
    "local t = {} t[1] = t cjson.encode_max_depth(2^30) cjson.encode(t)",
    "cjson.decode_max_depth(2^30) cjson.decode(('['):rep(1e5))",
    "cmsgpack.unpack(('\\145'):rep(1e5))",
];

#[test]
fn limits_cannot_be_caught() {
    for collects_garbage in [false, true] {
        assert_limits_uncatchable(Limits { collects_garbage, ..SMALL_LIMITS });
    }
}

fn assert_limits_uncatchable(limits: Limits) {
    let mut interpreter = Interpreter::new(limits);
    for catcher in [
        "pcall(f)",
        "xpcall(f, after)",
        "xpcall(error, f)",
        "coroutine.resume(coroutine.create(f))",
        "load(f)",
    ] {
        for body in RUNAWAY_SCRIPTS {
            let source = format!(
                "local function after() redis.call('ping') end local function f() {body} end {catcher} after()"
            );
            let mut host = MockHost::default();
            let reply = escape_reply(&Case::script(&source).run(&mut interpreter, &mut host));
            assert!(reply.starts_with("-ERR Script exceeded the limit"), "{source}: {reply}");
            assert!(!host.calls.contains(&b"PING".to_vec()), "{source}");
        }
    }
}

#[test]
fn limit_errors_name_the_exceeded_limit() {
    assert!(eval("redis.call('keys')").contains("instructions"));
    assert!(eval("return ('a'):rep(2^30)").contains("64 MiB of memory"));
    assert!(eval("local t = {} for i = 1, 60 do t = {t, t} end return t").contains("65536 bytes"));
    let mut interpreter = Interpreter::new(SMALL_LIMITS);
    let complex = format!("return a{}", " and a".repeat(3000));
    assert!(interpreter.check_syntax(complex.as_bytes()).unwrap_err().contains("too complex"));
    let endless = interpreter.describe_library(b"#!lua name=a\nwhile true do end");
    assert!(endless.unwrap_err().contains("instructions"));
}

/// The nesting limit must match released versions, so that all nodes compile the same scripts.
#[test]
fn syntax_nests_197_levels() {
    let nested = |levels| eval(&format!("return {}1{}", "(".repeat(levels), ")".repeat(levels)));
    assert_eq!(nested(197), ":1|");
    assert!(nested(198).contains("too many syntax levels"));
}

#[test]
fn the_deepest_reply_fits_into_a_transaction() {
    let reply = crate::run(&invocation("local t = {} t[1] = t return t"), &mut MockHost::default());
    let reply = reply.expect("within the limits");
    assert!(reply.ends_with(b"*1\r\n-ERR reached lua stack limit\r\n"));
    assert_eq!(elements_of(&[b"*1\r\n", &reply[..]].concat()), Some(vec![&reply[..]]));
}

#[test]
fn the_deepest_recursion_fits_into_a_small_stack() {
    let source = "local depth, message = 0
        local function f()
            depth = depth + 1
            if depth > 190 then
                local t = {} t[1] = t cmsgpack.pack(t) redis.call('ping')
                loadstring(('('):rep(300))
                message = message or select(2, pcall(string.find, ('a'):rep(1e4), ('a-'):rep(1e4)))
            end
            string.gsub('a', 'a', f)
        end
        xpcall(f, f)
        return {depth > 200, message}";
    let thread = std::thread::Builder::new().stack_size(1280 << 10).spawn(|| eval(source));
    assert_eq!(thread.unwrap().join().unwrap(), "*2|:1|$19|pattern too complex|");
}

#[test]
fn garbage_and_cached_chunks_are_bounded() {
    let (mut interpreter, text) = (Interpreter::new(SMALL_LIMITS), "a".repeat(50_000));
    for number in 0..250 {
        interpreter.check_syntax(format!("return '{number}{text}'").as_bytes()).unwrap();
        assert!(interpreter.used_memory() < 8 << 20, "after {number}");
    }
}
