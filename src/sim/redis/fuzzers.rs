//! Redis clients that send random commands from the command table, in slots that other workloads keep locking.
//!
//! In each *round* a client fills new keys, sends one command, and reads the keys back. No other client uses these
//! keys, so every reply must match that of a private reference state machine. The bank workload covers whole-keyspace
//! commands.

use std::collections::VecDeque;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_base::resp::{Protocol, convert};
use sunstar_base::scope::Scope;
use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, Term, Time, WallTime};
use sunstar_client::Reply;
use sunstar_commands::{CommandTip, Flags};
use sunstar_generator::{self as generator, GeneratedCommand};
use sunstar_kv::{Command, LogPosition, Machine, Operation};

use super::bank::{NOT_READY_ERRORS, ROUND_INTERVAL_FACTOR};
use super::observations::Observations;
use super::sender::RetryingSender;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const FUZZER_COUNT: u64 = 2;

/// The hash tags of two slots that `PipelineChecker` uses.
const PIPELINE_HASH_TAGS: [&str; 2] = ["{leg0}", "{leg4}"];

/// The reference state machine's fixed time. No generated timestamp is near it or near the cluster's time.
const REFERENCE_MODEL_TIME: WallTime = WallTime(1_700_000_000_000_000);

/// Command names and options with clock-dependent replies. Expiry times count too, since a TTL measures elapsed time.
const CLOCK_DEPENDENT_WORDS: [&str; 6] =
    ["CLAIM", "FULL", "HEXPIRETIME", "HPEXPIRETIME", "HPTTL", "HTTL"];

/// A script that runs the commands in its arguments, each prefixed with its word count.
const FILL_SCRIPT: &str = "local at = 1
    while ARGV[at] do redis.call(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end";

const PCALL_SCRIPT: &str = "return redis.pcall(unpack(ARGV))";

/// A script that deletes the keys and returns a hash of their values, which keeps the reply that `ONCE` stores small.
/// It avoids `DUMP` for streams and for hashes with field TTLs, whose dumps contain clock-dependent timestamps.
const DIGEST_SCRIPT: &str = "local all = ''
    for database = 0, 1 do redis.call('select', database) for _, key in ipairs(KEYS) do
    local value = redis.call('dump', key)
    if redis.call('type', key).ok == 'stream' then value = cjson.encode{redis.call('xrange', key, '-', '+'),
    redis.call('xinfo', 'groups', key), redis.pcall('xpending', key, 'g')[4]} end
    if redis.call('type', key).ok == 'hash' then local lasts, is_timed = {}, false
    for at, field in ipairs(redis.call('hkeys', key)) do local left = redis.pcall('httl', key, 'fields', 1, field)[1] or -1
    lasts[at], is_timed = left == -1, is_timed or left ~= -1 end
    if is_timed then value = cjson.encode{redis.call('hgetall', key), lasts} end end
    all = all .. tostring(value) .. tostring(redis.call('pttl', key) == -1)
    redis.call('del', key) end end return redis.sha1hex(all)";

#[derive(Default)]
pub(crate) struct Fuzzers {
    /// The key prefixes, each with a hash tag.
    key_prefixes: Vec<String>,
    fuzzers: Vec<CommandFuzzer>,
}

struct CommandFuzzer {
    id: u64,
    random: Rng,
    sender: RetryingSender,
    reference_model: (Machine, SessionId),
    round_count: u64,
    round: Option<FuzzRound>,
    idle_until: Time,
}

struct FuzzRound {
    generated_command: GeneratedCommand,
    /// The remaining steps, each with its command line and the reference state machine's reply.
    steps: VecDeque<(FuzzStep, String, Reply)>,
    /// Whether the keys' contents have become unknown, so that replies cannot be checked.
    are_key_contents_unknown: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FuzzStep {
    FillKeys,
    RunCommand,
    DigestKeys,
}

impl Fuzzers {
    /// Creates the clients. `key_prefixes` are the bank workload's key prefixes.
    pub(crate) fn new(
        next_client: &mut u64,
        key_prefixes: impl Iterator<Item = String>,
        random: &mut Rng,
    ) -> Self {
        let key_prefixes: Vec<_> =
            key_prefixes.chain(PIPELINE_HASH_TAGS.map(str::to_owned)).collect();
        let slots = key_prefixes.iter().map(|place| Slot::of_key(place.as_bytes())).collect();
        let numbers = *next_client..*next_client + FUZZER_COUNT;
        *next_client = numbers.end;
        let fuzzer = |id| {
            let mut machine = Machine::new(GroupId(1), &slots);
            machine.begin_entry(Index(1), Term(1), REFERENCE_MODEL_TIME);
            let session = machine.open_session(0).expect("it is the first");
            CommandFuzzer {
                id,
                random: random.fork(),
                sender: RetryingSender::new(id, random.fork()),
                reference_model: (machine, session),
                round_count: 0,
                round: None,
                idle_until: Time(0),
            }
        };
        Self { key_prefixes, fuzzers: numbers.map(fuzzer).collect() }
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.fuzzers.iter().any(|fuzzer| fuzzer.id == number)
    }

    pub(crate) fn pending_command(&self) -> Option<&String> {
        self.fuzzers.iter().find_map(|it| it.sender.pending_command())
    }

    /// Sends the requests that are due. Starts new commands only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        for fuzzer in &mut self.fuzzers {
            if let Some(pause_us) = pause_us
                && fuzzer.sender.command.is_none()
                && fuzzer.idle_until <= world.now()
            {
                let period_us = ROUND_INTERVAL_FACTOR * pause_us;
                fuzzer.send_next_command(&self.key_prefixes, period_us, world.now());
            }
            fuzzer.sender.poll(fuzzer.idle_until, world);
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let CommandFuzzer { sender, round, .. } =
            self.fuzzers.iter_mut().find(|it| it.id == event.client()).expect("it has it");
        let Some(reply) = sender.handle_client_event(event, world, observed) else { return Ok(()) };
        sender.command = None;
        let round = round.as_mut().expect("a command belongs to a round");
        round.are_key_contents_unknown |=
            sender.unanswered_attempts > 0 && !round.generated_command.command.is_read();
        round.check_reply(&reply, observed)
    }
}

impl CommandFuzzer {
    /// Sends the fuzzer's next command. The random command is timed to overlap the bank workload's transactions, which
    /// start every `period_us`.
    fn send_next_command(&mut self, places: &[String], period_us: u64, now: Time) {
        let round = self.round.take().filter(|round| !round.steps.is_empty());
        let round = round.unwrap_or_else(|| self.random_round(places));
        let (step, line, _) = &self.round.insert(round).steps[0];
        if *step == FuzzStep::FillKeys {
            let lag = 1 << self.random.u32(8..16);
            self.idle_until = Time((now.0 / period_us + 1) * period_us + lag);
        }
        self.sender.submit(line.clone(), *step == FuzzStep::RunCommand && self.random.bool(), now);
    }

    fn random_round(&mut self, places: &[String]) -> FuzzRound {
        self.round_count += 1;
        let random = &mut self.random;
        let keys = std::array::from_fn(|at| {
            let prefix = &places[random.usize(..places.len())];
            format!("{prefix}:{}.{}.{at}:", self.id, self.round_count)
        });
        // Prefer blocking and multi-key commands: they are rare, and have the most code paths in a gateway.
        let rows: Vec<_> =
            generator::state_machine_commands().filter(|row| !row.keys.is_empty()).collect();
        let drawn = (0..3)
            .map(|_| GeneratedCommand::random(rows[random.usize(..rows.len())], &keys, random));
        let sample = drawn.max_by_key(|it| (it.command.has(Flags::BLOCKING), it.key_count > 1));
        let sample = sample.expect("some were drawn");
        let (keys, mut fills) = (&keys[..sample.key_count], Vec::new());
        for (number, key) in keys.iter().enumerate() {
            let content = match random.u8(..8) {
                0 | 1 => continue,
                2 => sample.fixture.with_other_redis_type(),
                _ => sample.fixture,
            };
            for words in content.setup_commands(key, number) {
                fills.push(words.len().to_string());
                fills.extend(words);
            }
        }
        let is_scripted = random.u8(..4) == 0;
        let words = &sample.words;
        let command =
            if is_scripted { build_eval(PCALL_SCRIPT, keys, words) } else { words.clone() };
        let steps = [
            (FuzzStep::FillKeys, build_eval(FILL_SCRIPT, keys, &fills)),
            (FuzzStep::RunCommand, command),
            (FuzzStep::DigestKeys, build_eval(DIGEST_SCRIPT, keys, &[])),
        ];
        let steps = steps
            .map(|(step, words)| (step, words.join(" "), self.expected_reply(&keys[0], &words)));
        let steps = VecDeque::from(steps);
        FuzzRound { generated_command: sample, steps, are_key_contents_unknown: false }
    }

    /// Executes a command on the reference state machine.
    fn expected_reply(&mut self, key: &str, words: &[String]) -> Reply {
        let name: &[&str] = if words[0] == "EVAL" { &["RUN", "", "", ""] } else { &[&words[0]] };
        let args = &Scope::ACROSS.around(&[call_of(name), call_of(&words[1..])].concat());
        let (machine, session) = &mut self.reference_model;
        let index = machine.applied().0.next();
        machine.begin_entry(index, Term(1), REFERENCE_MODEL_TIME);
        let (sequence, slot) = (Sequence(index.0), Slot::of_key(key.as_bytes()));
        let command = Command { sequence, operation: Operation::Call { slot, args } };
        let mut batch = machine.begin_batch(*session, sequence).expect("its time stands still");
        let stored = batch.apply(LogPosition { index, within_entry: 0 }, Some(command)).reply;
        let mut bytes = Vec::new();
        convert(&stored.expect("nothing is in its way"), Protocol::Resp2, &mut bytes)
            .expect("a group writes whole replies");
        Reply::read(&bytes).expect("it was just written")
    }
}

impl FuzzRound {
    fn check_reply(&mut self, reply: &Reply, observed: &mut Observations) -> Result<(), Violation> {
        let (step, line, expected) = self.steps.pop_front().expect("it was sent");
        // After a "not ready" error the keys' values are unknown: an earlier try may have run through another node.
        self.are_key_contents_unknown |= matches!(reply, Reply::Error(error) if NOT_READY_ERRORS.iter().any(|it| error.starts_with(it)));
        if self.are_key_contents_unknown {
            return Ok(());
        }
        let sample = &self.generated_command;
        let has_tip = |tip| sample.command.tips.contains(&CommandTip(tip));
        let tells_times =
            sample.words.iter().any(|it| CLOCK_DEPENDENT_WORDS.contains(&it.as_str()));
        let writes_at_random = sample.has_random_result() && !sample.command.is_read();
        let is_right = match (step, reply, &expected) {
            (_, Reply::Error(_), _) | (_, _, Reply::Error(_)) => *reply == expected,
            (FuzzStep::RunCommand, ..) if has_tip("nondeterministic_output") || tells_times => true,
            (FuzzStep::RunCommand, Reply::Array(found), Reply::Array(all))
                if has_tip("nondeterministic_output_order") =>
            {
                found.len() == all.len() && all.iter().all(|it| found.contains(it))
            }
            (FuzzStep::DigestKeys, ..) if writes_at_random => true,
            _ => *reply == expected,
        };
        if !is_right {
            let detail = format!("{step:?} of {sample:?}: {line}: {reply:?}, not {expected:?}");
            return Err(("a drawn command does not do what it would undisturbed", detail));
        }
        if step == FuzzStep::DigestKeys {
            observed.count("drawn command");
        }
        Ok(())
    }
}

fn build_eval(source: &str, keys: &[String], args: &[String]) -> Vec<String> {
    // Use tabs in the source, because the command line is split at spaces.
    [&["EVAL".to_owned(), source.replace(' ', "\t"), keys.len().to_string()], keys, args].concat()
}
