//! `redis.register_function`.

use std::collections::BTreeMap;

use mlua::{Table, Value};

use super::Run;
use super::redis::refuse;
use crate::native::{Arguments, Fault, Meter, Result};
use crate::{Flags, Function, shebang};

type Registered = (Function, mlua::Function);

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
    let registered = match args.values {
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
    Ok(Vec::new())
}

fn positional(meter: &Meter, name: &Value, callback: &Value) -> Result<Registered> {
    let name = text(meter, name, "first argument to redis.register_function must be a string")?;
    let Value::Function(callback) = callback else {
        return Err(refuse("second argument to redis.register_function must be a function"));
    };
    let name = String::from_utf8_lossy(&name).into_owned();
    Ok((Function { name, description: None, flags: Flags::declared() }, callback.clone()))
}

fn named(meter: &Meter, table: &Table) -> Result<Registered> {
    const KEY: &str = "named argument key given to redis.register_function is not a string";
    const NAME: &str = "function_name argument given to redis.register_function must be a string";
    const DESCRIPTION: &str =
        "description argument given to redis.register_function must be a string";
    const CALLBACK: &str = "callback argument given to redis.register_function must be a function";
    let (mut name, mut description, mut callback, mut flags) =
        (None, None, None, Flags::declared());
    for (key, value) in meter.entries(table)? {
        match &text(meter, &key, KEY)?.to_ascii_lowercase()[..] {
            b"function_name" => name = Some(text(meter, &value, NAME)?),
            b"description" => description = Some(text(meter, &value, DESCRIPTION)?),
            b"callback" => {
                callback = Some(value.as_function().ok_or_else(|| refuse(CALLBACK))?.clone());
            }
            b"flags" => flags = read_flags(meter, &value)?,
            _ => return Err(refuse("unknown argument given to redis.register_function")),
        }
    }
    let missing = |what| refuse(&format!("redis.register_function must get a {what} argument"));
    let name = String::from_utf8_lossy(&name.ok_or_else(|| missing("function name"))?).into_owned();
    Ok((Function { name, description, flags }, callback.ok_or_else(|| missing("callback"))?))
}

fn read_flags(meter: &Meter, names: &Value) -> Result<Flags> {
    const UNKNOWN: &str = "unknown flag given";
    let Value::Table(names) = names else {
        return Err(refuse(
            "flags argument to redis.register_function must be a table representing function flags",
        ));
    };
    let mut flags = Flags::declared();
    for name in names.sequence_values() {
        flags
            .set(&text(meter, &name?, UNKNOWN)?.to_ascii_lowercase())
            .ok_or_else(|| refuse(UNKNOWN))?;
    }
    Ok(flags)
}

fn text(meter: &Meter, value: &Value, otherwise: &str) -> Result<Vec<u8>> {
    let text = meter.text_of(value)?.ok_or_else(|| refuse(otherwise))?;
    let bytes = text.as_bytes();
    meter.charge(30 + bytes.len(), 2 * bytes.len())?;
    Ok(bytes.to_vec())
}
