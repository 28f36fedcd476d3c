//! The `redis` table.

use mlua::{LuaString, Value};

use super::{Natives, Run};
use crate::native::{Arguments, Fault, Result, until_nul};
use crate::{number, reply};

pub(super) const NATIVES: Natives = &[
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

/// Functions do not have these.
pub(super) const EVAL_NATIVES: Natives = &[
    ("breakpoint", |_, _| Ok(vec![Value::Boolean(false)])),
    ("debug", |_, _| Ok(Vec::new())),
    ("replicate_commands", |_, _| Ok(vec![Value::Boolean(true)])),
];

/// Bytes of storage for replies that are kept between commands.
const REPLY_KEPT_MAX: usize = 1 << 20;

/// A longer argument of a command is lent, because a copy would hold the core.
const COPIED_MAX: usize = 64 << 10;

const LOG_MESSAGE_MAX: usize = 1024;
const NO_HOST: &str = "commands cannot be called while a library loads";
const WRONG_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

/// The error that the functions of `redis` raise.
pub(super) fn refuse(message: &str) -> Fault {
    Fault::Reply(format!("ERR {message}"))
}

fn call(run: &mut Run, args: Arguments, raises: bool) -> Result {
    let host = run.host.as_mut().ok_or(NO_HOST)?;
    run.reply.clear();
    let work =
        with_command(args, |command| run.suspension.allow(|| host.call(command, &mut run.reply)))?;
    args.meter.charge(work.try_into().unwrap_or(usize::MAX), 0)?;
    if let Some(collection) = run.collection
        && let Some(credit) = host.take_credit()
    {
        collection.extend(credit);
        run.work_granted += credit.work;
    }
    let value = reply::decode(args.meter, &run.reply, run.is_resp3)?;
    let has_failed = run.reply.starts_with(b"-");
    run.reply.clear();
    run.reply.shrink_to(REPLY_KEPT_MAX);
    if raises && has_failed { Err(Fault::Thrown(value)) } else { Ok(vec![value]) }
}

fn pcall(run: &mut Run, args: Arguments) -> Result {
    match call(run, args, false) {
        Err(Fault::Reply(text)) => Ok(vec![args.meter.error_reply(text.as_bytes())?]),
        result => result,
    }
}

fn acl_check(run: &mut Run, args: Arguments) -> Result {
    let host = run.host.as_mut().ok_or(NO_HOST)?;
    args.meter.charge(200, 0)?;
    let is_permitted =
        with_command(args, |command| run.suspension.allow(|| host.permits(command)))?;
    Ok(vec![Value::Boolean(is_permitted.map_err(Fault::Reply)?)])
}

/// Passes the arguments to `host` as a command. They count as memory, because the host may store them.
fn with_command<T>(args: Arguments, host: impl FnOnce(&[&[u8]]) -> T) -> Result<T> {
    let mut bytes = Vec::with_capacity(256);
    let mut ranges = Vec::with_capacity(args.values.len());
    let mut lent = Vec::new();
    args.meter.charge(20 + 5 * args.values.len(), 0)?;
    for value in args.values {
        let start = bytes.len();
        if let Value::String(text) = value {
            let text = text.as_bytes();
            if text.len() <= COPIED_MAX || ranges.is_empty() {
                args.meter.append(&mut bytes, &text)?;
            } else {
                args.meter.charge_copy(2, text.len())?;
                lent.push((ranges.len(), text));
            }
        } else if let Some(number) = number::of(value) {
            args.meter.charge(number::print_work(number), 0)?;
            // Adding zero turns -0 into 0.
            args.meter.append(&mut bytes, number::as_in_reply(number + 0.0).as_bytes())?;
        } else {
            return Err(refuse("Lua redis lib command arguments must be strings or integers"));
        }
        ranges.push(start..bytes.len());
    }
    let Some(name) = ranges.first() else {
        return Err(refuse("Please specify at least one argument for this redis lib call"));
    };
    bytes[..name.end].make_ascii_uppercase();
    let mut command: Vec<_> = ranges.into_iter().map(|range| &bytes[range]).collect();
    for (at, text) in &lent {
        command[*at] = text;
    }
    Ok(host(&command))
}

fn error_reply(_: &mut Run, args: Arguments) -> Result {
    let [Value::String(text)] = args.values else {
        return Ok(vec![args.meter.error_reply(WRONG_ARGUMENTS)?]);
    };
    let text = text.as_bytes();
    Ok(vec![args.meter.error_reply(until_nul(text.strip_prefix(b"-").unwrap_or(&text)))?])
}

fn status_reply(_: &mut Run, args: Arguments) -> Result {
    Ok(vec![match args.values {
        [text @ Value::String(_)] => args.meter.tagged("ok", text.clone())?,
        _ => args.meter.error_reply(WRONG_ARGUMENTS)?,
    }])
}

pub(super) fn log(run: &mut Run, args: Arguments) -> Result {
    if args.values.len() < 2 {
        return Err(refuse("redis.log() requires two arguments or more."));
    }
    let level = args.int(0).map_err(|_| refuse("First argument must be a number (log level)."))?;
    args.meter.charge(if level < 2 { 500 } else { 5000 }, 0)?;
    let mut line = Vec::new();
    for value in &args.values[1..] {
        if let Some(word) = args.meter.text_of(value)? {
            line.extend(word.as_bytes().iter().chain(b" ").take(LOG_MESSAGE_MAX - line.len()));
        }
    }
    let text = String::from_utf8_lossy(line.trim_ascii_end());
    match level {
        0..=3 if run.host.as_ref().is_some_and(|host| !host.logs()) => {}
        0 | 1 => tracing::debug!(?text, "script log"),
        2 => tracing::info!(?text, "script log"),
        3 => tracing::warn!(?text, "script log"),
        _ if run.host.as_ref().is_none_or(|host| host.follows_redis_7_4()) => {
            return Err(refuse("Invalid log level."));
        }
        _ => return Err(refuse("Invalid debug level.")),
    }
    Ok(Vec::new())
}

/// Has no effect, because every replica runs the whole script.
fn set_replication(_: &mut Run, args: Arguments) -> Result {
    if args.values.len() != 1 {
        return Err(refuse("redis.set_repl() requires one argument."));
    }
    if !(0..=3).contains(&args.int(0).unwrap_or(0)) {
        return Err(refuse(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ));
    }
    Ok(Vec::new())
}

fn set_protocol(run: &mut Run, args: Arguments) -> Result {
    if args.values.len() != 1 {
        return Err(refuse("redis.setresp() requires one argument."));
    }
    let Ok(version @ (2 | 3)) = args.int(0) else {
        return Err(refuse("RESP version must be 2 or 3."));
    };
    run.is_resp3 = version == 3;
    Ok(Vec::new())
}

fn sha1(run: &mut Run, args: Arguments) -> Result {
    let [value] = args.values else { return Err(refuse("wrong number of arguments")) };
    let text = args.meter.text_of(value)?;
    let bytes = text.as_ref().map(LuaString::as_bytes);
    let bytes = bytes.as_deref().unwrap_or_default();
    args.meter.charge(100 + bytes.len(), 0)?;
    let mut digest = sha1_smol::Sha1::new();
    // It has paid in advance, but others are to get their turns.
    run.suspension.allow(|| {
        for piece in bytes.chunks(64 << 10) {
            sunstar_meter::pace(piece.len() as u64);
            digest.update(piece);
        }
    });
    Ok(vec![args.meter.string(digest.digest().to_string())?])
}
