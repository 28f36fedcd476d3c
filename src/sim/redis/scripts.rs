//! A Redis client that tests scripts and functions. Every script counts its own runs in a key that nobody else uses.
//!
//! | promise | check |
//! |---|---|
//! | a script runs once under `ONCE`, and keeps its writes if it fails | the count in each reply |
//! | a script that exceeds a limit is undone | the same |
//! | what was loaded survives crashes and moves | `EVALSHA` and `FCALL` never fail |
//! | all replicas reach the same state | scripts store what could differ, and `invariants` compares the states |

use fastrand::Rng;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;
use sunstar_kv::Limits;

use self::ExpectedReply::{LoadedLibraryName, RunCount, ScriptSha};
use super::observations::Observations;
use super::sender::RetryingSender;
use crate::limit_trials::TIME_SLICES_PER_REQUEST_MAX;
use crate::plan::HIGH_INSTRUCTION_LIMIT;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const SCRIPT_KEYS: [&str; 2] = ["runs{one}", "traces{one}"];

/// A script that is nondeterministic in stock Lua: it stores addresses, table order and random numbers.
const DETERMINISM_SCRIPT: &str = "
    local all, seen = {}, {math.random(1e9), redis.call('time')[2], collectgarbage('count')}
    for i = 1, 6 do all[{}], all[function() end], all['k' .. i] = i, -i, i / 7 end
    for key, value in pairs(all) do seen[#seen + 1] = tostring(key) .. value end
    redis.call('sadd', KEYS[2], table.concat(seen), cjson.encode{a = runs, b = 2 ^ 0.3})
    if runs % 3 == 0 then redis.call('spop', KEYS[2], 6) end
    return runs";

/// Scripts that fail after they have written, with the start of their errors.
const FAILING_SCRIPT: (&str, &str) = ("error(tostring({}))", "ERR user_script");
const LOOPING_SCRIPT: (&str, &str) = (
    "for i = 1, math.huge do if i % 1e4 == 0 then redis.call('sadd', KEYS[2], i) end end",
    "ERR Script exceeded the limit of",
);
const MEMORY_HOG_SCRIPT: (&str, &str) = (
    "local all, part = {}, ('x'):rep(math.random(1e6, 2e6))
     for i = 1, math.huge do all[i] = part .. i redis.call('sadd', KEYS[2], i) end",
    "ERR Script exceeded the limit of 64 MiB",
);

/// The odds (one in N) that a run with a low instruction limit sends a script that loops forever.
const LOOPING_SCRIPT_ONE_IN: u8 = 4;

#[derive(Debug)]
pub(crate) struct ScriptClient {
    pub(crate) id: u64,
    random: Rng,
    sender: RetryingSender,
    expected_reply: ExpectedReply,
    run_count: i64,
    /// The SHA of `DETERMINISM_SCRIPT`, once it is loaded.
    sha: Option<String>,
    is_function_loaded: bool,
    /// A script that exceeds a resource limit and is still to be run, with its expected error.
    over_limit_script: Option<(&'static str, &'static str)>,
    idle_until: Time,
}

#[derive(Clone, Copy, Debug)]
enum ExpectedReply {
    ScriptSha,
    LoadedLibraryName,
    /// The reply must be the count of script executions, increased by this amount.
    RunCount(i64),
    /// An error with this prefix. The script still counts as executed, unless it exceeded a resource limit.
    Error(&'static str),
}

impl ScriptClient {
    pub(crate) fn new(id: u64, random: &mut Rng, world: &mut World) -> Self {
        // Include slot 0, which stores the script registry.
        world.register_slots_with_keys([Slot::default(), Slot::of_key(SCRIPT_KEYS[0].as_bytes())]);
        let Limits { work_max, time_slice_work, .. } = world.spec.limits;
        let over_limit_script = if work_max == HIGH_INSTRUCTION_LIMIT {
            Some(MEMORY_HOG_SCRIPT)
        } else {
            (work_max <= HIGH_INSTRUCTION_LIMIT.min(TIME_SLICES_PER_REQUEST_MAX * time_slice_work)
                && random.u8(..LOOPING_SCRIPT_ONE_IN) == 0)
                .then_some(LOOPING_SCRIPT)
        };
        Self {
            id,
            random: random.fork(),
            sender: RetryingSender::new(id, random.fork()),
            expected_reply: RunCount(0),
            run_count: 0,
            sha: None,
            is_function_loaded: false,
            over_limit_script,
            idle_until: Time(0),
        }
    }

    pub(crate) fn pending_command(&self) -> Option<&String> {
        self.sender.pending_command()
    }

    /// Sends the request if it is due. Starts new commands only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        if let Some(pause_us) = pause_us
            && self.pending_command().is_none()
            && self.idle_until <= now
        {
            let choice = self.random.u8(..10);
            self.start_command(choice, now);
            self.idle_until = now + Micros(self.random.u64(1..=2 * pause_us));
        }
        self.sender.poll(self.idle_until, world);
    }

    /// Starts the final read of the key that counts script executions.
    pub(crate) fn start_audit(&mut self, now: Time) {
        self.start_command(0, now);
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let sender = &mut self.sender;
        let Some(reply) = sender.handle_client_event(event, world, observed) else { return Ok(()) };
        let (command, _) = sender.command.take().expect("it was answered");
        match (self.expected_reply, reply) {
            // Ignore the error: a group's cluster version does not support the command yet.
            (_, Reply::Error(error))
                if error.starts_with("ERR unknown command")
                    || error.starts_with("ERR scripts need cluster version") => {}
            (ScriptSha, Reply::Bulk(sha)) => self.sha = Some(sha.escape_ascii().to_string()),
            (LoadedLibraryName, Reply::Bulk(_)) => self.is_function_loaded = true,
            (RunCount(more), Reply::Integer(runs)) if runs == self.run_count + more => {
                self.run_count = runs;
                observed.count(if command.starts_with("FCALL") { "function" } else { "script" });
            }
            // An earlier attempt lost its connection and exceeded a limit. Its retry in the same log entry is not run.
            (ExpectedReply::Error(start), Reply::Error(error))
                if start != FAILING_SCRIPT.1
                    && error.starts_with("ERR not executed: the same script") => {}
            (ExpectedReply::Error(start), Reply::Error(error)) if error.starts_with(start) => {
                let keeps_writes = start == FAILING_SCRIPT.1;
                self.run_count += i64::from(keeps_writes);
                observed.count(if keeps_writes { "script failed" } else { "script exceeded" });
            }
            (expected, reply) => {
                let detail =
                    format!("{command}: {reply:?}, not {expected:?} after {}", self.run_count);
                return Err(("a script has a wrong reply", detail));
            }
        }
        Ok(())
    }

    fn start_command(&mut self, choice: u8, now: Time) {
        let keys = format!("2 {}", SCRIPT_KEYS.join(" "));
        let failing = |(body, error)| {
            (format!("EVAL {} {keys}", counting_script(body)), ExpectedReply::Error(error))
        };
        let (command, expected) = match (choice, &self.sha) {
            (0, _) => {
                let source = spaces_to_tabs("return tonumber(redis.call('get', KEYS[1]) or 0)");
                (format!("EVAL_RO {source} {keys}"), RunCount(0))
            }
            (1, _) => failing(
                self.over_limit_script.take_if(|_| self.run_count > 0).unwrap_or(FAILING_SCRIPT),
            ),
            (2..5, None) => {
                (format!("SCRIPT LOAD {}", counting_script(DETERMINISM_SCRIPT)), ScriptSha)
            }
            (2..5, Some(sha)) => (format!("EVALSHA {sha} {keys}"), RunCount(1)),
            (5..8, _) if self.is_function_loaded => (format!("FCALL curious {keys}"), RunCount(1)),
            (5..8, _) => {
                let library = spaces_to_tabs(&format!(
                    "#!lua name=sim\nredis.register_function('curious', function(KEYS) {} end)",
                    counting_script(DETERMINISM_SCRIPT)
                ));
                (format!("FUNCTION LOAD REPLACE {library}"), LoadedLibraryName)
            }
            // Vary the source text, so that gateways keep registering new scripts.
            _ => {
                let source =
                    counting_script(&format!("{DETERMINISM_SCRIPT} -- {}", self.random.u8(..8)));
                (format!("EVAL {source} {keys}"), RunCount(1))
            }
        };
        self.expected_reply = expected;
        // Loading a script is idempotent, so it needs no exactly-once wrapper (`ONCE`).
        let without_once = matches!(expected, ScriptSha | LoadedLibraryName);
        self.sender.submit(command, without_once, now);
    }
}

fn counting_script(body: &str) -> String {
    spaces_to_tabs(&format!("local runs = redis.call('incr', KEYS[1]) {body}"))
}

/// Replaces spaces with tabs, so that Lua source stays one word of a space-separated command.
fn spaces_to_tabs(source: &str) -> String {
    source.replace(' ', "\t")
}
