//! Limits of size that depend on the command. Short commands on a node with default settings meet none.

use std::borrow::Cow;

use sunstar_base::decimal;
use sunstar_base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_commands::{Command, Id};

use crate::connection::Connection;
use crate::context::Context;
use crate::node::Parameter;
use crate::protocol::{Args, INNER, Unfit, VALUE_TOO_LARGE, keys};

/// Bytes of a command that carries no data, at most. Its handler may copy and keep its arguments.
const CONTROL_MAX: usize = 8 << 20;

const CONTROL_TOO_LARGE: &str =
    "ERR the arguments are too long for this command: 1 MiB each, and 8 MiB together";
const SCRIPT_TOO_LARGE: &str = "ERR the script is too long: 1 MiB at most";
const EMPTY_KEY: &str =
    "ERR empty keys are not supported before cluster version 4: finish the upgrade of all nodes";
const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Checks a command that has as many arguments as it needs.
#[inline]
pub(super) fn check_sizes(
    cx: &Context,
    state: &Connection,
    called: &'static Command,
    args: Args<'_>,
) -> Result<(), Cow<'static, str>> {
    let is_lowered = cx.stats.parameters.size(Parameter::ArgumentMax) < LONG_VALUE_MAX;
    if args.is_long() || is_lowered || !cx.version.has_long_values() {
        check(cx, state, called, args)
    } else {
        Ok(())
    }
}

#[cold]
fn check(
    cx: &Context,
    state: &Connection,
    called: &'static Command,
    args: Args<'_>,
) -> Result<(), Cow<'static, str>> {
    // Earlier releases pass an empty key on only within a transaction, and their tools do not expect one.
    let takes_empty =
        cx.version.has_long_values() || called.runs_script() || state.multi.queued.is_some();
    for key in keys::of(called, args) {
        match key.len() {
            0 if !takes_empty => return Err(EMPTY_KEY.into()),
            length if length > LONG_KEY_MAX && args.is_long() => {
                return Err(Unfit::TooLong(length).text());
            }
            _ => {}
        }
    }
    let is_short = || args.size() <= CONTROL_MAX && args.from(0).all(|it| it.len() <= VALUE_MAX);
    let value_max = cx.stats.parameters.size(Parameter::ArgumentMax);
    match called.id {
        Id::ONCE => match Command::named(args.at(INNER)) {
            Some(inner) if inner.id != Id::ONCE && inner.accepts(args.len() - INNER) => {
                check(cx, state, inner, args.within(INNER))
            }
            _ => Ok(()),
        },
        Id::SETRANGE | Id::SETBIT | Id::BITFIELD if value_max < LONG_VALUE_MAX => {
            check_offsets(called.id, args, value_max as u64).map_err(Cow::from)
        }
        Id::ECHO | Id::PING | Id::WATCH => Ok(()),
        _ if called.runs_script() && args.at(1).len() > VALUE_MAX => Err(SCRIPT_TOO_LARGE.into()),
        id if id.is_keyed() || called.runs_script() || called.publishes() || is_short() => Ok(()),
        _ => Err(CONTROL_TOO_LARGE.into()),
    }
}

/// Groups do not know a node's setting, so the gateway looks at where a command would write.
fn check_offsets(id: Id, args: Args<'_>, value_max: u64) -> Result<(), &'static str> {
    let number = |text: &[u8]| u64::try_from(decimal::read(text)?).ok();
    if id == Id::SETRANGE {
        let length = args.at(3).len() as u64;
        let is_beyond =
            number(args.at(2)).is_some_and(|offset| length > 0 && offset + length > value_max);
        return if is_beyond { Err(VALUE_TOO_LARGE) } else { Ok(()) };
    }
    let field_at = |at: usize| {
        let (kind, offset) = (args.get(at + 1)?, args.get(at + 2)?);
        match offset.strip_prefix(b"#") {
            Some(index) => Some(number(index)?.saturating_mul(number(kind.get(1..)?)?)),
            None => number(offset),
        }
    };
    let highest = if id == Id::SETBIT {
        number(args.at(2))
    } else {
        let writes = (2..args.len()).filter(|&at| args.is(at, "SET") || args.is(at, "INCRBY"));
        writes.filter_map(field_at).max()
    };
    if highest.is_some_and(|bit| bit / 8 >= value_max) { Err(BAD_OFFSET) } else { Ok(()) }
}
