//! The keys that a call sees. A call says so before its name: `[ACROSS] [IN database] COMMAND …`.

use super::call::push_argument;
use super::decimal::{self, Decimal};
use super::limits::DATABASES;

/// The reply to a call [across slots](Scope::is_across) of which the group lacks one. Nothing was executed.
pub const SLOT_ELSEWHERE: &str = "TRYAGAIN Multiple keys request during rehashing of slot";

/// The default is database 0 in the call's own slot, and takes no arguments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Below [`DATABASES`].
    pub database: u8,
    /// Keys may be in any slots that the group serves.
    pub is_across: bool,
}

impl Scope {
    /// Several slots, in the database of the surrounding call.
    pub const ACROSS: Self = Self { database: 0, is_across: true };

    /// One slot of a database.
    pub const fn of(database: u8) -> Self {
        Self { database, is_across: false }
    }

    /// Begins a call.
    #[inline]
    pub fn write(self, call: &mut Vec<u8>) {
        if self.is_across {
            push_argument(call, b"ACROSS");
        }
        if self.database != 0 {
            push_argument(call, b"IN");
            push_argument(call, Decimal::new(self.database.into()).as_slice());
        }
    }

    /// `call` in this scope.
    pub fn around(self, call: &[u8]) -> Vec<u8> {
        let mut scoped = Vec::with_capacity(call.len() + 24);
        self.write(&mut scoped);
        scoped.extend_from_slice(call);
        scoped
    }

    /// The scope and the command of a call that is made within this scope. The command is empty only if `args` is.
    #[inline]
    pub fn enter<'a, 'b>(mut self, mut args: &'a [&'b [u8]]) -> (Self, &'a [&'b [u8]]) {
        if let [b"ACROSS", _, ..] = args {
            (self.is_across, args) = (true, &args[1..]);
        }
        if let [b"IN", number, _, ..] = args
            && let Ok(database) = database_of(number)
        {
            (self.database, args) = (database, &args[2..]);
        }
        (self, args)
    }
}

/// A call's command, without its scope.
#[inline]
pub fn unscoped<'a, 'b>(args: &'a [&'b [u8]]) -> &'a [&'b [u8]] {
    Scope::default().enter(args).1
}

/// The database that an argument names.
///
/// # Errors
/// What `SELECT` replies.
pub fn database_of(text: &[u8]) -> Result<u8, &'static str> {
    let number = decimal::read(text).ok_or("ERR value is not an integer or out of range")?;
    if i32::try_from(number).is_err() {
        return Err("ERR value is out of range, value must between -2147483648 and 2147483647");
    }
    u8::try_from(number).ok().filter(|&it| it < DATABASES).ok_or("ERR DB index is out of range")
}

/// The databases that the arguments of `SWAPDB` name.
///
/// # Errors
/// What that command replies. Redis reads both numbers before it looks at their range.
pub fn databases_to_swap(one: &[u8], other: &[u8]) -> Result<(u8, u8), &'static str> {
    let is_number = |text| decimal::read(text).is_some_and(|it| i32::try_from(it).is_ok());
    if !is_number(one) {
        return Err("ERR invalid first DB index");
    }
    if !is_number(other) {
        return Err("ERR invalid second DB index");
    }
    Ok((database_of(one)?, database_of(other)?))
}
