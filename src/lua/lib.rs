//! Lua 5.1 with the scripting interface of Redis 7.4, for a replicated state machine.
//!
//! A run is a pure function of its [`ScriptInvocation`] and the [`Host`]'s replies. Its calls, its reply and the point at
//! which it reaches a limit do not depend on earlier runs, addresses, the processor or the C library.
//!
//! ```text
//! run ─▶ interpreter (chunks) ─▶ binding ─▶ vm/ (Lua with a meter) ─▶ binding ─▶ libraries (native) ─▶ Host
//!             └─▶ reply (Lua value to RESP3)
//! ```
//!
//! - `vm/lua.patch` has each change to Lua with its reason, and `vm/ADVISORIES.md` the known faults.
//! - Everything that outlives a run is read-only. The libraries keep their state in a `LibraryState`.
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

use interpreter::{DEFAULT_LIMITS, Interpreter, Limits};
pub use shebang::{Flags, flags_of};
use sunstar_base::sources::Name;

/// The server, as a script sees it. Its methods must not call [`run`], [`check_syntax`] or [`describe_library`].
pub trait Host {
    /// Executes a command and returns its cost against [`ScriptInvocation::work_max`]. Exceeding that limit ends the script.
    ///
    /// `args` begins with the name in upper case. `reply` is empty and takes one reply in stored RESP3.
    fn call(&mut self, args: &[&[u8]], reply: &mut Vec<u8>) -> u64;

    /// Like [`call`](Self::call), with the command's `name` as the script spelled it, which must not affect the result.
    fn call_as(&mut self, _name: &[u8], args: &[&[u8]], reply: &mut Vec<u8>) -> u64 {
        self.call(args, reply)
    }

    /// Returns whether the caller may execute the command, for `redis.acl_check_cmd`.
    ///
    /// # Errors
    /// If it is not a valid command. The text begins with its code.
    fn permits(&mut self, args: &[&[u8]]) -> Result<bool, String>;

    /// Takes the extra instructions and memory granted to the script for data that its commands read or removed. Called
    /// after each command if garbage collection is enabled.
    fn take_credit(&mut self) -> Option<ScriptLimitIncrease> {
        None
    }

    /// Returns an updated [`ScriptInvocation::reply_bytes_max`], which may have grown with the data read. Called when the script
    /// returns.
    fn reply_max(&self) -> Option<usize> {
        None
    }

    /// Returns whether looking up a NaN in a table costs the same whatever its bits: from cluster version 8 on.
    fn ignores_sign_of_nan(&self) -> bool {
        false
    }

    /// Returns whether the script pays for all bytes that Lua and its libraries handle: from cluster version 5 on.
    fn meters_all_bytes(&self) -> bool {
        false
    }

    /// Returns whether the script has `os.clock` and the errors of Redis 7.4: from cluster version 5 on.
    fn follows_redis_7_4(&self) -> bool {
        false
    }

    /// Whether `redis.log` is enabled. Cluster version 4 mutes it while a script runs on guesses of other slots' replies.
    fn logs(&self) -> bool {
        true
    }
}

/// Extra instructions and memory that a script may use, in proportion to the data that it has read or removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptLimitIncrease {
    /// The additional instructions that the script may execute.
    pub extra_instructions: u64,
    /// The additional bytes of memory that the script may hold.
    pub extra_memory: u64,
}

/// The text of a script or library.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A borrowed source, which is hashed and compared to find its compiled chunk.
    Borrowed(&'a [u8]),
    /// A shared source, whose compiled chunk is found by address on later calls.
    RefCounted(&'a Rc<[u8]>),
}

impl<'a> Source<'a> {
    /// Returns the source text.
    pub fn bytes(self) -> &'a [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::RefCounted(bytes) => bytes,
        }
    }
}

/// One call of a script or function.
#[derive(Clone, Copy, Debug)]
pub struct ScriptInvocation<'a> {
    /// The script's source, or the library's if `function_name` is set.
    pub source: Source<'a>,
    /// The case-insensitive name of the function to call after the library's top level has run.
    pub function_name: Option<&'a [u8]>,
    /// The script's `KEYS` table.
    pub keys: &'a [&'a [u8]],
    /// The script's `ARGV` table.
    pub args: &'a [&'a [u8]],
    /// Seeds `math.random`.
    pub seed: u64,
    /// The size limit of the script's reply, in bytes.
    pub reply_bytes_max: usize,
    /// The most instructions (about 5 ns each) that a script may run. The calling command's limit may stop it sooner.
    pub work_max: usize,
    /// Whether garbage is collected during the run, so the memory limit applies to live data instead of all allocations.
    pub collects_garbage: bool,
}

/// A limit that a script has exceeded, with its error message. The script's commands are not rolled back by this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitExceeded {
    /// The script exceeded its instruction limit.
    Instructions(String),
    /// The script exceeded its memory limit.
    Memory(String),
    /// The script's reply exceeded its size limit.
    ReplySize(String),
}

impl LimitExceeded {
    /// Returns the error message, starting with its Redis error code.
    pub fn into_text(self) -> String {
        let (Self::Instructions(text) | Self::Memory(text) | Self::ReplySize(text)) = self;
        text
    }
}

/// A function library's name and registered functions.
#[derive(Clone, Debug)]
pub struct Library {
    /// The library's name, from its shebang line.
    pub name: String,
    /// The registered functions, ordered by name; at least one.
    pub functions: Vec<Function>,
}

/// A function of a library.
#[derive(Clone, Debug)]
pub struct Function {
    /// The function's name: letters, digits and underscores.
    pub name: String,
    /// The description shown by `FUNCTION LIST`.
    pub description: Option<Vec<u8>>,
    /// The function's flags. `has_shebang` is always set.
    pub flags: Flags,
}

/// The limit on idle interpreters per thread and configuration. Creating one costs as much as a hundred short scripts.
const IDLE_INTERPRETERS_MAX: usize = 32;

thread_local! {
    /// The idle interpreters: one pool for each combination of `collects_garbage` and `has_os_clock`. A suspended
    /// script keeps its interpreter.
    #[expect(clippy::vec_box, reason = "one is taken out for each call, and is large")]
    static SPARE: RefCell<[Vec<Box<Interpreter>>; 4]> = RefCell::default();
}

const LATEST_VERSION_LIMITS: Limits =
    Limits { collects_garbage: true, has_os_clock: true, ..DEFAULT_LIMITS };

fn with_interpreter<T>(limits: Limits, work: impl FnOnce(&mut Interpreter) -> T) -> T {
    let which = 2 * usize::from(limits.collects_garbage) + usize::from(limits.has_os_clock);
    let spare = SPARE.with_borrow_mut(|spare| spare[which].pop());
    let mut interpreter = spare.unwrap_or_else(|| Box::new(Interpreter::new(limits)));
    let result = work(&mut interpreter);
    SPARE.with_borrow_mut(|spare| {
        let has_capacity = spare[which].len() < IDLE_INTERPRETERS_MAX;
        spare[which].extend(has_capacity.then_some(interpreter));
    });
    result
}

/// Closes this thread's interpreters, so that a simulation starts from a clean state. Their caches affect no result,
/// but garbage collection traverses them, which shifts the ends of time slices.
pub fn close_interpreters() {
    SPARE.take();
}

/// Runs a script or function within the current command's work limit. Returns its reply or error in stored RESP3.
///
/// # Errors
/// If the script reaches a resource limit.
pub fn run(invocation: &ScriptInvocation, host: &mut dyn Host) -> Result<Vec<u8>, LimitExceeded> {
    let (collects_garbage, has_os_clock) = (invocation.collects_garbage, host.follows_redis_7_4());
    let limits = Limits { collects_garbage, has_os_clock, ..DEFAULT_LIMITS };
    with_interpreter(limits, |interpreter| interpreter.run(invocation, host))
}

/// Compiles a script, for `SCRIPT LOAD`.
///
/// # Errors
/// If its shebang or syntax is wrong.
pub fn check_syntax(source: &[u8]) -> Result<(), String> {
    with_interpreter(LATEST_VERSION_LIMITS, |interpreter| interpreter.check_syntax(source))
}

/// Runs a library's top level, for `FUNCTION LOAD`.
///
/// # Errors
/// If it does not compile, fails, or registers nothing.
pub fn describe_library(source: &[u8]) -> Result<Library, String> {
    sunstar_meter::begin_call(u64::MAX);
    with_interpreter(LATEST_VERSION_LIMITS, |interpreter| interpreter.describe_library(source))
}

/// Returns the name of a script: its SHA-1 digest in lower case.
pub fn sha1_hex(source: &[u8]) -> String {
    sha1_smol::Sha1::from(source).digest().to_string()
}

/// Returns a script's SHA-1 in lowercase hex, as the fixed-size array that calls use.
pub fn sha1_hex_array(source: &[u8]) -> Name {
    let mut name = [0; _];
    name.copy_from_slice(sha1_hex(source).as_bytes());
    name
}

#[cfg(test)]
mod tests;
