//! `cjson` and its settings. Neither direction recurses, because scripts choose the depth.

mod decode;
mod encode;

use super::{Group, Natives, Run, install};
use crate::binding::{Value, meter};
use crate::native::{Arguments, Fault, Result, check_argument};
use crate::number;

pub(super) const NATIVES: Natives = &[
    ("encode", |run, args| {
        check_argument(args.values.len() == 1, 0, "expected 1 argument")?;
        Ok(args.returns(encode::encode(args.meter, settings(run), args.get(0))?))
    }),
    ("decode", |run, args| {
        check_argument(args.values.len() == 1, 0, "expected 1 argument")?;
        Ok(args.returns(decode::decode(args.meter, settings(run), args.text(0)?)?))
    }),
    ("encode_sparse_array", sparse_array),
    ("encode_max_depth", |run, args| {
        one_integer(args, &mut settings(run).encode_depth_max, INT_MAX)
    }),
    ("decode_max_depth", |run, args| {
        one_integer(args, &mut settings(run).decode_depth_max, INT_MAX)
    }),
    ("encode_number_precision", |run, args| {
        one_integer(args, &mut settings(run).precision, number::PRECISION)
    }),
    ("encode_keep_buffer", |run, args| one_switch(args, &mut settings(run).keep_buffer, false)),
    ("encode_invalid_numbers", |run, args| {
        one_switch(args, &mut settings(run).encode_invalid, true)
    }),
    ("decode_invalid_numbers", |run, args| {
        one_switch(args, &mut settings(run).decode_invalid, false)
    }),
    ("new", new),
];

const INT_MAX: usize = i32::MAX as usize;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Switch {
    Off,
    On,
    Null,
}

pub(super) struct Settings {
    /// Whether an array that is too sparse becomes an object instead of an error.
    sparse_convert: Switch,
    /// An array is too sparse if its last index exceeds `sparse_safe`, and its elements times this ratio.
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    /// Has no effect.
    keep_buffer: Switch,
    /// Whether to allow numbers that JSON does not have.
    encode_invalid: Switch,
    decode_invalid: Switch,
}

const DEFAULTS: Settings = Settings {
    sparse_convert: Switch::Off,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_depth_max: 1000,
    decode_depth_max: 1000,
    precision: number::PRECISION,
    keep_buffer: Switch::On,
    encode_invalid: Switch::Off,
    decode_invalid: Switch::On,
};

fn settings<'a>(run: &'a mut Run) -> &'a mut Settings {
    if run.json.is_empty() {
        run.json.push(DEFAULTS);
    }
    &mut run.json[run.instance]
}

fn new(run: &mut Run, args: Arguments) -> Result {
    args.meter.charge(1000, 2048)?;
    let (table, instance) = (args.meter.table()?, run.json.len().max(1));
    run.json.resize_with(instance + 1, || DEFAULTS);
    meter::charge_lookup();
    install(args.meter.heap, table, Group::Json, instance);
    Ok(args.returns(Value::Table(table)))
}

fn sparse_array(run: &mut Run, args: Arguments) -> Result {
    at_most(args, 3)?;
    let settings = settings(run);
    Ok(args.meter.returns([
        switch(args, &mut settings.sparse_convert, false)?,
        integer(args, 1, &mut settings.sparse_ratio, 0, INT_MAX)?,
        integer(args, 2, &mut settings.sparse_safe, 0, INT_MAX)?,
    ]))
}

fn one_integer(args: Arguments, setting: &mut usize, max: usize) -> Result {
    at_most(args, 1)?;
    Ok(args.returns(integer(args, 0, setting, 1, max)?))
}

fn one_switch(args: Arguments, setting: &mut Switch, allows_null: bool) -> Result {
    at_most(args, 1)?;
    Ok(args.returns(switch(args, setting, allows_null)?))
}

fn at_most(args: Arguments, count: usize) -> Result<()> {
    check_argument(args.values.len() <= count, count, "found too many arguments")
}

/// Changes a setting unless the argument is nil, and returns it.
fn integer<'a>(
    args: Arguments<'a>,
    index: usize,
    setting: &mut usize,
    min: usize,
    max: usize,
) -> Result<Value<'a>> {
    if !args.get(index).is_nil() {
        let value = args.int(index)?.try_into().ok().filter(|value| (min..=max).contains(value));
        *setting = value.ok_or_else(|| {
            Fault::Argument(0, format!("expected integer between {min} and {max}"))
        })?;
    }
    Ok(number::value(*setting))
}

fn switch<'a>(args: Arguments<'a>, setting: &mut Switch, allows_null: bool) -> Result<Value<'a>> {
    *setting = match args.get(0) {
        Value::Nil => *setting,
        Value::Boolean(false) => Switch::Off,
        Value::Boolean(true) => Switch::On,
        _ => match args.text(0)? {
            b"off" => Switch::Off,
            b"on" => Switch::On,
            b"null" if allows_null => Switch::Null,
            other => {
                args.meter.surcharge(2 * other.len())?;
                return Err(Fault::Argument(
                    0,
                    format!("invalid option '{}'", String::from_utf8_lossy(other)),
                ));
            }
        },
    };
    match *setting {
        Switch::Null => args.meter.string("null"),
        setting => Ok(Value::Boolean(setting == Switch::On)),
    }
}
