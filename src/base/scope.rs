//! The database and slots that a command can access, encoded as a prefix: `[ACROSS] [IN database] COMMAND …`.

use super::call::{extended, push_argument};
use super::decimal::{self, Decimal};
use super::limits::DATABASES;

/// The error for a [multi-slot](Scope::is_across) command if the group lacks one of its slots. Nothing was executed.
pub const SLOT_ELSEWHERE: &str = "TRYAGAIN Multiple keys request during rehashing of slot";

/// The database and slots that a command can access. Unless that is database 0 and one slot, it is encoded as a prefix
/// of the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The database number, below [`DATABASES`].
    pub database: u8,
    /// Whether the command's keys may be in any of the slots that the group serves.
    pub is_across: bool,
}

impl Scope {
    /// Lets a command use keys in several slots, without changing the database selected by an enclosing command.
    pub const ACROSS: Self = Self { database: 0, is_across: true };

    /// Returns the scope of a command that uses keys of only one slot, in `database`.
    pub const fn of(database: u8) -> Self {
        Self { database, is_across: false }
    }

    /// Appends the `[ACROSS] [IN database]` prefix, which selects slots and database, to a command being encoded.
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

    /// Returns the encoded command `call` with the `[ACROSS] [IN database]` prefix that selects slots and database.
    pub fn around(self, call: &[u8]) -> Vec<u8> {
        let mut scoped = Vec::with_capacity(call.len() + 24);
        self.write(&mut scoped);
        scoped.extend_from_slice(call);
        scoped
    }

    /// Encodes a command with this scope's prefix, without the second copy that [`Self::around`] would make.
    pub fn call_of(self, arguments: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
        let mut call = Vec::new();
        self.write(&mut call);
        extended(call, arguments)
    }

    /// Applies the `[ACROSS] [IN database]` prefix of `args` to this scope, and returns the result with the remaining
    /// command. The command is empty only if `args` is.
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

/// Strips the `[ACROSS] [IN database]` prefix, which selects slots and database, from a command's arguments.
#[inline]
pub fn unscoped<'a, 'b>(args: &'a [&'b [u8]]) -> &'a [&'b [u8]] {
    Scope::default().enter(args).1
}

/// Parses a database number.
///
/// # Errors
/// The error reply of `SELECT` if the number is invalid.
pub fn database_of(text: &[u8]) -> Result<u8, &'static str> {
    let number = decimal::read(text).ok_or("ERR value is not an integer or out of range")?;
    if i32::try_from(number).is_err() {
        return Err("ERR value is out of range, value must between -2147483648 and 2147483647");
    }
    u8::try_from(number).ok().filter(|&it| it < DATABASES).ok_or("ERR DB index is out of range")
}

/// Parses the two database numbers of `SWAPDB`.
///
/// # Errors
/// The error reply of `SWAPDB`. Like Redis, this parses both numbers before checking their range.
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
