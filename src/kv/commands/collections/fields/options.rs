//! The arguments of the commands on fields and their lifetimes. The errors are those of the first Redis that has the command,
//! except that options may also follow the fields, as in Redis 8.

use sunstar_commands::Id;
use sunstar_txn::envelope::Words;

use crate::calls::Args;
use crate::calls::arguments::{at_least, integer, is};
use crate::calls::failure::{Failure, SYNTAX, fixed, invalid_expiry, worded};
use crate::calls::keyspace::Keyspace;
use crate::commands::keys::lifetimes::{Conditions, Until};

/// The latest date that Redis accepts, in milliseconds.
const DATE_MAX: i64 = (1 << 46) - 1;

const NO_FIELDS: Failure =
    fixed("ERR Mandatory argument FIELDS is missing or not at the right position");
const WRONG_COUNT: Failure =
    fixed("ERR The `numfields` parameter must match the number of arguments");
const TOO_FEW: Failure = fixed("ERR wrong number of arguments");

/// What becomes of a field's deadline.
#[derive(Clone, Copy)]
pub(super) enum Lifetime {
    Kept,
    Endless,
    Until(u64),
    /// The deadline has passed, so the field is removed.
    Over,
}

/// The arguments of the `HEXPIRE` family.
pub(super) struct Expire<'a> {
    /// The deadline, in the slot's time.
    pub(super) moment: i64,
    pub(super) conditions: Conditions,
    pub(super) fields: Words<'a>,
}

/// The arguments of `HGETEX` and `HSETEX`.
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) lifetime: Option<Lifetime>,
    /// Fields, or for `HSETEX` fields and values.
    pub(super) items: Words<'a>,
    /// Valkey's `XX` or `NX`.
    pub(super) key_exists: Option<bool>,
    /// `FXX` or `FNX`.
    pub(super) fields_exist: Option<bool>,
}

/// The fields of `command key FIELDS numfields field…`.
pub(crate) fn fields_of(args: Words<'_>) -> Result<Words<'_>, Failure> {
    if !is(args[2], "FIELDS") {
        return Err(NO_FIELDS);
    }
    let count = at_least(1, args[3], "ERR Number of fields must be a positive integer")?;
    Some(&args[4..]).filter(|fields| fields.len() == count).ok_or(WRONG_COUNT)
}

impl Lifetime {
    pub(super) fn until(moment: i64, space: &Keyspace<'_>) -> Self {
        if moment <= space.now() { Self::Over } else { Self::Until(moment.cast_unsigned()) }
    }
}

impl<'a> Expire<'a> {
    pub(super) fn read(space: &Keyspace<'_>, args: Args<'a>) -> Result<Self, Failure> {
        let moment = moment_of(space, Until::of_command(args.id()), args[2], args[0])?;
        let before = Conditions::of_word(args[3]);
        let [label, count, rest @ ..] = &args.all[3 + usize::from(before.is_some())..] else {
            unreachable!("the arity is checked")
        };
        if !is(label, "FIELDS") {
            return Err(NO_FIELDS);
        }
        let count = at_least(1, count, "ERR Parameter `numFields` should be greater than 0")?;
        let (fields, after) = rest.split_at_checked(count).ok_or(WRONG_COUNT)?;
        let conditions = match (before, after) {
            (_, []) => before.unwrap_or_default(),
            (None, [word]) => Conditions::of_word(word).ok_or(WRONG_COUNT)?,
            _ => return Err(WRONG_COUNT),
        };
        Ok(Self { moment, conditions, fields })
    }
}

impl<'a> Options<'a> {
    pub(super) fn read(space: &Keyspace<'_>, args: Args<'a>) -> Result<Self, Failure> {
        let sets = args.id() == Id::HSETEX;
        let (mut options, mut words) = (Self::default(), &args.all[2..]);
        while let Some(&word) = words.split_off_first() {
            // No option is longer, and a value in the wrong place may be.
            let name = word[..word.len().min(8)].to_ascii_uppercase();
            match (&name[..], sets) {
                (b"FIELDS", _) if !options.items.is_empty() => {
                    return Err(fixed("ERR FIELDS keyword specified multiple times"));
                }
                (b"FIELDS", _) => options.items = take_items(&mut words, sets)?,
                (b"FNX" | b"FXX", true) if options.fields_exist.is_some() => {
                    return Err(fixed("ERR Only one of FXX or FNX arguments can be specified"));
                }
                (b"FNX" | b"FXX", true) => options.fields_exist = Some(name == b"FXX"),
                (b"NX" | b"XX", true) if options.key_exists.is_some() => return Err(SYNTAX),
                (b"NX" | b"XX", true) => options.key_exists = Some(name == b"XX"),
                (b"KEEPTTL", true) => *options.vacancy(sets)? = Some(Lifetime::Kept),
                (b"PERSIST", false) => *options.vacancy(sets)? = Some(Lifetime::Endless),
                _ => {
                    let until = Until::named(&name).ok_or_else(|| unknown(word))?;
                    let lifetime = options.vacancy(sets)?;
                    let time = words.split_off_first().ok_or(fixed("ERR missing expire time"))?;
                    *lifetime =
                        Some(Lifetime::until(moment_of(space, until, time, args[0])?, space));
                }
            }
        }
        if options.items.is_empty() {
            return Err(fixed("ERR missing FIELDS argument"));
        }
        Ok(options)
    }

    /// The place for the lifetime. Fails if an earlier option has given one.
    const fn vacancy(&mut self, sets: bool) -> Result<&mut Option<Lifetime>, Failure> {
        match self.lifetime {
            None => Ok(&mut self.lifetime),
            Some(_) if sets => Err(fixed(
                "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
            )),
            Some(_) => Err(fixed(
                "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
            )),
        }
    }
}

/// Takes `numfields` and that many fields, or pairs.
fn take_items<'a>(words: &mut Words<'a>, are_pairs: bool) -> Result<Words<'a>, Failure> {
    let [count, _, ..] = **words else { return Err(TOO_FEW) };
    let count = at_least(1, count, "ERR invalid number of fields")?;
    *words = &words[1..];
    words.split_off(..count.saturating_mul(1 + usize::from(are_pairs))).ok_or(TOO_FEW)
}

fn moment_of(space: &Keyspace<'_>, until: Until, text: &[u8], name: &[u8]) -> Result<i64, Failure> {
    let number = integer(text)?;
    if number < 0 {
        return Err(fixed("ERR invalid expire time, must be >= 0"));
    }
    let moment = until.moment(number, space);
    let moment = moment.filter(|moment| moment.saturating_add(space.date_ahead()) <= DATE_MAX);
    moment.ok_or_else(|| invalid_expiry(name))
}

fn unknown(word: &[u8]) -> Failure {
    worded(format!(
        "ERR unknown argument: {}",
        String::from_utf8_lossy(&word[..word.len().min(128)])
    ))
}
