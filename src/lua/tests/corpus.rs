//! Tests that the scripts of `corpus.txt` have the same replies and charges as in released versions. Old and new nodes
//! run together, so a change to `corpus.recorded` needs a new cluster version.

use std::fmt::Write;

use expect_test::expect_file;

use super::{Case, DEFAULT_LIMITS, Interpreter, Limits, MockHost, escape_reply};
use crate::{Host, ScriptLimitIncrease};

/// A mock server with two test commands: `RAW` replies with its argument, and `CREDIT` raises the script's limits.
#[derive(Default)]
struct TestCommandHost {
    mock_host: MockHost,
    pending_limit_increase: Option<ScriptLimitIncrease>,
}

impl Host for TestCommandHost {
    fn call(&mut self, args: &[&[u8]], reply: &mut Vec<u8>) -> u64 {
        let response: &[u8] = match args[0] {
            b"RAW" => args[1],
            b"CREDIT" => {
                self.pending_limit_increase =
                    Some(ScriptLimitIncrease { extra_instructions: 3_000, extra_memory: 20_000 });
                b":1\r\n"
            }
            name if !(3..=8).contains(&name.len()) => b"-ERR unknown\r\n",
            _ => return self.mock_host.call(args, reply),
        };
        self.mock_host.calls.push(args.join(&b' '));
        reply.extend(response);
        7
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        self.mock_host.permits(args)
    }

    fn take_credit(&mut self) -> Option<ScriptLimitIncrease> {
        self.pending_limit_increase.take()
    }

    fn meters_all_bytes(&self) -> bool {
        self.mock_host.meters_all_bytes
    }

    fn follows_redis_7_4(&self) -> bool {
        self.mock_host.meters_all_bytes
    }
}

/// Runs a case. Returns the work charged to the call, and a summary of the reply, commands and meter readings.
fn run_case(case: &Case, interpreter: &mut Interpreter, limits: Limits) -> (u64, String) {
    let mut host = TestCommandHost::default();
    host.mock_host.meters_all_bytes = limits.has_os_clock;
    sunstar_meter::begin_call(u64::MAX);
    let reply = escape_reply(&case.run(interpreter, &mut host));
    let (used, calls) = (sunstar_meter::used(), escape_reply(&host.mock_host.calls.join(&b'\n')));
    (used, format!("{reply} {calls} {used} {:?}", interpreter.last_script_meter_reading))
}

fn script_and_function_cases(source: &str) -> [Case; 2] {
    let library = format!(
        "#!lua name=a\nredis.register_function{{function_name = 'g', callback = function() end, flags = {{'no-writes'}}}}
         redis.register_function('f', function(KEYS, ARGV) {source} end)"
    );
    [Case::script(source), Case::library(&library)]
}

/// Each expected line has a script's instruction count in cluster versions 3, 4 and 5, and under garbage collection
/// stress. After each count comes a hash of its results as a script and as a function, also under tight limits.
#[test]
fn replies_and_charges_match_released_versions() {
    let fourth = Limits { collects_garbage: true, ..DEFAULT_LIMITS };
    let fifth = Limits { has_os_clock: true, ..fourth };
    let tight =
        [(700, 1 << 20), (2_500, 1 << 20), (20_000, 1 << 20), (1 << 20, 3_000), (1 << 20, 40_000)];
    let mut columns = Vec::from([DEFAULT_LIMITS, fourth, fifth].map(|rules| {
        let limits = |(library_load_work_max, memory_max)| Limits {
            library_load_work_max,
            memory_max,
            ..rules
        };
        let tight = tight.map(limits);
        [rules].into_iter().chain(tight).map(|it| (Interpreter::new(it), it)).collect::<Vec<_>>()
    }));
    let generous = Limits { library_load_work_max: 1 << 40, ..fifth };
    columns.push(vec![(Interpreter::new(generous), generous)]);
    columns[3][0].0.enable_gc_stress();

    let mut table = String::new();
    for source in include_str!("corpus.txt").lines().skip(1) {
        for column in &mut columns {
            let mut seen = Vec::new();
            for (interpreter, limits) in column {
                let cases = script_and_function_cases(source);
                seen.extend(cases.map(|case| run_case(&case, interpreter, *limits)));
            }
            let all: String = seen.iter().map(|(_, shown)| &shown[..]).collect();
            write!(table, "{:9} {:.8}", seen[0].0, crate::sha1_hex(all.as_bytes())).unwrap();
        }
        writeln!(table, "  {}", source[..source.len().min(48)].trim_end()).unwrap();
    }
    expect_file!["corpus.recorded"].assert_eq(&table);
}
