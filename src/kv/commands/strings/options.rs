//! The options of `SET`, `GETEX` and `MSETEX`.

use sunstar_commands::Id;

use super::comparison::Comparison;
use crate::calls::failure::SYNTAX;
use crate::calls::inline_args::UppercaseArg;
use crate::calls::{Args, Keyspace, Outcome};
use crate::commands::keys::expiry::{ExpiryFormat, parse_expiry};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options<'a> {
    pub(super) condition: Option<SetCondition>,
    /// The value or digest for a [`SetCondition::ValueComparison`].
    pub(super) comparison_operand: &'a [u8],
    pub(super) returns_old_value: bool,
    pub(super) keep_ttl: bool,
    pub(super) persist: bool,
    /// The expiry option's format, and its two arguments (such as `EX` and `10`).
    pub(super) expiry: Option<(ExpiryFormat, [&'a [u8]; 2])>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SetCondition {
    Absent,
    Present,
    ValueComparison(Comparison),
}

impl<'a> Options<'a> {
    /// Parses the options from argument `first` on. If an option is repeated, the last value wins.
    pub(super) fn parse(space: &Keyspace<'_>, args: Args<'a>, first: usize) -> Outcome<Self> {
        let (mut options, mut words) = (Self::default(), args.all[first..].iter().copied());
        let (is_set, stores) = (args.id() == Id::SET, args.id() != Id::GETEX);
        while let Some(word) = words.next() {
            match &*UppercaseArg::new(word) {
                b"NX" if stores => options.set_condition(SetCondition::Absent)?,
                b"XX" if stores => options.set_condition(SetCondition::Present)?,
                b"GET" if is_set => options.returns_old_value = true,
                b"KEEPTTL" if stores && options.expiry.is_none() => options.keep_ttl = true,
                b"PERSIST" if !stores && options.expiry.is_none() => options.persist = true,
                name if let Some(form) = ExpiryFormat::from_option(name) => {
                    let clashes =
                        |(earlier, _)| earlier != form || !space.has_redis_compatible_replies();
                    if options.keep_ttl || options.persist || options.expiry.is_some_and(clashes) {
                        return Err(SYNTAX);
                    }
                    options.expiry = Some((form, [word, words.next().ok_or(SYNTAX)?]));
                }
                name if is_set && space.rules().has_newer_options() => {
                    let comparison = Comparison::parse(name).ok_or(SYNTAX)?;
                    options.set_condition(SetCondition::ValueComparison(comparison))?;
                    options.comparison_operand = words.next().ok_or(SYNTAX)?;
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }

    fn set_condition(&mut self, condition: SetCondition) -> Outcome {
        if *self.condition.get_or_insert(condition) == condition { Ok(()) } else { Err(SYNTAX) }
    }

    /// Returns the expiry in log time, if one is given. `name`: the command's name, for an error.
    pub(super) fn expiry(&self, space: &Keyspace<'_>, name: &[u8]) -> Outcome<Option<u64>> {
        self.expiry.map(|(form, [_, number])| parse_expiry(space, form, number, name)).transpose()
    }
}
