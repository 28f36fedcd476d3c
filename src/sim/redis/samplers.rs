//! Redis clients that send commands drawn from the table, in slots that the bank holds and the relay claims.
//!
//! In each *round* a sampler fills new keys, sends one command, and collects what is left of the keys. Nobody else uses them,
//! so every reply must be that of an undisturbed group, which the sampler keeps for itself. Commands on the whole keyspace
//! are left to the bank.

use std::collections::VecDeque;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_base::resp::{Protocol, convert};
use sunstar_base::scope::Scope;
use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, Term, Time, WallTime};
use sunstar_client::Reply;
use sunstar_commands::{Flags, Tip};
use sunstar_generator::{self as generator, Sample};
use sunstar_kv::{Command, Machine, Operation, Place};

use super::bank::{RUSH_PAUSES, TOO_EARLY};
use super::caller::Caller;
use super::ledger::Ledger;
use crate::witness::Broken;
use crate::world::{Happened, World};

const SAMPLERS: u64 = 2;

/// Two of the relay's slots.
const LEGS: [&str; 2] = ["{leg0}", "{leg4}"];

/// The time of the undisturbed group. No drawn date is near it, or near the cluster's.
const NOW: WallTime = WallTime(1_700_000_000_000_000);

/// Replies to commands with these words depend on the clocks. A deadline's date does too, because a lifetime is elapsed time.
const TIMED: [&str; 6] = ["CLAIM", "FULL", "HEXPIRETIME", "HPEXPIRETIME", "HPTTL", "HTTL"];

/// Its arguments are commands, each behind its length.
const FILL: &str = "local at = 1
    while ARGV[at] do redis.call(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end";

const CALL: &str = "return redis.pcall(unpack(ARGV))";

/// Returns a digest, because `ONCE` keeps replies and some seeds have little memory. The payloads of streams and of
/// hashes whose fields expire have dates, which follow each side's own clock.
const COLLECT: &str = "local all = ''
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
pub(crate) struct Samplers {
    /// What keys begin with: each has a hash tag.
    places: Vec<String>,
    samplers: Vec<Sampler>,
}

struct Sampler {
    number: u64,
    random: Rng,
    caller: Caller,
    undisturbed: (Machine, SessionId),
    rounds: u64,
    round: Option<Round>,
    rests_until: Time,
}

struct Round {
    sample: Sample,
    /// What has no reply yet: the line to send, and the reply of the undisturbed group.
    steps: VecDeque<(Step, String, Reply)>,
    /// Whether nobody can know any more what its keys hold.
    is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Fill,
    Command,
    Collect,
}

impl Samplers {
    /// `places`: those of the bank.
    pub(crate) fn new(
        next_client: &mut u64,
        places: impl Iterator<Item = String>,
        random: &mut Rng,
    ) -> Self {
        let places: Vec<_> = places.chain(LEGS.map(str::to_owned)).collect();
        let slots = places.iter().map(|place| Slot::of_key(place.as_bytes())).collect();
        let numbers = *next_client..*next_client + SAMPLERS;
        *next_client = numbers.end;
        let sampler = |number| {
            let mut machine = Machine::new(GroupId(1), &slots);
            machine.begin_entry(Index(1), Term(1), NOW);
            let session = machine.open_session(0).expect("it is the first");
            Sampler {
                number,
                random: random.fork(),
                caller: Caller::new(number, random.fork()),
                undisturbed: (machine, session),
                rounds: 0,
                round: None,
                rests_until: Time(0),
            }
        };
        Self { places, samplers: numbers.map(sampler).collect() }
    }

    pub(crate) fn has(&self, number: u64) -> bool {
        self.samplers.iter().any(|sampler| sampler.number == number)
    }

    /// A command that has no reply yet.
    pub(crate) fn outstanding(&self) -> Option<&String> {
        self.samplers.iter().find_map(|it| it.caller.command.as_ref().map(|(command, _)| command))
    }

    /// Sends what is due. With a mean pause, it also begins new commands.
    pub(crate) fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        for sampler in &mut self.samplers {
            if let Some(pause_us) = pause_us
                && sampler.caller.command.is_none()
                && sampler.rests_until <= world.now()
            {
                sampler.begin_step(&self.places, RUSH_PAUSES * pause_us, world.now());
            }
            sampler.caller.serve(sampler.rests_until, world);
        }
    }

    pub(crate) fn handle(
        &mut self,
        number: u64,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let Sampler { caller, round, .. } =
            self.samplers.iter_mut().find(|it| it.number == number).expect("it has it");
        let Some(reply) = caller.handle(happened, world, ledger) else { return Ok(()) };
        caller.command = None;
        let round = round.as_mut().expect("a command belongs to a round");
        round.is_in_doubt |= caller.unanswered > 0 && !round.sample.command.reads();
        round.judge(&reply, ledger)
    }
}

impl Sampler {
    /// The bank's rushes begin every `period_us`, and the drawn command comes just behind one.
    fn begin_step(&mut self, places: &[String], period_us: u64, now: Time) {
        let round = self.round.take().filter(|round| !round.steps.is_empty());
        let round = round.unwrap_or_else(|| self.draw_round(places));
        let (step, line, _) = &self.round.insert(round).steps[0];
        if *step == Step::Fill {
            let lag = 1 << self.random.u32(8..16);
            self.rests_until = Time((now.0 / period_us + 1) * period_us + lag);
        }
        self.caller.begin(line.clone(), *step == Step::Command && self.random.bool(), now);
    }

    fn draw_round(&mut self, places: &[String]) -> Round {
        self.rounds += 1;
        let random = &mut self.random;
        let keys = std::array::from_fn(|at| {
            format!(
                "{}:{}.{}.{at}:",
                places[random.usize(..places.len())],
                self.number,
                self.rounds
            )
        });
        // Few rows block or have several keys, and these have the most ways through a gateway.
        let rows: Vec<_> = generator::rows().filter(|row| !row.keys.is_empty()).collect();
        let drawn = (0..3).map(|_| Sample::draw(rows[random.usize(..rows.len())], &keys, random));
        let sample = drawn.max_by_key(|it| (it.command.has(Flags::BLOCKING), it.key_count > 1));
        let sample = sample.expect("some were drawn");
        let (keys, mut fills) = (&keys[..sample.key_count], Vec::new());
        for (number, key) in keys.iter().enumerate() {
            let content = match random.u8(..8) {
                0 | 1 => continue,
                2 => sample.content.other(),
                _ => sample.content,
            };
            for words in content.commands(key, number) {
                fills.push(words.len().to_string());
                fills.extend(words);
            }
        }
        let is_scripted = random.u8(..4) == 0;
        let steps = [
            (Step::Fill, script(FILL, keys, &fills)),
            (
                Step::Command,
                if is_scripted { script(CALL, keys, &sample.words) } else { sample.words.clone() },
            ),
            (Step::Collect, script(COLLECT, keys, &[])),
        ];
        let steps =
            steps.map(|(step, words)| (step, words.join(" "), self.foresee(&keys[0], &words)));
        Round { sample, steps: steps.into(), is_in_doubt: false }
    }

    /// Executes a command in the undisturbed group.
    fn foresee(&mut self, key: &str, words: &[String]) -> Reply {
        let name: &[&str] = if words[0] == "EVAL" { &["RUN", "", "", ""] } else { &[&words[0]] };
        let call = &Scope::ACROSS.around(&[call_of(name), call_of(&words[1..])].concat());
        let (machine, session) = &mut self.undisturbed;
        let index = machine.applied().0.next();
        machine.begin_entry(index, Term(1), NOW);
        let (sequence, slot) = (Sequence(index.0), Slot::of_key(key.as_bytes()));
        let command = Command { sequence, operation: Operation::Call { slot, call } };
        let mut batch = machine.begin_batch(*session, sequence).expect("its time stands still");
        let stored = batch.apply(Place { index, position: 0 }, Some(command)).reply;
        let mut bytes = Vec::new();
        convert(&stored.expect("nothing is in its way"), Protocol::Resp2, &mut bytes)
            .expect("a group writes whole replies");
        Reply::read(&bytes).expect("it was just written")
    }
}

impl Round {
    fn judge(&mut self, reply: &Reply, ledger: &mut Ledger) -> Result<(), Broken> {
        let (step, line, expected) = self.steps.pop_front().expect("it was sent");
        // Such an error says nothing of earlier attempts at other nodes.
        self.is_in_doubt |= matches!(reply, Reply::Error(error) if TOO_EARLY.iter().any(|it| error.starts_with(it)));
        if self.is_in_doubt {
            return Ok(());
        }
        let has_tip = |tip| self.sample.command.tips.contains(&Tip(tip));
        let tells_times = self.sample.words.iter().any(|word| TIMED.contains(&word.as_str()));
        let is_right = match (step, reply, &expected) {
            (_, Reply::Error(_), _) | (_, _, Reply::Error(_)) => *reply == expected,
            (Step::Command, ..) if has_tip("nondeterministic_output") || tells_times => true,
            (Step::Command, Reply::Array(found), Reply::Array(all))
                if has_tip("nondeterministic_output_order") =>
            {
                found.len() == all.len() && all.iter().all(|it| found.contains(it))
            }
            (Step::Collect, ..) if self.sample.is_random() && !self.sample.command.reads() => true,
            _ => *reply == expected,
        };
        if !is_right {
            let detail =
                format!("{step:?} of {:?}: {line}: {reply:?}, not {expected:?}", self.sample);
            return Err(("a drawn command does not do what it would undisturbed", detail));
        }
        if step == Step::Collect {
            ledger.count("drawn command");
        }
        Ok(())
    }
}

fn script(source: &str, keys: &[String], args: &[String]) -> Vec<String> {
    // A caller splits its line at spaces.
    [&["EVAL".to_owned(), source.replace(' ', "\t"), keys.len().to_string()], keys, args].concat()
}
