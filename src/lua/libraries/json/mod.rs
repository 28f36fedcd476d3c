//! `cjson` and its settings. Encoding and decoding are iterative, because scripts control the nesting depth.

mod decode;
mod encode;

use super::{FunctionTable, LibraryKind, LibraryState, install_library};
use crate::binding::{Value, meter};
use crate::native::{Arguments, Error, Result, check_argument};
use crate::number;

pub(super) const FUNCTIONS: FunctionTable = &[
    ("encode", |run, args| {
        check_argument(args.values.len() == 1, 0, "expected 1 argument")?;
        Ok(args.set_result(encode::encode(args.heap, settings(run), args.get(0))?))
    }),
    ("decode", |run, args| {
        check_argument(args.values.len() == 1, 0, "expected 1 argument")?;
        Ok(args.set_result(decode::decode(args.heap, settings(run), args.string_at(0)?)?))
    }),
    ("encode_sparse_array", configure_sparse_array),
    ("encode_max_depth", |run, args| {
        configure_integer(args, &mut settings(run).encode_depth_max, INT_MAX)
    }),
    ("decode_max_depth", |run, args| {
        configure_integer(args, &mut settings(run).decode_depth_max, INT_MAX)
    }),
    ("encode_number_precision", |run, args| {
        configure_integer(args, &mut settings(run).precision, number::SIGNIFICANT_DIGITS)
    }),
    ("encode_keep_buffer", |run, args| {
        configure_on_off(args, &mut settings(run).keep_buffer, false)
    }),
    ("encode_invalid_numbers", |run, args| {
        configure_on_off(args, &mut settings(run).encode_invalid_numbers, true)
    }),
    ("decode_invalid_numbers", |run, args| {
        configure_on_off(args, &mut settings(run).decode_invalid_numbers, false)
    }),
    ("new", new),
];

const INT_MAX: usize = i32::MAX as usize;

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnOffSetting {
    Off,
    On,
    Null,
}

pub(super) struct Settings {
    /// Whether an array that is too sparse becomes an object instead of an error.
    sparse_array_as_object: OnOffSetting,
    /// An array is too sparse if its last index exceeds both `sparse_safe` and its element count times this ratio.
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    /// The `encode_keep_buffer` setting, which is stored for compatibility but has no effect.
    keep_buffer: OnOffSetting,
    /// Whether to allow numbers that are invalid in JSON, such as NaN and infinity.
    encode_invalid_numbers: OnOffSetting,
    decode_invalid_numbers: OnOffSetting,
}

const DEFAULT_SETTINGS: Settings = Settings {
    sparse_array_as_object: OnOffSetting::Off,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_depth_max: 1000,
    decode_depth_max: 1000,
    precision: number::SIGNIFICANT_DIGITS,
    keep_buffer: OnOffSetting::On,
    encode_invalid_numbers: OnOffSetting::Off,
    decode_invalid_numbers: OnOffSetting::On,
};

fn settings<'a>(run: &'a mut LibraryState) -> &'a mut Settings {
    if run.json_settings.is_empty() {
        run.json_settings.push(DEFAULT_SETTINGS);
    }
    &mut run.json_settings[run.json_instance_index]
}

fn new(run: &mut LibraryState, args: Arguments) -> Result {
    args.heap.charge(1000, 2048)?;
    let (table, instance) = (args.heap.new_table()?, run.json_settings.len().max(1));
    run.json_settings.resize_with(instance + 1, || DEFAULT_SETTINGS);
    meter::charge_lookup();
    install_library(args.heap.heap, table, LibraryKind::Json, instance);
    Ok(args.set_result(Value::Table(table)))
}

fn configure_sparse_array(run: &mut LibraryState, args: Arguments) -> Result {
    check_argument_count(args, 3)?;
    let settings = settings(run);
    Ok(args.heap.push_results([
        update_on_off_setting(args, &mut settings.sparse_array_as_object, false)?,
        update_integer_setting(args, 1, &mut settings.sparse_ratio, 0, INT_MAX)?,
        update_integer_setting(args, 2, &mut settings.sparse_safe, 0, INT_MAX)?,
    ]))
}

fn configure_integer(args: Arguments, setting: &mut usize, max: usize) -> Result {
    check_argument_count(args, 1)?;
    Ok(args.set_result(update_integer_setting(args, 0, setting, 1, max)?))
}

fn configure_on_off(args: Arguments, setting: &mut OnOffSetting, allows_null: bool) -> Result {
    check_argument_count(args, 1)?;
    Ok(args.set_result(update_on_off_setting(args, setting, allows_null)?))
}

fn check_argument_count(args: Arguments, count: usize) -> Result<()> {
    check_argument(args.values.len() <= count, count, "found too many arguments")
}

/// Updates an integer setting unless the argument is nil, and returns the setting's value.
fn update_integer_setting<'a>(
    args: Arguments<'a>,
    index: usize,
    setting: &mut usize,
    min: usize,
    max: usize,
) -> Result<Value<'a>> {
    if !args.get(index).is_nil() {
        let value = args.int_at(index)?.try_into().ok().filter(|value| (min..=max).contains(value));
        let invalid = || Error::BadArgument(0, format!("expected integer between {min} and {max}"));
        *setting = value.ok_or_else(invalid)?;
    }
    Ok(number::count_to_value(*setting))
}

fn update_on_off_setting<'a>(
    args: Arguments<'a>,
    setting: &mut OnOffSetting,
    allows_null: bool,
) -> Result<Value<'a>> {
    *setting = match args.get(0) {
        Value::Nil => *setting,
        Value::Boolean(false) => OnOffSetting::Off,
        Value::Boolean(true) => OnOffSetting::On,
        _ => match args.string_at(0)? {
            b"off" => OnOffSetting::Off,
            b"on" => OnOffSetting::On,
            b"null" if allows_null => OnOffSetting::Null,
            other => {
                args.heap.charge_work_from_version_5(2 * other.len())?;
                let message = format!("invalid option '{}'", String::from_utf8_lossy(other));
                return Err(Error::BadArgument(0, message));
            }
        },
    };
    match *setting {
        OnOffSetting::Null => args.heap.new_string("null"),
        setting => Ok(Value::Boolean(setting == OnOffSetting::On)),
    }
}
