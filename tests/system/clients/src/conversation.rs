//! Drives the test program of a client library, which answers one order per line.

use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use sunstar_testbed::Process;

/// A test program's answer to an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// All replies matched Redis. Holds any further details.
    Right(String),
    /// A server of Redis would have answered otherwise.
    Wrong(String),
    /// The library returned an unexpected error.
    Broken(String),
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Right(said) => f.write_str(said),
            Self::Wrong(said) => write!(f, "wrong: {said}"),
            Self::Broken(said) => write!(f, "broken: {said}"),
        }
    }
}

/// A program that runs; it is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Conversation {
    name: &'static str,
    _process: Process,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
}

/// The timeout for one order.
const PATIENCE: Timespec = Timespec { tv_sec: 180, tv_nsec: 0 };

impl Conversation {
    /// # Panics
    /// If the program cannot be started.
    pub(crate) fn begin(name: &'static str, mut program: Command) -> Self {
        program.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::spawn(&mut program).expect("it was fetched");
        let orders = process.take_stdin().expect("as asked for");
        let answers = BufReader::new(process.take_stdout().expect("as asked for"));
        Self { name, _process: process, orders, answers }
    }

    /// Sends an order, and waits for the answer.
    ///
    /// # Panics
    /// If the program has ended, or says nothing.
    pub(crate) fn order(&mut self, order: &str) -> Answer {
        let name = self.name;
        writeln!(self.orders, "{order}").unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut answers = [PollFd::new(self.answers.get_ref(), PollFlags::IN)];
        let ready = poll(&mut answers, Some(&PATIENCE)).expect("a pipe can be waited for");
        assert!(ready > 0, "{name} does not answer `{order}`");
        let mut line = String::new();
        self.answers.read_line(&mut line).expect("lines of text");
        let (verdict, said) = line.trim_end().split_once(' ').unwrap_or((line.trim_end(), ""));
        match verdict {
            "right" => Answer::Right(said.to_owned()),
            "wrong" => Answer::Wrong(said.to_owned()),
            "broken" => Answer::Broken(said.to_owned()),
            _ => panic!("{name} has ended at `{order}`: {line:?}"),
        }
    }
}
