//! `redis.register_function`.

use std::collections::BTreeMap;

use super::Run;
use super::redis::refuse;
use crate::binding::{Kept, Table, Value};
use crate::native::{Arguments, Fault, Meter, Result};
use crate::{Flags, Function, shebang};

type Registered = (Function, Kept);

/// What a library's top level has registered.
#[derive(Default)]
pub(crate) struct Registry {
    /// By name in lower case.
    functions: BTreeMap<Vec<u8>, Registered>,
    /// The top level has ended.
    is_closed: bool,
}

impl Registry {
    pub(crate) fn close(&mut self) -> impl Iterator<Item = Registered> {
        self.is_closed = true;
        std::mem::take(&mut self.functions).into_values()
    }

    pub(crate) fn close_and_take(&mut self, name: &[u8]) -> Result<Registered> {
        self.close()
            .find(|(function, _)| function.name.as_bytes().eq_ignore_ascii_case(name))
            .ok_or_else(|| refuse("Function not found"))
    }
}

pub(super) fn register(run: &mut Run, args: Arguments) -> Result {
    if run.registry.is_closed {
        return Err(refuse("redis.register_function can only be called on FUNCTION LOAD command"));
    }
    args.meter.charge(100, 256)?;
    let registered = match *args.values {
        [Value::Table(table)] => named(args.meter, table),
        [_] => Err(refuse(
            "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
        )),
        [name, callback] => positional(args.meter, name, callback),
        _ => Err(refuse("wrong number of arguments to redis.register_function")),
    }?;
    let key = registered.0.name.as_bytes().to_ascii_lowercase();
    shebang::check_name(&key).map_err(|text| Fault::Reply(text.into()))?;
    if run.registry.functions.insert(key, registered).is_some() {
        return Err(refuse("Function already exists in the library"));
    }
    Ok(args.meter.returns([]))
}

fn positional<'v>(meter: &Meter<'v>, name: Value<'v>, callback: Value<'v>) -> Result<Registered> {
    let name = text(meter, name, "first argument to redis.register_function must be a string")?;
    let Value::Function(_) = callback else {
        return Err(refuse("second argument to redis.register_function must be a function"));
    };
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((Function { name, description: None, flags: Flags::declared() }, meter.heap.keep(callback)))
}

fn named<'v>(meter: &Meter<'v>, table: Table<'v>) -> Result<Registered> {
    const KEY: &str = "named argument key given to redis.register_function is not a string";
    const NAME: &str = "function_name argument given to redis.register_function must be a string";
    const DESCRIPTION: &str =
        "description argument given to redis.register_function must be a string";
    const CALLBACK: &str = "callback argument given to redis.register_function must be a function";
    let (mut name, mut description, mut callback, mut flags) =
        (None, None, None, Flags::declared());
    for (key, value) in meter.entries(table)? {
        match &text(meter, key, KEY)?.to_ascii_lowercase()[..] {
            b"function_name" => name = Some(text(meter, value, NAME)?),
            b"description" => description = Some(text(meter, value, DESCRIPTION)?),
            b"callback" if matches!(value, Value::Function(_)) => {
                callback = Some(meter.heap.keep(value));
            }
            b"callback" => return Err(refuse(CALLBACK)),
            b"flags" => flags = read_flags(meter, value)?,
            _ => return Err(refuse("unknown argument given to redis.register_function")),
        }
    }
    let missing = |what| refuse(&format!("redis.register_function must get a {what} argument"));
    let name = String::from_utf8_lossy(&name.ok_or_else(|| missing("function name"))?).into_owned();
    Ok((Function { name, description, flags }, callback.ok_or_else(|| missing("callback"))?))
}

fn read_flags<'v>(meter: &Meter<'v>, names: Value<'v>) -> Result<Flags> {
    const UNKNOWN: &str = "unknown flag given";
    let Value::Table(names) = names else {
        return Err(refuse(
            "flags argument to redis.register_function must be a table representing function flags",
        ));
    };
    let mut flags = Flags::declared();
    for name in names.sequence() {
        flags
            .set(&text(meter, name, UNKNOWN)?.to_ascii_lowercase())
            .ok_or_else(|| refuse(UNKNOWN))?;
    }
    Ok(flags)
}

fn text<'v>(meter: &Meter<'v>, value: Value<'v>, otherwise: &str) -> Result<Vec<u8>> {
    let bytes = meter.text_of(value)?.ok_or_else(|| refuse(otherwise))?;
    meter.charge(30 + bytes.len(), 2 * bytes.len())?;
    Ok(bytes.to_vec())
}
