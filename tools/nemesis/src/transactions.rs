//! Redis clients that append to lists of several groups and read them: in `MULTI`, in scripts that declare no keys, and in
//! pipelines. Their history must be strictly serializable.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use fastrand::Rng;
use sunstar_base::Micros;
use sunstar_client::blocking::Clock;
use sunstar_serial::{History, Operation, Outcome, Transaction, Value};
use sunstar_testbed::resp::{Connection, Reply};

use crate::trouble::{Result, Trouble, at};

const CLIENTS: i64 = 6;

/// The number of lists in use. They are replaced after each `GENERATION`, so that none grows long.
const LISTS: u64 = 12;
const GENERATION: Micros = Micros::from_secs(4);

/// The mean pause of a client. A longer one follows a failure.
const PAUSE: Duration = Duration::from_millis(60);

/// The timeout for the final reads.
pub(crate) const FINAL_MAX: Micros = Micros::from_secs(120);

/// A script that takes pairs of a list and a value to append. An empty value reads the list.
const SCRIPT: &str = "local replies = {}
    for at = 1, #ARGV, 2 do
        replies[#replies + 1] = ARGV[at + 1] == '' and redis.call('LRANGE', ARGV[at], 0, -1) or redis.call('RPUSH', ARGV[at], ARGV[at + 1])
    end
    return replies";

/// The error codes which guarantee that a command was not and will not be executed.
const REFUSALS: [&str; 6] = ["TRYAGAIN", "CLUSTERDOWN", "LOADING", "EXECABORT", "OOM", "MISCONF"];

/// The client threads. Each receives node addresses over a channel, and exits when that closes.
#[derive(Debug)]
pub(crate) struct Transactions {
    clock: Clock,
    threads: Vec<(Sender<Vec<SocketAddr>>, JoinHandle<Client>)>,
}

#[derive(Debug)]
struct Client {
    number: i64,
    random: Rng,
    clock: Clock,
    gateways: Vec<SocketAddr>,
    connection: Option<Connection>,
    appends: i64,
    history: Vec<Transaction>,
}

/// A list, and what is appended to it unless it is read.
type Access = (String, Option<i64>);

#[derive(Clone, Copy, Debug)]
enum Form {
    Multi,
    Script,
    /// Each command is a transaction of its own.
    Pipeline,
}

impl Transactions {
    /// Starts the clients in the calling thread's network namespace.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub(crate) fn start(seed: u64, gateways: &[SocketAddr]) -> Result<Self> {
        let (clock, mut random) = (Clock::new(), Rng::with_seed(seed));
        let start = |number| {
            let (random, gateways, history) = (random.fork(), gateways.to_vec(), Vec::new());
            let client =
                Client { number, random, clock, gateways, connection: None, appends: 0, history };
            let (sender, receiver) = mpsc::channel();
            let thread = std::thread::Builder::new().spawn(move || client.run(&receiver));
            Ok((sender, thread.map_err(at("start a thread of", Path::new("transactions")))?))
        };
        Ok(Self { clock, threads: (0..CLIENTS).map(start).collect::<Result<_, Trouble>>()? })
    }

    /// Returns the clock that determines the current generation of lists.
    pub(crate) const fn clock(&self) -> Clock {
        self.clock
    }

    /// Sends the nodes' current Redis addresses to all clients.
    pub(crate) fn tell(&self, gateways: &[SocketAddr]) {
        for (sender, _) in &self.threads {
            sender.send(gateways.to_vec()).expect("a client runs until it is told to end");
        }
    }

    /// Stops the clients, and reads every list again to reveal lost writes and slots that are still locked.
    ///
    /// # Errors
    /// If a list cannot be read.
    pub(crate) fn finish(self) -> Result<History> {
        let threads: Vec<_> = self.threads.into_iter().map(|(_, thread)| thread).collect();
        let mut clients: Vec<_> =
            threads.into_iter().map(|it| it.join().expect("it ends by itself")).collect();
        let (reader, until) = (&mut clients[0], self.clock.now() + FINAL_MAX);
        for generation in 0..=generation_at(self.clock) {
            let reads: Vec<_> = (0..LISTS).map(|list| (key(generation, list), None)).collect();
            while !reader.perform(Form::Multi, &reads) {
                if self.clock.now() > until {
                    return Err(Trouble::Broken(format!(
                        "these cannot be read in the end: {reads:?}"
                    )));
                }
            }
        }
        let mut history = History::default();
        for transaction in clients.into_iter().flat_map(|client| client.history) {
            history.push(transaction).map_err(|error| Trouble::Broken(error.cause))?;
        }
        Ok(history)
    }
}

/// Connects to a gateway. It soon gives up, or a node that was removed would keep the client from the next rounds of faults.
pub(crate) fn connect(gateway: SocketAddr) -> Option<Connection> {
    Connection::try_connect_within(gateway, Duration::from_secs(1)).ok()
}

impl Client {
    fn run(mut self, gateways: &Receiver<Vec<SocketAddr>>) -> Self {
        let mut pause = Duration::ZERO;
        loop {
            match gateways.recv_timeout(pause) {
                Ok(gateways) => self.gateways = gateways,
                Err(RecvTimeoutError::Disconnected) => return self,
                Err(RecvTimeoutError::Timeout) => {
                    let forms = [Form::Multi, Form::Script, Form::Pipeline];
                    let form = self.random.choice(forms).expect("there are some");
                    let accesses: Vec<_> =
                        (0..self.random.usize(2..=6)).map(|_| self.choose()).collect();
                    let pauses = if self.perform(form, &accesses) { 2.0 } else { 8.0 };
                    pause = PAUSE.mul_f64(pauses * self.random.f64());
                }
            }
        }
    }

    fn choose(&mut self) -> Access {
        self.appends += 1;
        let value = self.random.bool().then_some(self.appends * CLIENTS + self.number);
        (key(generation_at(self.clock), self.random.u64(..LISTS)), value)
    }

    /// Sends `accesses`, records their results, and returns whether all succeeded.
    fn perform(&mut self, form: Form, accesses: &[Access]) -> bool {
        let gateway = self.gateways[self.random.usize(..self.gateways.len())];
        let connection = self.connection.take().or_else(|| connect(gateway));
        let Some(mut connection) = connection else { return false };
        let start = self.micros();
        let replies = exchange(&mut connection, form, accesses).unwrap_or_default();
        let (time, first) = (start..=self.micros(), self.history.len());
        let size = if matches!(form, Form::Pipeline) { 1 } else { accesses.len() };
        for (place, accesses) in accesses.chunks(size).enumerate() {
            let results = match (form, replies.get(place)) {
                (Form::Pipeline, Some(reply)) => std::slice::from_ref(reply),
                (_, Some(Reply::Array(results))) => results,
                (_, reply) => reply.map_or(&[][..], std::slice::from_ref),
            };
            let (outcome, operations) = judge(accesses, results);
            self.history.push(Transaction::new(self.number, time.clone(), outcome, operations));
        }
        let is_ok = self.history[first..].iter().all(|it| it.outcome == Outcome::Ok);
        // The client occasionally changes nodes, so that a list is accessed through all combinations of nodes.
        self.connection = (is_ok && self.random.u8(..50) > 0).then_some(connection);
        is_ok
    }

    fn micros(&self) -> u64 {
        self.clock.now().0
    }
}

/// Returns the reply to each transaction.
fn exchange(
    connection: &mut Connection,
    form: Form,
    accesses: &[Access],
) -> io::Result<Vec<Reply>> {
    let words = |all: &[&str]| all.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
    let each = accesses.iter().map(|(key, value)| match value {
        Some(value) => words(&["RPUSH", key, &value.to_string()]),
        None => words(&["LRANGE", key, "0", "-1"]),
    });
    let commands: Vec<_> = match form {
        Form::Pipeline => each.collect(),
        Form::Multi => each.chain([words(&["EXEC"])]).collect(),
        Form::Script => {
            let pair =
                |(key, value): &Access| [key.clone(), value.map_or_default(|it| it.to_string())];
            let mut command = words(&["EVAL", SCRIPT, "0"]);
            command.extend(accesses.iter().flat_map(pair));
            vec![command]
        }
    };
    // Behind a `MULTI` that is refused, the commands would run one by one.
    if matches!(form, Form::Multi)
        && let refusal @ Reply::Error(_) = connection.call(&["MULTI"])?
    {
        return Ok(vec![refusal]);
    }
    connection.send_all(&commands)?;
    let mut replies =
        commands.iter().map(|_| connection.receive()).collect::<io::Result<Vec<_>>>()?;
    Ok(if matches!(form, Form::Multi) { replies.split_off(accesses.len()) } else { replies })
}

/// Derives a transaction's outcome and operations from its replies.
fn judge(accesses: &[Access], results: &[Reply]) -> (Outcome, Vec<Operation>) {
    let has_error = results.iter().any(|it| matches!(it, Reply::Error(_)));
    let outcome = if results.len() == accesses.len() && !has_error {
        Outcome::Ok
    } else if !results.is_empty() && results.iter().all(is_refusal) {
        Outcome::Failed
    } else {
        Outcome::Unknown
    };
    let operation = |(place, (key, value)): (usize, &Access)| match *value {
        Some(value) => Some(Operation::Append { key: key.as_str().into(), value: value.into() }),
        None if outcome == Outcome::Ok => {
            let values = results[place].elements().iter().map(value_of).collect();
            Some(Operation::ReadList { key: key.as_str().into(), values })
        }
        None => None,
    };
    (outcome, accesses.iter().enumerate().filter_map(operation).collect())
}

pub(crate) fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if REFUSALS.iter().any(|code| error.starts_with(code)))
}

fn value_of(element: &Reply) -> Value {
    match element {
        Reply::Bulk(text) => String::from_utf8_lossy(text).as_ref().into(),
        other => format!("{other:?}").as_str().into(),
    }
}

pub(crate) fn generation_at(clock: Clock) -> u64 {
    clock.now().0 / GENERATION.0
}

pub(crate) fn key(generation: u64, list: u64) -> String {
    format!("list:{generation}:{list}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_all_commands_is_a_failure() {
        let accesses = [("a".to_owned(), Some(1)), ("b".to_owned(), None)];
        let error = |text: &str| Reply::Error(text.to_owned());
        for (results, outcome, operations) in [
            (vec![Reply::Integer(1), Reply::Array(Vec::new())], Outcome::Ok, 2),
            (vec![error("TRYAGAIN later")], Outcome::Failed, 1),
            (vec![error("CLUSTERDOWN"), error("CLUSTERDOWN")], Outcome::Failed, 1),
            (vec![Reply::Integer(1), error("OOM")], Outcome::Unknown, 1),
            (vec![error("UNCERTAIN outcome unknown")], Outcome::Unknown, 1),
            (Vec::new(), Outcome::Unknown, 1),
        ] {
            let judged = judge(&accesses, &results);
            assert_eq!((judged.0, judged.1.len()), (outcome, operations), "{results:?}");
        }
    }
}
