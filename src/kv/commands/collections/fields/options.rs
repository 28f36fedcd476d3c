//! Parses the arguments of the hash field TTL commands. Errors match the first Redis version with each command, except
//! that options may also follow the fields, as in Redis 8.

use sunstar_commands::Id;
use sunstar_txn::envelope::CallArgs;

use crate::calls::arguments::{arg_eq, parse_at_least, parse_int};
use crate::calls::failure::{Failure, SYNTAX, invalid_expiry, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome};
use crate::commands::keys::expiry::{ExpireConditions, ExpiryFormat};

/// The latest field expiry that Redis accepts, in Unix milliseconds.
const EXPIRY_MS_MAX: i64 = (1 << 46) - 1;

const MISSING_FIELDS_ERROR: Failure =
    static_error("ERR Mandatory argument FIELDS is missing or not at the right position");
const FIELD_COUNT_ERROR: Failure =
    static_error("ERR The `numfields` parameter must match the number of arguments");
const TOO_FEW_ARGUMENTS: Failure = static_error("ERR wrong number of arguments");

#[derive(Clone, Copy)]
pub(super) enum TtlChange {
    Keep,
    Persist,
    ExpireAt(u64),
    /// The deadline has passed, so the field is removed.
    Expired,
}

/// The arguments of the `HEXPIRE` family.
pub(super) struct ExpireArgs<'a> {
    /// When the fields expire, by the clock of the key's slot.
    pub(super) deadline: i64,
    pub(super) conditions: ExpireConditions,
    pub(super) fields: CallArgs<'a>,
}

/// The arguments of `HGETEX` and `HSETEX`.
#[derive(Default)]
pub(super) struct FieldOptions<'a> {
    pub(super) ttl_change: Option<TtlChange>,
    /// The arguments that name the hash fields. For `HSETEX`, each field is followed by its value.
    pub(super) field_args: CallArgs<'a>,
    /// Whether the key must exist (Valkey's `XX`) or must not (`NX`).
    pub(super) must_key_exist: Option<bool>,
    /// Whether all fields must exist (`FXX`) or none may (`FNX`).
    pub(super) must_fields_exist: Option<bool>,
}

/// Returns the fields of `command key FIELDS numfields field…`.
pub(crate) fn parse_fields(args: CallArgs<'_>) -> Outcome<CallArgs<'_>> {
    if !arg_eq(args[2], "FIELDS") {
        return Err(MISSING_FIELDS_ERROR);
    }
    let count = parse_at_least(1, args[3], "ERR Number of fields must be a positive integer")?;
    Some(&args[4..]).filter(|fields| fields.len() == count).ok_or(FIELD_COUNT_ERROR)
}

impl TtlChange {
    pub(super) fn from_deadline(moment: i64, space: &Keyspace<'_>) -> Self {
        if moment <= space.now() { Self::Expired } else { Self::ExpireAt(moment.cast_unsigned()) }
    }
}

impl<'a> ExpireArgs<'a> {
    pub(super) fn parse(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let deadline = parse_time(space, ExpiryFormat::for_command(args.id()), args[2], args[0])?;
        let before = ExpireConditions::from_option(args[3]);
        let [label, count, rest @ ..] = &args.all[3 + usize::from(before.is_some())..] else {
            unreachable!("the arity is checked")
        };
        if !arg_eq(label, "FIELDS") {
            return Err(MISSING_FIELDS_ERROR);
        }
        let count = parse_at_least(1, count, "ERR Parameter `numFields` should be greater than 0")?;
        let (fields, after) = rest.split_at_checked(count).ok_or(FIELD_COUNT_ERROR)?;
        let conditions = match (before, after) {
            (_, []) => before.unwrap_or_default(),
            (None, [word]) => ExpireConditions::from_option(word).ok_or(FIELD_COUNT_ERROR)?,
            _ => return Err(FIELD_COUNT_ERROR),
        };
        Ok(Self { deadline, conditions, fields })
    }
}

impl<'a> FieldOptions<'a> {
    pub(super) fn parse(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let sets = args.id() == Id::HSETEX;
        let (mut options, mut words) = (Self::default(), &args.all[2..]);
        while let Some(&word) = words.split_off_first() {
            // Only 8 bytes are uppercased: no option is longer, and a misplaced value may be large.
            let name = word[..word.len().min(8)].to_ascii_uppercase();
            match (&name[..], sets) {
                (b"FIELDS", _) if !options.field_args.is_empty() => {
                    return Err(static_error("ERR FIELDS keyword specified multiple times"));
                }
                (b"FIELDS", _) => options.field_args = take_field_args(&mut words, sets)?,
                (b"FNX" | b"FXX", true) if options.must_fields_exist.is_some() => {
                    return Err(static_error(
                        "ERR Only one of FXX or FNX arguments can be specified",
                    ));
                }
                (b"FNX" | b"FXX", true) => options.must_fields_exist = Some(name == b"FXX"),
                (b"NX" | b"XX", true) if options.must_key_exist.is_some() => return Err(SYNTAX),
                (b"NX" | b"XX", true) => options.must_key_exist = Some(name == b"XX"),
                (b"KEEPTTL", true) => *options.vacant_ttl_change(sets)? = Some(TtlChange::Keep),
                (b"PERSIST", false) => *options.vacant_ttl_change(sets)? = Some(TtlChange::Persist),
                _ => {
                    let form =
                        ExpiryFormat::from_option(&name).ok_or_else(|| unknown_argument(word))?;
                    let ttl_change = options.vacant_ttl_change(sets)?;
                    let time =
                        words.split_off_first().ok_or(static_error("ERR missing expire time"))?;
                    let deadline = parse_time(space, form, time, args[0])?;
                    *ttl_change = Some(TtlChange::from_deadline(deadline, space));
                }
            }
        }
        if options.field_args.is_empty() {
            return Err(static_error("ERR missing FIELDS argument"));
        }
        Ok(options)
    }

    /// Returns `ttl_change` for the caller to fill in. Fails if the command has already given a TTL option.
    const fn vacant_ttl_change(&mut self, sets: bool) -> Outcome<&mut Option<TtlChange>> {
        match self.ttl_change {
            None => Ok(&mut self.ttl_change),
            Some(_) if sets => Err(static_error(
                "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
            )),
            Some(_) => Err(static_error(
                "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
            )),
        }
    }
}

/// Consumes `numfields` and the fields, or field-value pairs, that follow it.
fn take_field_args<'a>(words: &mut CallArgs<'a>, are_pairs: bool) -> Outcome<CallArgs<'a>> {
    let [count, _, ..] = **words else { return Err(TOO_FEW_ARGUMENTS) };
    let count = parse_at_least(1, count, "ERR invalid number of fields")?;
    *words = &words[1..];
    words.split_off(..count.saturating_mul(1 + usize::from(are_pairs))).ok_or(TOO_FEW_ARGUMENTS)
}

fn parse_time(space: &Keyspace<'_>, form: ExpiryFormat, text: &[u8], name: &[u8]) -> Outcome<i64> {
    let number = parse_int(text)?;
    if number < 0 {
        return Err(static_error("ERR invalid expire time, must be >= 0"));
    }
    let deadline = form.to_deadline(number, space);
    let deadline = deadline
        .filter(|deadline| deadline.saturating_add(space.wall_offset_ms()) <= EXPIRY_MS_MAX);
    deadline.ok_or_else(|| invalid_expiry(name))
}

fn unknown_argument(word: &[u8]) -> Failure {
    let shown = String::from_utf8_lossy(&word[..word.len().min(128)]);
    owned_error(format!("ERR unknown argument: {shown}"))
}
