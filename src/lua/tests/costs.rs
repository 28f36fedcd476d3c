//! Tests that operations on long values are charged by length. The costs are fixed per cluster version.

use std::fmt::Write;

use expect_test::expect;

use super::{Case, DEFAULT_LIMITS, Interpreter, Limits, MockHost, escape_reply};

/// Pairs of setup code and the operation to measure. The string `s` has 64,000 bytes.
const MEASURED_OPERATIONS: &[(&str, &str)] = &[
    ("", "s:upper()"),
    ("", "s:reverse()"),
    ("", "s:gsub('^.', '')"),
    ("", "table.concat({1, 2}, s)"),
    ("", "pcall(cjson.encode_keep_buffer, s)"),
    ("local long_name = loadstring('error(1)', '@' .. s)", "pcall(long_name)"),
    (
        "local many_variables = loadstring('if ... then ' .. ('do local a end '):rep(5000) .. 'end local b b.c = 1', '')",
        "pcall(many_variables)",
    ),
    ("", "s:sub(2)"),
    ("local huge = s:rep(50)", "huge:sub(2)"),
    ("local huge = s:rep(50)", "cmsgpack.pack(huge)"),
];

#[test]
fn all_bytes_are_charged_from_version_5_on() {
    let mut interpreter = Interpreter::new(Limits { collects_garbage: true, ..DEFAULT_LIMITS });
    let mut work_left = |body: &str, is_library, meters_all_bytes| {
        let mut source = format!("local s = ('a'):rep(64000) {body} return 1");
        if is_library {
            source = format!("#!lua name=a\nredis.register_function('f', function() {source} end)");
        }
        let case = Case { is_library, ..Case::script(&source) };
        let mut host = MockHost { meters_all_bytes, ..MockHost::default() };
        assert_eq!(escape_reply(&case.run(&mut interpreter, &mut host)), ":1|", "{source}");
        interpreter.last_script_meter_reading.0
    };
    let mut table = String::new();
    for (setup, operation) in MEASURED_OPERATIONS {
        let [script, function] = [false, true].map(|is_library| {
            [false, true].map(|all_bytes| {
                work_left(setup, is_library, all_bytes)
                    - work_left(&format!("{setup} {operation}"), is_library, all_bytes)
            })
        });
        assert_eq!(script[1] - script[0], function[1] - function[0], "{operation}");
        writeln!(table, "{operation}: {} in version 4, then {}", script[0], script[1]).unwrap();
    }
    expect![[r#"
        s:upper(): 7900 in version 4, then 23900
        s:reverse(): 7900 in version 4, then 23900
        s:gsub('^.', ''): 7941 in version 4, then 23940
        table.concat({1, 2}, s): 8074 in version 4, then 24074
        pcall(cjson.encode_keep_buffer, s): 8630 in version 4, then 136630
        pcall(long_name): 419 in version 4, then 2419
        pcall(many_variables): 668 in version 4, then 5669
        s:sub(2): 2100 in version 4, then 2100
        huge:sub(2): 120179 in version 4, then 187410
        cmsgpack.pack(huge): 220295 in version 4, then 354760
    "#]]
    .assert_eq(&table);
}
