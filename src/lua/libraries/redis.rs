//! The `redis` library of scripts: `redis.call`, `redis.log` and the rest.

use super::{CallBuffers, FunctionTable, LibraryState};
use crate::binding::{Value, meter};
use crate::native::{Arguments, Error, MeteredHeap, Result, until_nul};
use crate::{number, reply};

pub(super) const FUNCTIONS: FunctionTable = &[
    ("call", |run, args| call(run, args, true)),
    ("pcall", pcall),
    ("acl_check_cmd", acl_check),
    ("error_reply", error_reply),
    ("status_reply", status_reply),
    ("log", log),
    ("set_repl", set_replication),
    ("setresp", set_protocol),
    ("sha1hex", sha1),
];

/// The `redis` functions that only `EVAL` scripts have, not function libraries.
pub(super) const EVAL_ONLY_FUNCTIONS: FunctionTable = &[
    ("breakpoint", |_, args| Ok(args.set_result(Value::Boolean(false)))),
    ("debug", |_, args| Ok(args.heap.push_results([]))),
    ("replicate_commands", |_, args| Ok(args.set_result(Value::Boolean(true)))),
];

/// The capacity in bytes that each reusable buffer retains between commands.
const BUFFER_CAPACITY_MAX: usize = 1 << 20;

/// The number of a command's arguments that fit on the stack; more are heap-allocated.
const ARGUMENTS_ON_STACK: usize = 12;

const LOG_MESSAGE_MAX: usize = 1024;
const CALL_DURING_LOAD_ERROR: &str = "commands cannot be called while a library loads";
const WRONG_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

/// Returns the error that the functions of `redis` raise.
pub(super) fn error(message: &str) -> Error {
    Error::Redis(format!("ERR {message}"))
}

fn call(run: &mut LibraryState, args: Arguments, raises: bool) -> Result {
    let host = run.host.as_mut().ok_or(CALL_DURING_LOAD_ERROR)?;
    let CallBuffers { argument_text, reply } = run.buffers;
    reply.clear();
    let work = with_command_args(args, argument_text, |command| match args.values[0] {
        Value::String(name) => host.call_as(name.bytes(), command, reply),
        _ => host.call(command, reply),
    })?;
    args.heap.charge(work.try_into().unwrap_or(usize::MAX), 0)?;
    if run.cost_model.collects_garbage
        && let Some(credit) = host.take_credit()
    {
        meter::increase_script_limits(credit);
        run.instruction_limit += credit.extra_instructions;
    }
    let value = reply::decode(args.heap, reply, run.is_resp3)?;
    let has_failed = reply.starts_with(b"-");
    run.buffers.clear(BUFFER_CAPACITY_MAX);
    if raises && has_failed {
        return Err(args.heap.throw_error(value));
    }
    Ok(args.set_result(value))
}

fn pcall(run: &mut LibraryState, args: Arguments) -> Result {
    match call(run, args, false) {
        Err(Error::Redis(text)) => Ok(args.set_result(args.heap.error_table(text.as_bytes())?)),
        result => result,
    }
}

fn acl_check(run: &mut LibraryState, args: Arguments) -> Result {
    let host = run.host.as_mut().ok_or(CALL_DURING_LOAD_ERROR)?;
    args.heap.charge(200, 0)?;
    let is_permitted =
        with_command_args(args, &mut run.buffers.argument_text, |command| host.permits(command))?;
    Ok(args.set_result(Value::Boolean(is_permitted.map_err(Error::Redis)?)))
}

/// Calls `host` with the Lua arguments as a Redis command. They count against the script's memory limit, because the
/// command may store them.
fn with_command_args<T>(
    args: Arguments,
    words: &mut Vec<u8>,
    host: impl FnOnce(&[&[u8]]) -> T,
) -> Result<T> {
    let count = args.values.len();
    args.heap.charge(20 + 5 * count, 0)?;
    let (mut few, mut many) = ([&[][..]; ARGUMENTS_ON_STACK], Vec::new());
    let command = few.get_mut(..count).unwrap_or_else(|| {
        many.resize(count, &[][..]);
        &mut many
    });
    // Strings are borrowed from Lua. Numbers are formatted into `words`, which may reallocate, so they are borrowed
    // only after all are written.
    words.clear();
    for (word, value) in command.iter_mut().zip(args.values) {
        match *value {
            Value::String(text) => {
                *word = text.bytes();
                args.heap.charge_copy(2, word.len())?;
            }
            Value::Number(number) => append_number_text(args.heap, words, number)?,
            _ => return Err(error("Lua redis lib command arguments must be strings or integers")),
        }
    }
    let Some(name) = command.first() else {
        return Err(error("Please specify at least one argument for this redis lib call"));
    };
    let numbers_size = words.len();
    words.extend(name.iter().map(u8::to_ascii_uppercase));
    if let Value::Number(_) = args.values[0] {
        let size = usize::from(words[0]);
        words[1..=size].make_ascii_uppercase();
    }
    let (mut numbers, name) = words.split_at(numbers_size);
    command[0] = name;
    for (word, value) in command.iter_mut().zip(args.values) {
        if let (Value::Number(_), [size, rest @ ..]) = (value, numbers) {
            (*word, numbers) = rest.split_at(usize::from(*size));
        }
    }
    Ok(meter::run_suspendable(|| host(command)))
}

/// Appends the length of the number's text in one byte, and the text.
fn append_number_text(meter: &MeteredHeap, words: &mut Vec<u8>, number: f64) -> Result<()> {
    meter.charge(number::format_cost(number), 0)?;
    let mut push = |text: &[u8]| {
        words.push(text.len().try_into().expect("a double has 17 digits"));
        meter.charge_and_append(words, text)
    };
    // Adding zero turns -0 into 0.
    match number::format_small_integer(number + 0.0) {
        Some(digits) => push(digits.as_slice()),
        None => push(number::format_for_reply(number).as_bytes()),
    }
}

fn error_reply(_: &mut LibraryState, args: Arguments) -> Result {
    let [Value::String(text)] = args.values else {
        return Ok(args.set_result(args.heap.error_table(WRONG_ARGUMENTS)?));
    };
    let text = text.bytes();
    Ok(args.set_result(args.heap.error_table(until_nul(text.strip_prefix(b"-").unwrap_or(text)))?))
}

fn status_reply(_: &mut LibraryState, args: Arguments) -> Result {
    Ok(args.set_result(match args.values {
        [text @ Value::String(_)] => args.heap.single_field_table("ok", *text)?,
        _ => args.heap.error_table(WRONG_ARGUMENTS)?,
    }))
}

pub(super) fn log(run: &mut LibraryState, args: Arguments) -> Result {
    if args.values.len() < 2 {
        return Err(error("redis.log() requires two arguments or more."));
    }
    let level =
        args.int_at(0).map_err(|_| error("First argument must be a number (log level)."))?;
    args.heap.charge(if level < 2 { 500 } else { 5000 }, 0)?;
    let mut line = Vec::new();
    for &value in &args.values[1..] {
        if let Some(word) = args.heap.coerce_to_string(value)? {
            line.extend(word.iter().chain(b" ").take(LOG_MESSAGE_MAX - line.len()));
        }
    }
    let text = String::from_utf8_lossy(line.trim_ascii_end());
    match level {
        0..=3 if run.host.as_ref().is_some_and(|host| !host.logs()) => {}
        0 | 1 => tracing::debug!(?text, "script log"),
        2 => tracing::info!(?text, "script log"),
        3 => tracing::warn!(?text, "script log"),
        _ if run.host.as_ref().is_none_or(|host| host.follows_redis_7_4()) => {
            return Err(error("Invalid log level."));
        }
        _ => return Err(error("Invalid debug level.")),
    }
    Ok(args.heap.push_results([]))
}

/// Implements `redis.set_repl`, which only validates its argument, because every replica runs the whole script.
fn set_replication(_: &mut LibraryState, args: Arguments) -> Result {
    if args.values.len() != 1 {
        return Err(error("redis.set_repl() requires one argument."));
    }
    if !(0..=3).contains(&args.int_at(0).unwrap_or(0)) {
        let text = "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
        return Err(error(text));
    }
    Ok(args.heap.push_results([]))
}

fn set_protocol(run: &mut LibraryState, args: Arguments) -> Result {
    if args.values.len() != 1 {
        return Err(error("redis.setresp() requires one argument."));
    }
    let Ok(version @ (2 | 3)) = args.int_at(0) else {
        return Err(error("RESP version must be 2 or 3."));
    };
    run.is_resp3 = version == 3;
    Ok(args.heap.push_results([]))
}

fn sha1(_: &mut LibraryState, args: Arguments) -> Result {
    let &[value] = args.values else { return Err(error("wrong number of arguments")) };
    let bytes = args.heap.coerce_to_string(value)?.unwrap_or_default();
    args.heap.charge(100 + bytes.len(), 0)?;
    let mut digest = sha1_smol::Sha1::new();
    // The script has already paid for the hashing, but a long input must still yield so as not to block the core.
    meter::run_suspendable(|| {
        for chunk in bytes.chunks(64 << 10) {
            sunstar_meter::tick(chunk.len() as u64);
            digest.update(chunk);
        }
    });
    Ok(args.set_result(args.heap.new_string(digest.digest().to_string())?))
}
