//! Replies and charges of `corpus.txt`, as the releases have them. Their nodes run beside ours, so a difference in
//! `corpus.recorded` needs a new cluster version.

use std::fmt::Write;

use expect_test::expect_file;

use super::{Case, Fixture, Interpreter, LIMITS, Limits, show};
use crate::{Credit, Host};

/// Also gives any reply that the script dictates, and credit.
#[derive(Default)]
struct Obliging {
    fixture: Fixture,
    credit: Option<Credit>,
}

impl Host for Obliging {
    fn call(&mut self, args: &[&[u8]], reply: &mut Vec<u8>) -> u64 {
        let told: &[u8] = match args[0] {
            b"RAW" => args[1],
            b"CREDIT" => {
                self.credit = Some(Credit { work: 3_000, memory: 20_000 });
                b":1\r\n"
            }
            name if !(3..=8).contains(&name.len()) => b"-ERR unknown\r\n",
            _ => return self.fixture.call(args, reply),
        };
        self.fixture.calls.push(args.join(&b' '));
        reply.extend(told);
        7
    }

    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String> {
        self.fixture.permits(args)
    }

    fn take_credit(&mut self) -> Option<Credit> {
        self.credit.take()
    }

    fn meters_all_bytes(&self) -> bool {
        self.fixture.meters_all_bytes
    }

    fn follows_redis_7_4(&self) -> bool {
        self.fixture.meters_all_bytes
    }
}

/// The work that the meter of the call was told, and everything else that a run shows.
fn observe(case: &Case, interpreter: &mut Interpreter, limits: Limits) -> (u64, String) {
    let mut host = Obliging::default();
    host.fixture.meters_all_bytes = limits.has_clock;
    sunstar_meter::begin_call(u64::MAX);
    let reply = show(&case.run(interpreter, &mut host));
    let (used, calls) = (sunstar_meter::used(), show(&host.fixture.calls.join(&b'\n')));
    (used, format!("{reply} {calls} {used} {:?}", interpreter.reading))
}

/// A script, and the same as a function.
fn forms(source: &str) -> [Case; 2] {
    let library = format!(
        "#!lua name=a\nredis.register_function{{function_name = 'g', callback = function() end, flags = {{'no-writes'}}}}
         redis.register_function('f', function(KEYS, ARGV) {source} end)"
    );
    [Case::script(source), Case { is_library: true, ..Case::script(&library) }]
}

/// Each line has the work of a script in cluster versions 3, 4 and 5, and with a census at every opportunity. Each figure
/// is followed by a digest of what script and function show, also under limits that end them at different points.
#[test]
fn scripts_show_and_cost_what_they_did_in_the_releases() {
    let fourth = Limits { collects_garbage: true, ..LIMITS };
    let fifth = Limits { has_clock: true, ..fourth };
    let tight =
        [(700, 1 << 20), (2_500, 1 << 20), (20_000, 1 << 20), (1 << 20, 3_000), (1 << 20, 40_000)];
    let mut columns = Vec::from([LIMITS, fourth, fifth].map(|rules| {
        let tight = tight.map(|(work, memory)| Limits { work, memory, ..rules });
        [rules].into_iter().chain(tight).map(|it| (Interpreter::new(it), it)).collect::<Vec<_>>()
    }));
    let patient = Limits { work: 1 << 40, ..fifth };
    columns.push(vec![(Interpreter::new(patient), patient)]);
    columns[3][0].0.stress();

    let mut table = String::new();
    for source in include_str!("corpus.txt").lines().skip(1) {
        for column in &mut columns {
            let mut seen = Vec::new();
            for (interpreter, limits) in column {
                seen.extend(forms(source).map(|case| observe(&case, interpreter, *limits)));
            }
            let all: String = seen.iter().map(|(_, shown)| &shown[..]).collect();
            write!(table, "{:9} {:.8}", seen[0].0, crate::sha1_hex(all.as_bytes())).unwrap();
        }
        writeln!(table, "  {}", source[..source.len().min(48)].trim_end()).unwrap();
    }
    expect_file!["corpus.recorded"].assert_eq(&table);
}
