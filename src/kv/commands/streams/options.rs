//! The options of the commands that remove entries.

use sunstar_base::Rules;
use sunstar_commands::Id;
use sunstar_rdb::StreamId;

use super::ids::{self, NewId};
use crate::calls::arguments::{integer, is};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded};
use crate::calls::{Args, Outcome};

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
pub(super) struct Options {
    pub(super) keep: Option<Keep>,
    pub(super) is_approximate: bool,
    pub(super) limit: Option<usize>,
    pub(super) policy: Option<Policy>,
    pub(super) needs_stream: bool,
    pub(super) id: Option<NewId>,
}

#[derive(Clone, Copy)]
pub(super) enum Keep {
    Newest(usize),
    From(StreamId),
}

/// What removing an entry means for the consumer groups.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Policy {
    /// The entry's ID stays pending wherever it is.
    #[default]
    KeepReferences,
    /// The entry counts as acknowledged in all groups.
    DeleteReferences,
    /// The entry stays unless all groups have read and acknowledged it.
    Acknowledged,
}

impl Policy {
    pub(super) fn named(word: &[u8]) -> Option<Self> {
        let all = [
            ("KEEPREF", Self::KeepReferences),
            ("DELREF", Self::DeleteReferences),
            ("ACKED", Self::Acknowledged),
        ];
        all.into_iter().find(|it| is(word, it.0)).map(|it| it.1)
    }
}

impl Options {
    /// Parses the options, and also returns the arguments after the ID.
    pub(super) fn read(args: Args<'_>, rules: Rules) -> Result<(Self, &[&[u8]]), Failure> {
        let (mut options, mut rest, adds) =
            (Self::default(), &args.all[2..], args.id() == Id::XADD);
        while options.id.is_none()
            && let Some(word) = rest.split_off_first()
        {
            if (is(word, "MAXLEN") || is(word, "MINID")) && !rest.is_empty() {
                options.read_threshold(word, &mut rest)?;
            } else if let Some(limit) = value_of(word, "LIMIT", &mut rest) {
                options.limit = Some(natural(limit, "ERR The LIMIT argument must be >= 0.")?);
            } else if options.policy.is_none()
                && rules.trims_like_redis()
                && let Some(policy) = Policy::named(word)
            {
                options.policy = Some(policy);
            } else if !adds {
                return Err(SYNTAX);
            } else if is(word, "NOMKSTREAM") {
                options.needs_stream = true;
            } else {
                options.id = Some(NewId::read(word)?);
            }
        }
        Err(syntax(match (options.keep, options.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if !adds => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !options.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok((options, rest)),
        }))
    }

    fn read_threshold(&mut self, word: &[u8], rest: &mut &[&[u8]]) -> Outcome {
        if self.keep.is_some() {
            return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
        }
        if let [sign @ (b"~" | b"="), _, ..] = **rest {
            (self.is_approximate, *rest) = (sign == b"~", &rest[1..]);
        }
        let threshold = rest.split_off_first().ok_or(SYNTAX)?;
        self.keep = Some(if is(word, "MAXLEN") {
            Keep::Newest(natural(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Keep::From(ids::read(threshold, 0)?)
        });
        Ok(())
    }
}

pub(super) fn natural(text: &[u8], if_negative: &'static str) -> Result<usize, Failure> {
    usize::try_from(integer(text)?).map_err(|_| fixed(if_negative))
}

fn syntax(reason: &str) -> Failure {
    worded(format!("ERR syntax error, {reason}"))
}

/// Takes the option's value from `rest`, if `word` is that option and a value follows.
pub(super) fn value_of<'a>(word: &[u8], option: &str, rest: &mut &[&'a [u8]]) -> Option<&'a [u8]> {
    if is(word, option) { rest.split_off_first().copied() } else { None }
}
