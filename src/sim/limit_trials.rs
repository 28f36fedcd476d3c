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
pub(super) use self::payload::{
    FILLER_VALUE_BYTES, Payload, TIME_SLICES_PER_REQUEST_MAX, filler_key,
};
use super::cluster_spec::ClusterSpec;
use super::probes::Violation;
use super::redis::is_refusal;

/// A script that runs the semicolon-terminated commands in its arguments, and replies as `EXEC` would.
const EXEC_EMULATION_SCRIPT: &str = "local replies, command = {}, {}
    for _, word in ipairs(ARGV) do
        if word ~= ';' then command[#command + 1] = word
        elseif command[1] == 'SPIN' then for _ = 1, tonumber(command[2]) do end command = {}
        else replies[#replies + 1], command = redis.call(unpack(command)), {} end
    end
    return replies";

/// All requests with which a simulation run tests the server's resource limits, indexed by number.
#[derive(Debug, Default)]
pub(super) struct LimitTests {
    tests: Vec<LimitTest>,
    /// The tests that have written a large value which no later test has tried to read and delete yet.
    tests_with_unread_values: Vec<usize>,
    /// The session token for exactly-once (`ONCE`) commands. A test's sequence number is derived from its index.
    pub(super) session_token: Option<String>,
}

/// One request that tests a limit, across all of its attempts.
#[derive(Debug)]
pub(super) struct LimitTest {
    /// The prefix of the keys that this limit-testing request uses.
    pub(super) key: String,
    payload: Payload,
    request_form: RequestForm,
    /// The arguments that make the command exactly-once (`ONCE`), or empty.
    exactly_once_args: Vec<String>,
    commands: Vec<String>,
    /// The keys that show whether the request ran, each with its length after zero runs and after one run.
    expected_lengths: Vec<(String, [usize; 2])>,
    /// How many times this request was sent without being rejected.
    unrejected_attempts: usize,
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
pub(super) enum LimitTestOutcome {
    Reply(Reply),
    Rejected(Rejection),
    Unknown,
}

impl LimitTestOutcome {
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

impl LimitTests {
    /// Adds a limit-testing request, and returns its index. It reads and deletes a value left by an earlier request, if
    /// there is one; otherwise it uses the slot of hash tag `tag`.
    pub(super) fn add_test(
        &mut self,
        tag: &str,
        load: Payload,
        is_redis: bool,
        random: &mut Rng,
    ) -> usize {
        let number = self.tests.len();
        let mut trial = match self.tests_with_unread_values.pop() {
            Some(earlier) => self.tests[earlier].read_and_delete_test(),
            None => LimitTest::new(format!("{{{tag}}}{number}"), load, random),
        };
        // Redis clients cannot wrap a `MULTI` transaction in the exactly-once command `ONCE`.
        let may_repeat =
            !(is_redis && trial.request_form == RequestForm::Transaction) && random.u8(..3) == 0;
        if let Some(token) = self.session_token.clone().filter(|_| may_repeat) {
            trial.exactly_once_args =
                vec!["ONCE".into(), trial.key.clone(), token, (number + 1).to_string()];
        }
        self.tests.push(trial);
        number
    }

    /// Counts one more attempt to send the limit-testing request with index `number`, and returns the request.
    pub(super) fn begin_attempt(&mut self, number: usize) -> &LimitTest {
        self.tests[number].unrejected_attempts += 1;
        &self.tests[number]
    }

    pub(super) fn get(&self, number: usize) -> &LimitTest {
        &self.tests[number]
    }

    /// Checks the outcome of one attempt of a limit-testing request. Returns the coverage counter to increment.
    pub(super) fn record_outcome(
        &mut self,
        number: usize,
        outcome: &LimitTestOutcome,
        spec: &ClusterSpec,
    ) -> Result<&'static str, Violation> {
        let trial = &mut self.tests[number];
        let broken = |what, trial: &LimitTest| Err((what, format!("{trial:?}: {outcome:?}")));
        let limit = match outcome {
            LimitTestOutcome::Unknown => return Ok("trial in doubt"),
            LimitTestOutcome::Rejected(Rejection::ValueTooLarge) => Some(RequestLimit::ValueSize),
            LimitTestOutcome::Rejected(Rejection::MemoryFull) => Some(RequestLimit::Memory),
            LimitTestOutcome::Rejected(_) => None,
            LimitTestOutcome::Reply(Reply::Error(error)) => match RequestLimit::from_error(error) {
                None if error.starts_with("UNCERTAIN") => return Ok("trial in doubt"),
                None if !is_refusal(error) => return broken("a trial has a wrong reply", trial),
                limit => limit,
            },
            LimitTestOutcome::Reply(reply) if !trial.is_valid_reply(reply) => {
                return broken("a trial has a wrong reply", trial);
            }
            LimitTestOutcome::Reply(_) if trial.payload.exceeds_limit(&spec.limits) => {
                return broken("a call beyond a limit is executed", trial);
            }
            LimitTestOutcome::Reply(_) => {
                if !std::mem::replace(&mut trial.has_run, true)
                    && matches!(trial.payload, Payload::CreateValue { .. })
                {
                    self.tests_with_unread_values.push(number);
                }
                let is_long = matches!(trial.payload, Payload::LongString { .. });
                return Ok(if is_long { "long string written" } else { "trial ran" });
            }
        };
        if limit.is_some_and(|limit| !trial.payload.may_hit_limit(limit, &spec.limits)) {
            return broken("a call within a limit is refused for it", trial);
        }
        trial.unrejected_attempts -= 1;
        Ok(limit.map_or("trial turned away", RequestLimit::event_name))
    }

    /// Returns the keys whose value lengths [`Self::check`] needs to tell how often each test request ran.
    pub(super) fn keys_to_check(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().flat_map(|trial| &trial.expected_lengths).map(|(key, _)| key.as_str())
    }

    /// Checks that each limit test had the expected effect, from the final value `lengths` of the `keys_to_check`.
    pub(super) fn check(&self, mut lengths: &[usize]) -> Result<(), Violation> {
        for trial in self.tests.iter().filter(|trial| !trial.expected_lengths.is_empty()) {
            let found =
                lengths.split_off(..trial.expected_lengths.len()).expect("one for each key");
            let shows =
                |runs: usize| trial.expected_lengths.iter().map(|(_, it)| &it[runs]).eq(found);
            let was_refused = trial.unrejected_attempts == 0;
            let what = match (shows(0), shows(1)) {
                (false, _) if was_refused => "a refused call has changed something",
                (false, false) => "a call has run twice, or in part",
                (true, _) if trial.has_run => "a call that was answered has left no trace",
                _ => continue,
            };
            return Err((what, format!("{trial:?}: lengths {found:?}")));
        }
        Ok(())
    }
}

impl LimitTest {
    fn from_payload(key: String, payload: Payload, lengths: Vec<(String, [usize; 2])>) -> Self {
        Self {
            commands: payload.commands(&key),
            expected_lengths: lengths,
            key,
            payload,
            request_form: RequestForm::SingleCommand,
            exactly_once_args: Vec::new(),
            unrejected_attempts: 0,
            has_run: false,
        }
    }

    fn new(key: String, payload: Payload, random: &mut Rng) -> Self {
        if let Payload::CreateValue { length } = payload {
            return Self::from_payload(key.clone(), payload, vec![(key, [0, length])]);
        }
        let marks = [format!("{key}:first"), format!("{key}:last")];
        let mut test = Self::from_payload(key, payload, Vec::new());
        test.commands.insert(0, format!("APPEND {} x", marks[0]));
        test.commands.push(format!("APPEND {} x", marks[1]));
        let is_script = matches!(payload, Payload::ScriptLoop { .. }) || random.bool();
        test.request_form = if is_script { RequestForm::Script } else { RequestForm::Transaction };
        test.expected_lengths = Vec::from(marks.map(|mark| (mark, [0, 1])));
        if let Payload::LongString { length } = payload {
            test.expected_lengths.push((test.key.clone(), [0, length]));
        }
        test
    }

    /// Returns a test that reads and deletes the value written by this one, and takes over checking its final length.
    fn read_and_delete_test(&mut self) -> Self {
        let (key, [_, length]) = self.expected_lengths.pop().expect("it has laid a value out");
        let lengths = vec![(key.clone(), [length, 0])];
        Self::from_payload(key, Payload::ReadAndDeleteValue { length }, lengths)
    }

    /// Whether the request is exactly-once (`ONCE`), and so is safe to retry.
    pub(super) const fn is_retryable(&self) -> bool {
        !self.exactly_once_args.is_empty()
    }

    pub(super) fn native_request(&self) -> Vec<u8> {
        let mut words: Vec<Vec<u8>> =
            self.exactly_once_args.iter().map(|it| it.clone().into()).collect();
        match self.request_form {
            RequestForm::SingleCommand => words.extend(self.commands[0].split(' ').map(Vec::from)),
            RequestForm::Transaction => {
                words.extend(["EXEC", "0"].map(Vec::from));
                words.extend(self.commands.iter().map(|it| call_of(it.split(' '))));
            }
            RequestForm::Script => {
                words.extend(["RUN", "", "", "", &emulation_script()].map(Vec::from));
                words.extend(self.eval_keys_and_args().split(' ').map(Vec::from));
            }
        }
        call_of(words)
    }

    /// Returns the command lines for a Redis client. The reply to the last line is the test's result.
    pub(super) fn redis_commands(&self) -> Vec<String> {
        let command = match self.request_form {
            RequestForm::SingleCommand => self.commands[0].clone(),
            RequestForm::Transaction => {
                return [&["MULTI".to_owned()], &self.commands[..], &["EXEC".to_owned()]].concat();
            }
            RequestForm::Script => {
                format!("EVAL {} {}", emulation_script(), self.eval_keys_and_args())
            }
        };
        vec![[&self.exactly_once_args[..], &[command]].concat().join(" ")]
    }

    fn eval_keys_and_args(&self) -> String {
        format!("1 {} {} ;", self.key, self.commands.join(" ; "))
    }

    fn is_valid_reply(&self, reply: &Reply) -> bool {
        match (self.payload, reply) {
            (Payload::CreateValue { length }, Reply::Integer(actual)) => {
                Ok(length) == usize::try_from(*actual)
            }
            (Payload::ReadAndDeleteValue { length }, Reply::Bulk(value)) => value.len() == length,
            (_, Reply::Array(replies)) => {
                matches!(replies[..], [Reply::Integer(1), .., Reply::Integer(1)])
            }
            _ => false,
        }
    }
}

/// Returns the script without spaces, at which command lines are split. A native client sends the same bytes, because it
/// may repeat a Redis client's `ONCE`.
fn emulation_script() -> String {
    EXEC_EMULATION_SCRIPT.replace(' ', "\t")
}
