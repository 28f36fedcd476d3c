//! Calls that go to the limits: just below, at and beyond each, from native and from Redis clients.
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
//! Native trials share their frames with the commands of a busy client. `run::limits` sends them, and fills the memory.

mod load;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_client::{Outcome, Rejection, Reply};

use self::load::Limit;
pub(super) use self::load::{BALLAST_BYTES, Load, SLICES_MAX, ballast};
use super::redis::is_refusal;
use super::shape::Shape;
use super::witness::Broken;

/// Runs the commands in its arguments, each of which ends in a semicolon, and replies as `EXEC` would.
const SCRIPT: &str = "local replies, command = {}, {}
    for _, word in ipairs(ARGV) do
        if word ~= ';' then command[#command + 1] = word
        elseif command[1] == 'SPIN' then for _ = 1, tonumber(command[2]) do end command = {}
        else replies[#replies + 1], command = redis.call(unpack(command)), {} end
    end
    return replies";

/// All trials of a run, by number.
#[derive(Debug, Default)]
pub(super) struct Trials {
    all: Vec<Trial>,
    /// Trials that have written a value which nobody has tried to take yet.
    laid_out: Vec<usize>,
    /// For `ONCE`. A trial's sequence follows from its number.
    pub(super) token: Option<String>,
}

/// One call, however often it is sent.
#[derive(Debug)]
pub(super) struct Trial {
    /// Its keys begin with this.
    pub(super) key: String,
    load: Load,
    form: Form,
    /// The words that put it under `ONCE`, if it is.
    once: Vec<String>,
    commands: Vec<String>,
    /// Keys, each with its length if the call has not run and if it has run once.
    evidence: Vec<(String, [usize; 2])>,
    /// Attempts that were not refused.
    open: usize,
    has_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Alone,
    Transaction,
    Script,
}

/// What became of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Reply(Reply),
    Rejected(Rejection),
    Unknown,
}

impl Told {
    pub(super) fn of(outcome: &Outcome<'_>) -> Self {
        match outcome {
            Outcome::Applied(applied) => {
                Self::Reply(Reply::read(applied.value).expect("a call's reply can be read"))
            }
            Outcome::Rejected(rejection) => Self::Rejected(*rejection),
            Outcome::Unknown(_) => Self::Unknown,
        }
    }
}

impl Trials {
    /// Adds a trial in the slot of `tag`, or one that takes what an earlier one has laid out. Returns its number.
    pub(super) fn add(&mut self, tag: &str, load: Load, is_redis: bool, random: &mut Rng) -> usize {
        let number = self.all.len();
        let mut trial = match self.laid_out.pop() {
            Some(earlier) => self.all[earlier].taker(),
            None => Trial::new(format!("{{{tag}}}{number}"), load, random),
        };
        // Redis clients have no way to put `MULTI` under `ONCE`.
        let may_repeat = !(is_redis && trial.form == Form::Transaction) && random.u8(..3) == 0;
        if let Some(token) = self.token.clone().filter(|_| may_repeat) {
            trial.once = vec!["ONCE".into(), trial.key.clone(), token, (number + 1).to_string()];
        }
        self.all.push(trial);
        number
    }

    /// The trial is sent, for the first time or again.
    pub(super) fn attempt(&mut self, number: usize) -> &Trial {
        self.all[number].open += 1;
        &self.all[number]
    }

    pub(super) fn get(&self, number: usize) -> &Trial {
        &self.all[number]
    }

    /// An attempt has ended. Returns the name under which that is counted.
    pub(super) fn told(
        &mut self,
        number: usize,
        told: &Told,
        shape: &Shape,
    ) -> Result<&'static str, Broken> {
        let trial = &mut self.all[number];
        let broken = |what, trial: &Trial| Err((what, format!("{trial:?}: {told:?}")));
        let limit = match told {
            Told::Unknown => return Ok("trial in doubt"),
            Told::Rejected(Rejection::ValueTooLarge) => Some(Limit::Value),
            Told::Rejected(Rejection::MemoryFull) => Some(Limit::Memory),
            Told::Rejected(_) => None,
            Told::Reply(Reply::Error(error)) => match Limit::named_by(error) {
                None if error.starts_with("UNCERTAIN") => return Ok("trial in doubt"),
                None if !is_refusal(error) => return broken("a trial has a wrong reply", trial),
                limit => limit,
            },
            Told::Reply(reply) if !trial.is_answered_by(reply) => {
                return broken("a trial has a wrong reply", trial);
            }
            Told::Reply(_) if trial.load.exceeds(&shape.limits) => {
                return broken("a call beyond a limit is executed", trial);
            }
            Told::Reply(_) => {
                if !std::mem::replace(&mut trial.has_run, true)
                    && matches!(trial.load, Load::LayOut { .. })
                {
                    self.laid_out.push(number);
                }
                let is_long = matches!(trial.load, Load::Long { .. });
                return Ok(if is_long { "long string written" } else { "trial ran" });
            }
        };
        if limit.is_some_and(|limit| !trial.load.may_meet(limit, &shape.limits)) {
            return broken("a call within a limit is refused for it", trial);
        }
        trial.open -= 1;
        Ok(limit.map_or("trial turned away", Limit::event))
    }

    /// The keys whose lengths [`Self::check`] needs.
    pub(super) fn evidence(&self) -> impl Iterator<Item = &str> {
        self.all.iter().flat_map(|trial| &trial.evidence).map(|(key, _)| key.as_str())
    }

    /// Judges every trial by the lengths of those keys in the end.
    pub(super) fn check(&self, mut lengths: &[usize]) -> Result<(), Broken> {
        for trial in self.all.iter().filter(|trial| !trial.evidence.is_empty()) {
            let found = lengths.split_off(..trial.evidence.len()).expect("one for each key");
            let shows = |runs: usize| trial.evidence.iter().map(|(_, it)| &it[runs]).eq(found);
            let what = match (shows(0), shows(1)) {
                (false, _) if trial.open == 0 => "a refused call has changed something",
                (false, false) => "a call has run twice, or in part",
                (true, _) if trial.has_run => "a call that was answered has left no trace",
                _ => continue,
            };
            return Err((what, format!("{trial:?}: lengths {found:?}")));
        }
        Ok(())
    }
}

impl Trial {
    fn new(key: String, load: Load, random: &mut Rng) -> Self {
        let mut commands = load.commands(&key);
        let (form, evidence) = if let Load::LayOut { length } = load {
            (Form::Alone, vec![(key.clone(), [0, length])])
        } else {
            let marks = [format!("{key}:first"), format!("{key}:last")];
            commands.insert(0, format!("APPEND {} x", marks[0]));
            commands.push(format!("APPEND {} x", marks[1]));
            let is_script = matches!(load, Load::Spin { .. }) || random.bool();
            let form = if is_script { Form::Script } else { Form::Transaction };
            let mut evidence = Vec::from(marks.map(|mark| (mark, [0, 1])));
            if let Load::Long { length } = load {
                evidence.push((key.clone(), [0, length]));
            }
            (form, evidence)
        };
        Self { key, load, form, once: Vec::new(), commands, evidence, open: 0, has_run: false }
    }

    /// The trial that takes the value which this one has laid out. It answers for the key from now on.
    fn taker(&mut self) -> Self {
        let (key, [_, length]) = self.evidence.pop().expect("it has laid a value out");
        let load = Load::Take { length };
        Self {
            commands: load.commands(&key),
            evidence: vec![(key.clone(), [length, 0])],
            key,
            load,
            form: Form::Alone,
            once: Vec::new(),
            open: 0,
            has_run: false,
        }
    }

    /// Whether it is safe to send it again.
    pub(super) const fn is_once(&self) -> bool {
        !self.once.is_empty()
    }

    /// As a native client sends it.
    pub(super) fn call(&self) -> Vec<u8> {
        let mut words: Vec<Vec<u8>> = self.once.iter().map(|it| it.clone().into()).collect();
        match self.form {
            Form::Alone => words.extend(self.commands[0].split(' ').map(Vec::from)),
            Form::Transaction => {
                words.extend(["EXEC", "0"].map(Vec::from));
                words.extend(self.commands.iter().map(|it| call_of(it.split(' '))));
            }
            Form::Script => {
                words.extend(["RUN", "", "", "", SCRIPT].map(Vec::from));
                words.extend(self.arguments().split(' ').map(Vec::from));
            }
        }
        call_of(words)
    }

    /// As a Redis client does. The reply to the last line is the trial's.
    pub(super) fn lines(&self) -> Vec<String> {
        let command = match self.form {
            Form::Alone => self.commands[0].clone(),
            Form::Transaction => {
                return [&["MULTI".to_owned()], &self.commands[..], &["EXEC".to_owned()]].concat();
            }
            Form::Script => format!("EVAL {} {}", SCRIPT.replace(' ', "\t"), self.arguments()),
        };
        vec![[&self.once[..], &[command]].concat().join(" ")]
    }

    fn arguments(&self) -> String {
        format!("1 {} {} ;", self.key, self.commands.join(" ; "))
    }

    fn is_answered_by(&self, reply: &Reply) -> bool {
        match (self.load, reply) {
            (Load::LayOut { length }, Reply::Integer(told)) => Ok(length) == usize::try_from(*told),
            (Load::Take { length }, Reply::Bulk(value)) => value.len() == length,
            (_, Reply::Array(replies)) => {
                matches!(replies[..], [Reply::Integer(1), .., Reply::Integer(1)])
            }
            _ => false,
        }
    }
}
