//! The options of `SET`, `GETEX` and `MSETEX`.

use sunstar_commands::Id;

use super::comparison::Comparison;
use crate::calls::Args;
use crate::calls::failure::{Failure, SYNTAX};
use crate::calls::keyspace::Keyspace;
use crate::calls::words::Keyword;
use crate::commands::keys::lifetimes::{Until, expiry_of};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options<'a> {
    pub(super) condition: Option<Condition>,
    /// What [`Condition::Compares`] compares with.
    pub(super) operand: &'a [u8],
    pub(super) get: bool,
    pub(super) keep: bool,
    pub(super) persist: bool,
    /// The expiry, and the two words that give it.
    pub(super) until: Option<(Until, [&'a [u8]; 2])>,
}

/// What must hold of a key for it to be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Absent,
    Present,
    Compares(Comparison),
}

impl<'a> Options<'a> {
    /// Reads the arguments from `first` on. Of an option that is repeated, the last one counts.
    pub(super) fn read(
        space: &Keyspace<'_>,
        args: Args<'a>,
        first: usize,
    ) -> Result<Self, Failure> {
        let (mut options, mut words) = (Self::default(), args.all[first..].iter().copied());
        let (is_set, stores) = (args.id() == Id::SET, args.id() != Id::GETEX);
        while let Some(word) = words.next() {
            match &*Keyword::of(word) {
                b"NX" if stores => options.require(Condition::Absent)?,
                b"XX" if stores => options.require(Condition::Present)?,
                b"GET" if is_set => options.get = true,
                b"KEEPTTL" if stores && options.until.is_none() => options.keep = true,
                b"PERSIST" if !stores && options.until.is_none() => options.persist = true,
                name if let Some(until) = Until::named(name) => {
                    let clashes = |(held, _)| held != until || !space.has_corrected_replies();
                    if options.keep || options.persist || options.until.is_some_and(clashes) {
                        return Err(SYNTAX);
                    }
                    options.until = Some((until, [word, words.next().ok_or(SYNTAX)?]));
                }
                name if is_set && space.rules().has_newer_options() => {
                    options.require(Condition::Compares(Comparison::named(name).ok_or(SYNTAX)?))?;
                    options.operand = words.next().ok_or(SYNTAX)?;
                }
                _ => return Err(SYNTAX),
            }
        }
        Ok(options)
    }

    fn require(&mut self, condition: Condition) -> Result<(), Failure> {
        if *self.condition.get_or_insert(condition) == condition { Ok(()) } else { Err(SYNTAX) }
    }

    /// The expiry in log time, if one is given. `name`: the command's name, for an error.
    pub(super) fn expiry(&self, space: &Keyspace<'_>, name: &[u8]) -> Result<Option<u64>, Failure> {
        self.until.map(|(until, [_, number])| expiry_of(space, until, number, name)).transpose()
    }
}
