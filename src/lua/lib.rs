//! Lua 5.1 with the scripting interface of Redis 7.4, for a replicated state machine.
//!
//! A run is a pure function of its [`Invocation`] and the [`Host`]'s replies. Its calls, its reply and the point at
//! which it reaches a limit do not depend on earlier runs, addresses, the processor or the C library.
//!
//! ```text
//! run ─▶ interpreter (chunks) ─▶ binding ─▶ vm/ (Lua with a meter) ─▶ binding ─▶ libraries (native) ─▶ Host
//!             └─▶ reply (Lua value to RESP3)
//! ```
//!
//! - `vm/lua.patch` has each change to Lua with its reason, and `vm/ADVISORIES.md` the known faults.
//! - Everything that outlives a run is read-only. The libraries keep their state in a `Run`.
//! - So a run's objects are freed when it ends (`vm/generation.c`). From cluster version 4 on, garbage is also collected at
//!   points that follow from the run (`vm/garbage.c`).
//! - A run is charged to the meter of its call, and can be suspended. It keeps its interpreter meanwhile.
//!
//! Any change that a script can observe, even to the price of an operation, needs a new cluster version.

mod binding;
mod chunks;
mod environment;
mod interpreter;
mod libraries;
mod native;
mod number;
mod reply;
mod shebang;

use std::cell::RefCell;
use std::rc::Rc;

use interpreter::{Interpreter, LIMITS, Limits};
pub use shebang::{Flags, flags_of};
use sunstar_base::sources::Name;

/// The server, as a script sees it. Its methods must not call [`run`], [`check`] or [`describe`].
pub trait Host {
    /// Executes a command and returns what it takes of [`Invocation::work_max`]. More than is left ends the script.
    ///
    /// `args` begins with the name in upper case. `reply` is empty and takes one reply in stored RESP3.
    fn call(&mut self, args: &[&[u8]], reply: &mut Vec<u8>) -> u64;

    /// What scripts use in place of [`call`](Self::call). `name` is in the script's own letters, and must not affect the result.
    fn call_as(&mut self, _name: &[u8], args: &[&[u8]], reply: &mut Vec<u8>) -> u64 {
        self.call(args, reply)
    }

    /// Whether the caller may execute the command, for `redis.acl_check_cmd`.
    ///
    /// # Errors
    /// If it is not a valid command. The text begins with its code.
    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String>;

    /// Asked after each command, if garbage is collected: by how much the script's limits are to grow.
    fn take_credit(&mut self) -> Option<Credit> {
        None
    }

    /// Asked when the script has returned: the limit that replaces [`Invocation::reply_max`] after the data that it has read.
    fn reply_max(&self) -> Option<usize> {
        None
    }

    /// Whether the script pays for all bytes that Lua and its libraries handle: from cluster version 5 on.
    fn meters_all_bytes(&self) -> bool {
        false
    }

    /// Whether the script has `os.clock` and the errors of Redis 7.4: from cluster version 5 on.
    fn follows_redis_7_4(&self) -> bool {
        false
    }

    /// Whether `redis.log` writes. At cluster version 4 it does not in a run whose replies are guessed.
    fn logs(&self) -> bool {
        true
    }
}

/// What a script may take beyond its limits, because of the data that it has handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    /// Instructions.
    pub work: u64,
    /// Bytes that it may hold.
    pub memory: u64,
}

/// The text of a script or library.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// It is hashed and compared to find its compiled chunk.
    Borrowed(&'a [u8]),
    /// Further calls with the same allocation find the chunk without reading it.
    Shared(&'a Rc<[u8]>),
}

impl<'a> Source<'a> {
    /// The text.
    pub fn bytes(self) -> &'a [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// One call of a script or function.
#[derive(Clone, Copy, Debug)]
pub struct Invocation<'a> {
    /// The script, or with `function` the library.
    pub source: Source<'a>,
    /// The function to call after the library's top level has run, in any case of letters.
    pub function: Option<&'a [u8]>,
    /// `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`.
    pub args: &'a [&'a [u8]],
    /// Seeds `math.random`.
    pub seed: u64,
    /// Bytes of the reply, at most.
    pub reply_max: usize,
    /// Instructions of about 5 ns, at most. The meter of the call may end the script sooner.
    pub work_max: usize,
    /// Whether the limit of memory applies to what the script holds, and not to all that it allocates.
    pub collects_garbage: bool,
}

/// A limit that a script has reached, and the error that says so. The script's commands have had their effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exceeded {
    /// That of work.
    Work(String),
    /// That of memory.
    Memory(String),
    /// That of the reply.
    Reply(String),
}

impl Exceeded {
    /// The error, which begins with its code.
    pub fn into_text(self) -> String {
        let (Self::Work(text) | Self::Memory(text) | Self::Reply(text)) = self;
        text
    }
}

/// What a library registers.
#[derive(Clone, Debug)]
pub struct Library {
    /// From its shebang.
    pub name: String,
    /// At least one, ordered by name.
    pub functions: Vec<Function>,
}

/// A function of a library.
#[derive(Clone, Debug)]
pub struct Function {
    /// Letters, digits and underscores.
    pub name: String,
    /// For `FUNCTION LIST`.
    pub description: Option<Vec<u8>>,
    /// `has_shebang` is always set.
    pub flags: Flags,
}

/// Interpreters of one kind that a thread keeps. Opening one takes as long as a hundred short scripts.
const SPARE_MAX: usize = 32;

thread_local! {
    /// Those that are not in use, by whether they collect garbage, and have a clock. A script that is suspended keeps its own.
    #[expect(clippy::vec_box, reason = "one is taken out for each call, and is large")]
    static SPARE: RefCell<[Vec<Box<Interpreter>>; 4]> = RefCell::default();
}

/// Those of the newest cluster version.
const NEWEST: Limits = Limits { collects_garbage: true, has_clock: true, ..LIMITS };

fn with_interpreter<T>(limits: Limits, work: impl FnOnce(&mut Interpreter) -> T) -> T {
    let which = 2 * usize::from(limits.collects_garbage) + usize::from(limits.has_clock);
    let spare = SPARE.with_borrow_mut(|spare| spare[which].pop());
    let mut interpreter = spare.unwrap_or_else(|| Box::new(Interpreter::new(limits)));
    let result = work(&mut interpreter);
    SPARE.with_borrow_mut(|spare| {
        let has_room = spare[which].len() < SPARE_MAX;
        spare[which].extend(has_room.then_some(interpreter));
    });
    result
}

/// Closes this thread's interpreters. What they have cached changes no result, but collecting garbage walks over it, so it
/// moves the ends of slices: a simulated run starts without.
pub fn close_interpreters() {
    SPARE.take();
}

/// Runs a script or function as part of the meter's current call, and returns its reply or error in stored RESP3.
///
/// # Errors
/// If it reaches a limit.
pub fn run(invocation: &Invocation, host: &mut dyn Host) -> Result<Vec<u8>, Exceeded> {
    let (collects_garbage, has_clock) = (invocation.collects_garbage, host.follows_redis_7_4());
    let limits = Limits { collects_garbage, has_clock, ..LIMITS };
    with_interpreter(limits, |interpreter| interpreter.run(invocation, host))
}

/// Compiles a script, for `SCRIPT LOAD`.
///
/// # Errors
/// If its shebang or syntax is wrong.
pub fn check(source: &[u8]) -> Result<(), String> {
    with_interpreter(NEWEST, |interpreter| interpreter.check(source))
}

/// Runs a library's top level, for `FUNCTION LOAD`.
///
/// # Errors
/// If it does not compile, fails, or registers nothing.
pub fn describe(source: &[u8]) -> Result<Library, String> {
    sunstar_meter::begin_call(u64::MAX);
    with_interpreter(NEWEST, |interpreter| interpreter.describe(source))
}

/// The name of a script: its SHA-1 digest in lower case.
pub fn sha1_hex(source: &[u8]) -> String {
    sha1_smol::Sha1::from(source).digest().to_string()
}

/// The same as calls have it.
pub fn name_of(source: &[u8]) -> Name {
    let mut name = [0; _];
    name.copy_from_slice(sha1_hex(source).as_bytes());
    name
}

#[cfg(test)]
mod tests;
