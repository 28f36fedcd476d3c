//! Tests that only live data counts against a script's memory limit, and that collections are otherwise invisible.

use super::{
    Case, GC_LIMITS, Interpreter, Limits, MockHost, ScriptInvocation, escape_reply, eval,
    invocation, result_to_reply, run_case,
};

/// Scripts that allocate more than `GC_LIMITS` allows but retain little. Each returns 1 if its live data is intact.
pub(super) const WASTEFUL_SCRIPTS: &[&str] = &[
    "local s = '' for n = 1, 1500 do s = s .. 'member:' .. n .. ',' end return #s == 16893",
    "local part = ('x'):rep(1e4) for i = 1, 600 do assert(redis.call('echo', part .. i) == part .. i) end return 1",
    "local part = ('x'):rep(1e5) for i = 1, 50 do redis.sha1hex(i) redis.call('ping', part) end return 1",
    "local kept = {} for i = 1, 6000 do local t = {i, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}
     kept[i % 7] = function() return t[1] end end return kept[0]() == 5999",
    "local next_one = coroutine.wrap(function() for i = 1, 600 do coroutine.yield(('x'):rep(1e4) .. i) end end)
     for i = 1, 600 do coroutine.resume(coroutine.create(function(t) error(t) end), {}) assert(next_one():sub(10001) == '' .. i) end return 1",
    "local part = ('x'):rep(1e4)
     local t = setmetatable({}, {__index = function(_, key) return cjson.decode('[1]')[1] .. part .. key end})
     for i = 1, 600 do redis.call('hgetall') assert(#t[i % 10] == 10002) end return 1",
    "local part, n = ('x'):rep(1e4), 0
     return load(function() n = n + 1 local _ = part .. n return n < 600 and 'do local a = {n = 1} end ' or n == 600 and 'return 1' or nil end)()",
    "local part, weak = ('x'):rep(1e4), setmetatable({{}, [{}] = 1}, {__mode = 'kv'})
     for i = 1, 600 do local _ = part .. i end return next(weak, 1) ~= nil and weak[1] ~= nil",
    "local part, t, seen = ('x'):rep(1e4), {}, 0 for i = 1, 600 do t['k' .. i] = i end
     for key in pairs(t) do t[key], seen = nil, seen + #(part .. key) * 0 + 1 end return seen == 600",
];

fn run_script(source: &str, limits: Limits) -> String {
    run_case(&Case::script(source), &mut Interpreter::new(limits))
}

#[test]
fn garbage_counts_against_the_limit_only_before_version_4() {
    for source in WASTEFUL_SCRIPTS {
        assert_eq!(run_script(source, GC_LIMITS), ":1|", "{source}");
        let before = run_script(source, Limits { collects_garbage: false, ..GC_LIMITS });
        assert!(before.starts_with("-ERR Script exceeded"), "{source}: {before}");
    }
}

#[test]
fn all_live_data_counts_against_the_memory_limit() {
    for keep in [
        "all[i] = s",
        "all[s] = true",
        "ARGV[i] = s",
        "all = setmetatable({}, {s, all})",
        "setmetatable(all, {__mode = 'v'})[i] = {s}",
        "all[i] = function() return s end",
        "all[i] = s:gmatch('.')",
        "all[i] = coroutine.wrap(function(s) coroutine.yield() end) all[i](s)",
        "all[i] = loadstring('', s)",
    ] {
        let source = format!(
            "local all, part = {{}}, ('x'):rep(2e4) for i = 1, 200 do local s = part .. i {keep} end return 1"
        );
        assert!(run_script(&source, GC_LIMITS).contains("2 MiB of memory"), "{keep}");
        assert_eq!(run_script(&source.replace("200", "75"), GC_LIMITS), ":1|", "{keep}");
    }
}

#[test]
fn functions_are_collected_but_not_the_top_level_of_their_library() {
    let waste = "for i = 1, 20 do part = part .. part end for i = 1, 9 do local _ = part .. i end";
    let library = |top: &str, body: &str| {
        let source = format!(
            "#!lua name=a\nlocal part = 'x' {top} redis.register_function('f', function() {body} return 1 end)"
        );
        let limits = Limits { memory_max: 4 << 20, ..GC_LIMITS };
        run_case(&Case::library(&source), &mut Interpreter::new(limits))
    };
    assert_eq!(library("", waste), ":1|");
    assert!(library(waste, "").contains("4 MiB of memory"));
}

#[test]
fn script_can_request_garbage_collection() {
    let source = "local function waste() return #('x'):rep(2e6) end waste()
        local before = collectgarbage('count') collectgarbage()
        return {before > 2000, collectgarbage('count') < 100}";
    assert_eq!(eval(source), "*2|:1|:1|");
}

#[test]
fn long_strings_are_equal_only_if_all_their_bytes_are() {
    let source = "local t, count, side = {}, 0, ('x'):rep(9000)
        for i = 1, 40 do t[side .. i % 20 .. side], t[side:sub(8700) .. i % 20] = i, i end
        for _ in pairs(t) do count = count + 1 end return count";
    assert_eq!(eval(source), ":40|");
}

#[test]
fn arguments_raise_the_limit_and_a_reply_counts() {
    let long = vec![b'x'; 5 << 20];
    let run = |source| {
        let invocation =
            ScriptInvocation { args: &[&long], reply_bytes_max: 1 << 30, ..invocation(source) };
        result_to_reply(Interpreter::new(GC_LIMITS).run(&invocation, &mut MockHost::default()))
    };
    assert!(run("return redis.call('echo', ARGV[1] .. '!')").ends_with(b"xx!\r\n"));
    let bomb = run("local t = {ARGV[1]} for i = 1, 60 do t = {t, t} end return t");
    assert!(escape_reply(&bomb).contains("17 MiB of memory"));
}
