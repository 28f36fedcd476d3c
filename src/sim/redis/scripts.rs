//! A Redis client of scripts and functions. Every script counts its own runs in a key that nobody else uses.
//!
//! | promise | check |
//! |---|---|
//! | a script runs once under `ONCE`, and keeps its writes if it fails | the count in each reply |
//! | a script that exceeds a limit is undone | the same |
//! | what was loaded survives crashes and moves | `EVALSHA` and `FCALL` never fail |
//! | all replicas come to the same end | scripts store what could differ, and `invariants` compares the states |

use fastrand::Rng;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;
use sunstar_kv::Limits;

use super::caller::Caller;
use super::ledger::Ledger;
use crate::plan::AMPLE_WORK;
use crate::trials::SLICES_MAX;
use crate::witness::Broken;
use crate::world::{Happened, World};

const KEYS: [&str; 2] = ["runs{one}", "traces{one}"];

/// With stock Lua, this would store addresses, an order that follows from them, and the state of a generator.
const CURIOUS: &str = "
    local all, seen = {}, {math.random(1e9), redis.call('time')[2], collectgarbage('count')}
    for i = 1, 6 do all[{}], all[function() end], all['k' .. i] = i, -i, i / 7 end
    for key, value in pairs(all) do seen[#seen + 1] = tostring(key) .. value end
    redis.call('sadd', KEYS[2], table.concat(seen), cjson.encode{a = runs, b = 2 ^ 0.3})
    if runs % 3 == 0 then redis.call('spop', KEYS[2], 6) end
    return runs";

/// Scripts that fail after they have written, with the start of their errors.
const FAILS: (&str, &str) = ("error(tostring({}))", "ERR user_script");
const LOOPS: (&str, &str) = (
    "for i = 1, math.huge do if i % 1e4 == 0 then redis.call('sadd', KEYS[2], i) end end",
    "ERR Script exceeded the limit of",
);
const EATS_MEMORY: (&str, &str) = (
    "local all, part = {}, ('x'):rep(math.random(1e6, 2e6))
     for i = 1, math.huge do all[i] = part .. i redis.call('sadd', KEYS[2], i) end",
    "ERR Script exceeded the limit of 64 MiB",
);

/// One of so many runs with little work for a call has a script that loops.
const LOOPS_IN: u8 = 4;

#[derive(Debug)]
pub(crate) struct Scripts {
    number: u64,
    random: Rng,
    caller: Caller,
    /// Of the command under way.
    expected: Expected,
    runs: i64,
    /// Of `CURIOUS`, once it is loaded.
    sha: Option<String>,
    has_function: bool,
    /// What is still to exceed a limit in this run.
    excess: Option<(&'static str, &'static str)>,
    rests_until: Time,
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    Sha,
    Library,
    /// The count of runs, which the command raises by so much.
    Runs(i64),
    /// An error that begins so, and one more run unless it is that of a limit.
    Error(&'static str),
}

impl Scripts {
    pub(crate) fn new(number: u64, random: &mut Rng, world: &mut World) -> Self {
        // The registry is part of slot 0.
        world.name_slots([Slot::default(), Slot::of_key(KEYS[0].as_bytes())]);
        let Limits { work_max, slice_work, .. } = world.shape.limits;
        let excess = if work_max == AMPLE_WORK {
            Some(EATS_MEMORY)
        } else {
            (work_max <= SLICES_MAX * slice_work && random.u8(..LOOPS_IN) == 0).then_some(LOOPS)
        };
        Self {
            number,
            random: random.fork(),
            caller: Caller::new(number, random.fork()),
            expected: Expected::Runs(0),
            runs: 0,
            sha: None,
            has_function: false,
            excess,
            rests_until: Time(0),
        }
    }

    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// A command that has no reply yet.
    pub(crate) fn outstanding(&self) -> Option<&String> {
        self.caller.command.as_ref().map(|(command, _)| command)
    }

    /// Sends what is due. With a mean pause, it also begins new commands.
    pub(crate) fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        if let Some(pause_us) = pause_us
            && self.outstanding().is_none()
            && self.rests_until <= now
        {
            let choice = self.random.u8(..10);
            self.begin(choice, now);
            self.rests_until = now + Micros(self.random.u64(1..=2 * pause_us));
        }
        self.caller.serve(self.rests_until, world);
    }

    /// Reads the count once more.
    pub(crate) fn audit(&mut self, now: Time) {
        self.begin(0, now);
    }

    pub(crate) fn handle(
        &mut self,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let Some(reply) = self.caller.handle(happened, world, ledger) else { return Ok(()) };
        let (command, _) = self.caller.command.take().expect("it was answered");
        match (self.expected, reply) {
            // A group has not been upgraded yet.
            (_, Reply::Error(error))
                if error.starts_with("ERR unknown command")
                    || error.starts_with("ERR scripts need cluster version") => {}
            (Expected::Sha, Reply::Bulk(sha)) => self.sha = Some(sha.escape_ascii().to_string()),
            (Expected::Library, Reply::Bulk(_)) => self.has_function = true,
            (Expected::Runs(more), Reply::Integer(runs)) if runs == self.runs + more => {
                self.runs = runs;
                ledger.count(if command.starts_with("FCALL") { "function" } else { "script" });
            }
            // An attempt whose connection broke has exceeded it in the same entry.
            (Expected::Error(start), Reply::Error(error))
                if start != FAILS.1 && error.starts_with("ERR not executed: the same script") => {}
            (Expected::Error(start), Reply::Error(error)) if error.starts_with(start) => {
                self.runs += i64::from(start == FAILS.1);
                ledger.count(if start == FAILS.1 { "script failed" } else { "script exceeded" });
            }
            (expected, reply) => {
                let detail = format!("{command}: {reply:?}, not {expected:?} after {}", self.runs);
                return Err(("a script has a wrong reply", detail));
            }
        }
        Ok(())
    }

    fn begin(&mut self, choice: u8, now: Time) {
        let keys = format!("2 {}", KEYS.join(" "));
        let failing =
            |(body, error)| (format!("EVAL {} {keys}", script(body)), Expected::Error(error));
        let (command, expected) = match (choice, &self.sha) {
            (0, _) => {
                let source = word("return tonumber(redis.call('get', KEYS[1]) or 0)");
                (format!("EVAL_RO {source} {keys}"), Expected::Runs(0))
            }
            (1, _) => failing(self.excess.take_if(|_| self.runs > 0).unwrap_or(FAILS)),
            (2..5, None) => (format!("SCRIPT LOAD {}", script(CURIOUS)), Expected::Sha),
            (2..5, Some(sha)) => (format!("EVALSHA {sha} {keys}"), Expected::Runs(1)),
            (5..8, _) if self.has_function => (format!("FCALL curious {keys}"), Expected::Runs(1)),
            (5..8, _) => {
                let library = word(&format!(
                    "#!lua name=sim\nredis.register_function('curious', function(KEYS) {} end)",
                    script(CURIOUS)
                ));
                (format!("FUNCTION LOAD REPLACE {library}"), Expected::Library)
            }
            // Sources differ, so that gateways keep registering new ones.
            _ => {
                let source = script(&format!("{CURIOUS} -- {}", self.random.u8(..8)));
                (format!("EVAL {source} {keys}"), Expected::Runs(1))
            }
        };
        self.expected = expected;
        // Loading is idempotent.
        self.caller.begin(command, matches!(expected, Expected::Sha | Expected::Library), now);
    }
}

fn script(body: &str) -> String {
    word(&format!("local runs = redis.call('incr', KEYS[1]) {body}"))
}

/// A command's words are separated by spaces, and Lua takes tabs for them.
fn word(source: &str) -> String {
    source.replace(' ', "\t")
}
