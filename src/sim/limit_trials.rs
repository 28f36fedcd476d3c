//! Limit tests ("trials"): requests just below, at and beyond each limit, from native and from Redis clients.
//!
//! ```text
//!   transaction or script:  APPEND first x │ what goes to a limit │ APPEND last x       the end reads both keys
//! ```
//!
//! | promise | check |
//! |---|---|
//! | a limit is where it is said to be | what fits is not refused for it, and what does not fit never runs |
//! | nothing runs twice, or in part | both keys have one byte, or neither has any |
//! | a refused call changed nothing | if every attempt was refused, neither has any |
//!
//! Native trials share their frames with the commands of a busy client. `run::limit_tester` sends them, and
//! `run::memory` fills the memory.

mod payload;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_client::{Outcome, Rejection, Reply};

use self::payload::RequestLimit;
pub(super) use self::payload::{FILLER_VALUE_BYTES, Payload, TIME_SLICES_MAX, filler_key};
use super::cluster_spec::ClusterSpec;
use super::probes::Violation;
use super::redis::is_refusal;

/// A script that runs the semicolon-terminated commands in its arguments, and replies as `EXEC` would.
const EXEC_SCRIPT: &str = "local replies, command = {}, {}
    for _, word in ipairs(ARGV) do
        if word ~= ';' then command[#command + 1] = word
        elseif command[1] == 'SPIN' then for _ = 1, tonumber(command[2]) do end command = {}
        else replies[#replies + 1], command = redis.call(unpack(command)), {} end
    end
    return replies";

/// All requests with which a simulation run tests the server's resource limits, indexed by number.
#[derive(Debug, Default)]
pub(super) struct LimitTrials {
    trials: Vec<LimitTrial>,
    /// The tests that have written a large value which no later test has tried to read and delete yet.
    unconsumed_values: Vec<usize>,
    /// The session token for exactly-once (`ONCE`) commands. A test's sequence number is derived from its index.
    pub(super) session_token: Option<String>,
}

/// One request that tests a limit, across all of its attempts.
#[derive(Debug)]
pub(super) struct LimitTrial {
    /// The prefix of the keys that this limit-testing request uses.
    pub(super) key: String,
    payload: Payload,
    form: RequestForm,
    /// The arguments that make the command exactly-once (`ONCE`), or empty.
    exactly_once_args: Vec<String>,
    commands: Vec<String>,
    /// The keys that show whether the request ran, each with its length after zero runs and after one run.
    expected_lengths: Vec<(String, [usize; 2])>,
    /// How many times this request was sent without being rejected.
    accepted_attempts: usize,
    has_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestForm {
    SingleCommand,
    Transaction,
    Script,
}

/// The outcome of one attempt of a limit test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TrialOutcome {
    Reply(Reply),
    Rejected(Rejection),
    Unknown,
}

impl TrialOutcome {
    pub(super) fn from_outcome(outcome: &Outcome<'_>) -> Self {
        match outcome {
            Outcome::Applied(applied) => {
                Self::Reply(Reply::read(applied.value).expect("a call's reply can be read"))
            }
            Outcome::Rejected(rejection) => Self::Rejected(*rejection),
            Outcome::Unknown(_) => Self::Unknown,
        }
    }
}

impl LimitTrials {
    /// Adds a limit-testing request, and returns its index. It reads and deletes a value left by an earlier request, if
    /// there is one; otherwise it uses the slot of hash tag `tag`.
    pub(super) fn add(
        &mut self,
        tag: &str,
        load: Payload,
        is_redis: bool,
        random: &mut Rng,
    ) -> usize {
        let number = self.trials.len();
        let mut trial = match self.unconsumed_values.pop() {
            Some(earlier) => self.trials[earlier].read_and_delete_test(),
            None => LimitTrial::new(format!("{{{tag}}}{number}"), load, random),
        };
        // Redis clients cannot wrap a `MULTI` transaction in the exactly-once command `ONCE`.
        let may_repeat =
            !(is_redis && trial.form == RequestForm::Transaction) && random.u8(..3) == 0;
        if let Some(token) = self.session_token.clone().filter(|_| may_repeat) {
            trial.exactly_once_args =
                vec!["ONCE".into(), trial.key.clone(), token, (number + 1).to_string()];
        }
        self.trials.push(trial);
        number
    }

    /// Counts one more attempt to send the limit-testing request with index `number`, and returns the request.
    pub(super) fn begin_attempt(&mut self, number: usize) -> &LimitTrial {
        self.trials[number].accepted_attempts += 1;
        &self.trials[number]
    }

    pub(super) fn get(&self, number: usize) -> &LimitTrial {
        &self.trials[number]
    }

    /// Checks the outcome of one attempt of a limit-testing request. Returns the coverage counter to increment.
    pub(super) fn record_outcome(
        &mut self,
        number: usize,
        outcome: &TrialOutcome,
        spec: &ClusterSpec,
    ) -> Result<&'static str, Violation> {
        let trial = &mut self.trials[number];
        let broken = |what, trial: &LimitTrial| Err((what, format!("{trial:?}: {outcome:?}")));
        let limit = match outcome {
            TrialOutcome::Unknown => return Ok("trial in doubt"),
            TrialOutcome::Rejected(Rejection::ValueTooLarge) => Some(RequestLimit::ValueSize),
            TrialOutcome::Rejected(Rejection::MemoryFull) => Some(RequestLimit::Memory),
            TrialOutcome::Rejected(_) => None,
            TrialOutcome::Reply(Reply::Error(error)) => match RequestLimit::from_error(error) {
                None if error.starts_with("UNCERTAIN") => return Ok("trial in doubt"),
                None if !is_refusal(error) => return broken("a trial has a wrong reply", trial),
                limit => limit,
            },
            TrialOutcome::Reply(reply) if !trial.is_valid_reply(reply) => {
                return broken("a trial has a wrong reply", trial);
            }
            TrialOutcome::Reply(_) if trial.payload.exceeds_limit(&spec.limits) => {
                return broken("a call beyond a limit is executed", trial);
            }
            TrialOutcome::Reply(_) => {
                if !std::mem::replace(&mut trial.has_run, true)
                    && matches!(trial.payload, Payload::CreateValue { .. })
                {
                    self.unconsumed_values.push(number);
                }
                let is_long = matches!(trial.payload, Payload::LongString { .. });
                return Ok(if is_long { "long string written" } else { "trial ran" });
            }
        };
        if limit.is_some_and(|limit| !trial.payload.may_hit_limit(limit, &spec.limits)) {
            return broken("a call within a limit is refused for it", trial);
        }
        trial.accepted_attempts -= 1;
        Ok(limit.map_or("trial turned away", RequestLimit::event_name))
    }

    /// Returns the keys whose value lengths [`Self::check`] needs to tell how often each test request ran.
    pub(super) fn keys_to_check(&self) -> impl Iterator<Item = &str> {
        self.trials.iter().flat_map(|trial| &trial.expected_lengths).map(|(key, _)| key.as_str())
    }

    /// Checks every test against the final `lengths` of the keys from `keys_to_check`.
    pub(super) fn check(&self, mut lengths: &[usize]) -> Result<(), Violation> {
        for trial in self.trials.iter().filter(|trial| !trial.expected_lengths.is_empty()) {
            let found =
                lengths.split_off(..trial.expected_lengths.len()).expect("one for each key");
            let shows =
                |runs: usize| trial.expected_lengths.iter().map(|(_, it)| &it[runs]).eq(found);
            let what = match (shows(0), shows(1)) {
                (false, _) if trial.accepted_attempts == 0 => {
                    "a refused call has changed something"
                }
                (false, false) => "a call has run twice, or in part",
                (true, _) if trial.has_run => "a call that was answered has left no trace",
                _ => continue,
            };
            return Err((what, format!("{trial:?}: lengths {found:?}")));
        }
        Ok(())
    }
}

impl LimitTrial {
    fn new(key: String, payload: Payload, random: &mut Rng) -> Self {
        let mut commands = payload.commands(&key);
        let (form, expected_lengths) = if let Payload::CreateValue { length } = payload {
            (RequestForm::SingleCommand, vec![(key.clone(), [0, length])])
        } else {
            let marks = [format!("{key}:first"), format!("{key}:last")];
            commands.insert(0, format!("APPEND {} x", marks[0]));
            commands.push(format!("APPEND {} x", marks[1]));
            let is_script = matches!(payload, Payload::ScriptLoop { .. }) || random.bool();
            let form = if is_script { RequestForm::Script } else { RequestForm::Transaction };
            let mut expected_lengths = Vec::from(marks.map(|mark| (mark, [0, 1])));
            if let Payload::LongString { length } = payload {
                expected_lengths.push((key.clone(), [0, length]));
            }
            (form, expected_lengths)
        };
        Self {
            key,
            payload,
            form,
            exactly_once_args: Vec::new(),
            commands,
            expected_lengths,
            accepted_attempts: 0,
            has_run: false,
        }
    }

    /// Returns a follow-up request that reads and deletes this request's value, and inherits the key's final check.
    fn read_and_delete_test(&mut self) -> Self {
        let (key, [_, length]) = self.expected_lengths.pop().expect("it has laid a value out");
        let payload = Payload::ConsumeValue { length };
        Self {
            commands: payload.commands(&key),
            expected_lengths: vec![(key.clone(), [length, 0])],
            key,
            payload,
            form: RequestForm::SingleCommand,
            exactly_once_args: Vec::new(),
            accepted_attempts: 0,
            has_run: false,
        }
    }

    /// Whether the request is exactly-once (`ONCE`), and so is safe to retry.
    pub(super) const fn is_retryable(&self) -> bool {
        !self.exactly_once_args.is_empty()
    }

    pub(super) fn native_request(&self) -> Vec<u8> {
        let mut words: Vec<Vec<u8>> =
            self.exactly_once_args.iter().map(|it| it.clone().into()).collect();
        match self.form {
            RequestForm::SingleCommand => words.extend(self.commands[0].split(' ').map(Vec::from)),
            RequestForm::Transaction => {
                words.extend(["EXEC", "0"].map(Vec::from));
                words.extend(self.commands.iter().map(|it| call_of(it.split(' '))));
            }
            RequestForm::Script => {
                words.extend(["RUN", "", "", "", EXEC_SCRIPT].map(Vec::from));
                words.extend(self.script_arguments().split(' ').map(Vec::from));
            }
        }
        call_of(words)
    }

    /// Returns the command lines for a Redis client. The reply to the last line is the test's result.
    pub(super) fn redis_commands(&self) -> Vec<String> {
        let command = match self.form {
            RequestForm::SingleCommand => self.commands[0].clone(),
            RequestForm::Transaction => {
                return [&["MULTI".to_owned()], &self.commands[..], &["EXEC".to_owned()]].concat();
            }
            RequestForm::Script => {
                format!("EVAL {} {}", EXEC_SCRIPT.replace(' ', "\t"), self.script_arguments())
            }
        };
        vec![[&self.exactly_once_args[..], &[command]].concat().join(" ")]
    }

    fn script_arguments(&self) -> String {
        format!("1 {} {} ;", self.key, self.commands.join(" ; "))
    }

    fn is_valid_reply(&self, reply: &Reply) -> bool {
        match (self.payload, reply) {
            (Payload::CreateValue { length }, Reply::Integer(actual)) => {
                Ok(length) == usize::try_from(*actual)
            }
            (Payload::ConsumeValue { length }, Reply::Bulk(value)) => value.len() == length,
            (_, Reply::Array(replies)) => {
                matches!(replies[..], [Reply::Integer(1), .., Reply::Integer(1)])
            }
            _ => false,
        }
    }
}
