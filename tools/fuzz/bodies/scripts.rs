//! Fuzzes the parsers in Lua's libraries, and the shebang lines of scripts and function libraries.

use sunstar::base::call::call_of;

use super::calls::Replica;

/// Each gets the two halves of the input as `ARGV`. A reply that begins with `WRONG` is a failure.
const SCRIPTS: [&str; 6] = [
    "local value = cjson.decode(ARGV[1] .. ARGV[2])
     local fits, text = pcall(cjson.encode, value)
     if fits and not pcall(cjson.decode, text) then return {err = 'WRONG ' .. text} end
     return text",
    "local values = {cmsgpack.unpack(ARGV[1] .. ARGV[2])}
     cmsgpack.unpack_limit(ARGV[2], 2, #ARGV[1])
     return cmsgpack.pack(values)",
    "local values = {struct.unpack(ARGV[1], ARGV[2])}
     return {struct.size(ARGV[1]), struct.pack(ARGV[1], unpack(values))}",
    "return {tostring(tonumber(ARGV[1])), tostring(tonumber(ARGV[2], 36)), bit.tohex(ARGV[1], #ARGV[2])}",
    "return string.format(ARGV[1], ARGV[2], ARGV[2], ARGV[2])",
    "return {{string.find(ARGV[2], ARGV[1])}, (string.gsub(ARGV[2], ARGV[1], '%0%1'))}",
];

/// The first byte chooses one of [`SCRIPTS`], or says that the rest is a script or a library itself.
pub(super) fn run(input: &[u8]) {
    let Some((&choice, rest)) = input.split_first() else { return };
    let mut halves = rest.splitn(2, |&byte| byte == b'|');
    let (first, second) = (halves.next().unwrap_or_default(), halves.next().unwrap_or_default());
    let choice = usize::from(choice) % (SCRIPTS.len() + 2);
    let (function, source): (&[u8], _) = match SCRIPTS.get(choice) {
        Some(script) => (b"", script.as_bytes()),
        None if choice == SCRIPTS.len() => (b"", rest),
        None => (b"f", rest),
    };
    let call = call_of([&b"RUN"[..], b"", b"", function, source, b"0", first, second]);
    let reply = Replica::new().call(&call);
    assert!(choice >= SCRIPTS.len() || !reply.starts_with(b"-WRONG "), "{}", reply.escape_ascii());
    assert_eq!(Replica::new().call(&call), reply, "replicas would differ");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 10] = [
        b"\0{\"a\": [1, -2.5e3, true, null, {}], \"\\u00e9\\ud83d\\ude00\\n\": \"x\"}",
        b"\x01\x82\xa1a\x93\x01\xd1\xff\x00\xcb\x3f\xf0\0\0\0\0\0\0\xd9\x01b\xdc\0\x02\xc0\xc3",
        b"\x01\xdf\0\0\0\x01\xcf\0\0\0\0\0\0\0\x07\xdb\0\0\0\x01x\xca\x3f\x80\0\0",
        b"\x02>!4 bHi3 x c2 d <I8|0123456789abcdefghijklmnopqrstuvwxyz",
        b"\x02Bc0sf|\x02abtext\0four",
        b"\x03 0x1.8p3 |zz",
        b"\x04%-8.3f %#5x %q %%|12.75",
        b"\x05(%a+)%s*%b()[^%d-]?%f[%w]()|call (a(b)) x",
        b"\x06#!lua flags=no-writes,allow-oom\nreturn {1.5, 'a', {ok = 'x'}, {double = 2}, {map = {a = false}}, redis.pcall('get', '{t}a')}",
        b"\x07#!lua name='lib'\nredis.register_function{function_name = 'f', flags = {'no-writes'}, callback = function(k, a) return a end}",
    ];
    seeds.map(Vec::from).to_vec()
}
