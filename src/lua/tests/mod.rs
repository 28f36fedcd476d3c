//! Tests that scripts match Redis, run identically on all replicas, and obey their limits.

mod advisories;
mod corpus;
mod costs;
mod garbage;
mod gc_stress;
mod generations;
mod limits;
mod replicas;

use sunstar_base::resp::{Protocol, Writer, convert};

use crate::interpreter::{DEFAULT_LIMITS, Interpreter, Limits};
use crate::{Host, LimitExceeded, ScriptInvocation, Source};

/// Limits that are small enough to reach quickly in an unoptimised build.
const SMALL_LIMITS: Limits = Limits {
    library_load_work_max: 500_000,
    compile_work_max: 500_000,
    memory_max: 2 << 20,
    ..DEFAULT_LIMITS
};

/// Small limits with garbage collection on (as since cluster version 4), and enough instructions for several cycles.
const GC_LIMITS: Limits =
    Limits { library_load_work_max: 4_000_000, collects_garbage: true, ..SMALL_LIMITS };

/// A mock host that replies as Redis does with the data of `tests/system/lua/record.py`.
#[derive(Default)]
struct MockHost {
    calls: Vec<Vec<u8>>,
    meters_all_bytes: bool,
}

impl Host for MockHost {
    fn call(&mut self, args: &[&[u8]], reply: &mut Vec<u8>) -> u64 {
        self.calls.push(args.join(&b' '));
        sunstar_meter::tick(1_000);
        let fixed: &[u8] = match args[0] {
            b"ECHO" => {
                Writer::new(reply, Protocol::Resp3).bulk(args[1]);
                return 0;
            }
            b"PING" => b"+PONG\r\n",
            b"GET" => b"_\r\n",
            b"LPOP" => b"*-1\r\n",
            b"HLEN" => b":1\r\n",
            b"HGETALL" => b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n",
            b"SMEMBERS" => b"~1\r\n$1\r\nm\r\n",
            b"ZRANGE" => b"*+2\r\n*2\r\n$1\r\na\r\n,1.5\r\n*2\r\n$1\r\nb\r\n,2\r\n",
            b"XREAD" => b"%+1\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n",
            b"INCR" => b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n",
            b"KEYS" => return u64::MAX,
            _ => panic!("a bug in the host"),
        };
        reply.extend(fixed);
        100
    }

    fn meters_all_bytes(&self) -> bool {
        self.meters_all_bytes
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        sunstar_meter::tick(1_000);
        match args[0] {
            b"PING" => Ok(true),
            _ => Err("ERR Invalid command passed to redis.acl_check_cmd()".into()),
        }
    }
}

fn invocation(source: &str) -> ScriptInvocation<'_> {
    ScriptInvocation {
        source: Source::Borrowed(source.as_bytes()),
        function_name: None,
        keys: &[b"key"],
        args: &[b"one", b"2"],
        seed: 7,
        reply_bytes_max: 1 << 16,
        work_max: DEFAULT_LIMITS.library_load_work_max,
        collects_garbage: true,
    }
}

fn eval(source: &str) -> String {
    escape_reply(&result_to_reply(crate::run(&invocation(source), &mut MockHost::default())))
}

fn result_to_reply(result: Result<Vec<u8>, LimitExceeded>) -> Vec<u8> {
    result.unwrap_or_else(|limit| crate::reply::encode_error(limit.into_text().as_bytes()))
}

fn run_case(case: &Case, interpreter: &mut Interpreter) -> String {
    escape_reply(&case.run(interpreter, &mut MockHost::default()))
}

fn stress_interpreter(limits: Limits) -> Interpreter {
    let mut interpreter = Interpreter::new(limits);
    interpreter.enable_gc_stress();
    interpreter
}

/// Formats a reply in the escaped notation of `redis.txt`.
fn escape_reply(reply: &[u8]) -> String {
    let byte = |&byte: &u8| match byte {
        32..127 => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    reply.iter().map(byte).collect::<String>().replace("\\x0d\\x0a", "|")
}

struct Case {
    source: String,
    is_library: bool,
    expected_replies: Vec<&'static str>,
}

impl Case {
    fn load_recorded() -> Vec<Self> {
        let mut cases = Vec::new();
        let lines = include_str!("redis.txt").lines();
        for (kind, rest) in lines.filter_map(|line| line.split_once(' ')) {
            match kind {
                "eval" => cases.push(Self::script(&rest.replace('¶', "\n"))),
                "fcall" => cases.push(Self::library(&rest.replace('¶', "\n"))),
                "" => cases.last_mut().unwrap().expected_replies.push(&rest[1..]),
                _ => assert_eq!(kind, "#"),
            }
        }
        cases
    }

    fn script(source: &str) -> Self {
        Self { source: source.into(), is_library: false, expected_replies: Vec::new() }
    }

    fn library(source: &str) -> Self {
        Self { is_library: true, ..Self::script(source) }
    }

    fn run(&self, interpreter: &mut Interpreter, host: &mut dyn Host) -> Vec<u8> {
        if self.is_library
            && let Err(text) = interpreter.describe_library(self.source.as_bytes())
        {
            return crate::reply::encode_error(text.as_bytes());
        }
        let function_name = self.is_library.then_some(&b"f"[..]);
        let work_max = interpreter.library_load_work_max();
        let invocation = ScriptInvocation { function_name, work_max, ..invocation(&self.source) };
        result_to_reply(interpreter.run(&invocation, host))
    }
}

#[test]
fn replies_are_those_of_redis() {
    for collects_garbage in [false, true] {
        compare_with_redis(Limits { collects_garbage, ..DEFAULT_LIMITS });
    }
}

fn compare_with_redis(limits: Limits) {
    let (cases, mut interpreter) = (Case::load_recorded(), Interpreter::new(limits));
    assert!(cases.len() > 100);
    let mut differences = Vec::new();
    for case in cases {
        let reply = case.run(&mut interpreter, &mut MockHost::default());
        let mut replies = Vec::from([Protocol::Resp3, Protocol::Resp2].map(|protocol| {
            let mut out = Vec::new();
            convert(&reply, protocol, &mut out).unwrap();
            escape_reply(&out)
        }));
        replies.dedup();
        if replies != case.expected_replies {
            differences.push(format!(
                "{}\n ours  {replies:?}\n Redis {:?}",
                case.source, case.expected_replies
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn describe_lists_the_functions_of_a_library() {
    let source = b"#!lua name=lib\nlocal function f() end redis.register_function('b', f)
        server.register_function{function_name='A', callback=f, description='d', flags={'no-cluster', 'no-writes'}}";
    let library = crate::describe_library(source).unwrap();
    let [a, b] = &library.functions[..] else { panic!("{library:?}") };
    assert_eq!([&library.name, &a.name, &b.name], ["lib", "A", "b"]);
    assert_eq!((a.description.as_deref(), b.description.as_deref()), (Some(&b"d"[..]), None));
    assert_eq!((a.flags.names(), b.flags.names()), (vec!["no-writes", "no-cluster"], vec![]));
    assert!(crate::check_syntax(source).is_err(), "a cached library is still no script");
}

#[test]
fn a_script_is_checked_without_running() {
    let source = b"#!lua flags=allow-oom\nerror()";
    assert_eq!(crate::check_syntax(source), Ok(()));
    let expected = Ok(crate::Flags { allow_oom: true, ..crate::Flags::with_shebang() });
    assert_eq!(crate::flags_of(source), expected);
    assert_eq!(crate::flags_of(b"error()"), Ok(crate::Flags::default()));
}

#[test]
#[should_panic(expected = "a bug in the host")]
fn a_script_cannot_catch_a_panic() {
    eval("pcall(redis.call, 'bug')");
}
