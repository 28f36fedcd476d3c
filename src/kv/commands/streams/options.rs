//! The options of the commands that remove entries.

use sunstar_base::ReplayRules;
use sunstar_commands::Id;
use sunstar_rdb::StreamId;

use super::ids::{self, NewId};
use crate::calls::arguments::{arg_eq, parse_int};
use crate::calls::failure::{Failure, SYNTAX, owned_error, static_error};
use crate::calls::{Args, Outcome};

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
pub(super) struct AddTrimOptions {
    pub(super) threshold: Option<TrimThreshold>,
    pub(super) is_approximate: bool,
    pub(super) limit: Option<usize>,
    pub(super) delete_policy: Option<DeletePolicy>,
    pub(super) no_mkstream: bool,
    pub(super) id: Option<NewId>,
}

#[derive(Clone, Copy)]
pub(super) enum TrimThreshold {
    MaxLen(usize),
    MinId(StreamId),
}

/// How removing a stream entry affects the consumer groups.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum DeletePolicy {
    /// `KEEPREF`: the entry's ID stays in the groups' pending lists.
    #[default]
    KeepReferences,
    /// `DELREF`: the entry counts as acknowledged in all consumer groups.
    DeleteReferences,
    /// `ACKED`: the entry is kept unless all consumer groups have read and acknowledged it.
    OnlyIfAcknowledged,
}

impl DeletePolicy {
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [
            ("KEEPREF", Self::KeepReferences),
            ("DELREF", Self::DeleteReferences),
            ("ACKED", Self::OnlyIfAcknowledged),
        ];
        all.into_iter().find(|it| arg_eq(word, it.0)).map(|it| it.1)
    }
}

impl AddTrimOptions {
    /// Parses the options, and also returns the arguments after the ID.
    pub(super) fn parse(args: Args<'_>, rules: ReplayRules) -> Outcome<(Self, &[&[u8]])> {
        let (mut options, mut rest, adds) =
            (Self::default(), &args.all[2..], args.id() == Id::XADD);
        while options.id.is_none()
            && let Some(word) = rest.split_off_first()
        {
            if (arg_eq(word, "MAXLEN") || arg_eq(word, "MINID")) && !rest.is_empty() {
                options.parse_threshold(word, &mut rest)?;
            } else if let Some(limit) = take_value(word, "LIMIT", &mut rest) {
                options.limit = Some(parse_usize(limit, "ERR The LIMIT argument must be >= 0.")?);
            } else if options.delete_policy.is_none()
                && rules.trims_like_redis()
                && let Some(policy) = DeletePolicy::parse(word)
            {
                options.delete_policy = Some(policy);
            } else if !adds {
                return Err(SYNTAX);
            } else if arg_eq(word, "NOMKSTREAM") {
                options.no_mkstream = true;
            } else {
                options.id = Some(NewId::parse(word)?);
            }
        }
        Err(syntax_error(match (options.threshold, options.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if !adds => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !options.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok((options, rest)),
        }))
    }

    fn parse_threshold(&mut self, word: &[u8], rest: &mut &[&[u8]]) -> Outcome {
        if self.threshold.is_some() {
            return Err(syntax_error(
                "MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        if let [modifier @ (b"~" | b"="), _, ..] = **rest {
            (self.is_approximate, *rest) = (modifier == b"~", &rest[1..]);
        }
        let threshold = rest.split_off_first().ok_or(SYNTAX)?;
        self.threshold = Some(if arg_eq(word, "MAXLEN") {
            TrimThreshold::MaxLen(parse_usize(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            TrimThreshold::MinId(ids::parse(threshold, 0)?)
        });
        Ok(())
    }
}

pub(super) fn parse_usize(text: &[u8], if_negative: &'static str) -> Outcome<usize> {
    usize::try_from(parse_int(text)?).map_err(|_| static_error(if_negative))
}

fn syntax_error(reason: &str) -> Failure {
    owned_error(format!("ERR syntax error, {reason}"))
}

/// Takes the option's value from `rest`, if `word` is that option and a value follows.
pub(super) fn take_value<'a>(
    word: &[u8],
    option: &str,
    rest: &mut &[&'a [u8]],
) -> Option<&'a [u8]> {
    if arg_eq(word, option) { rest.split_off_first().copied() } else { None }
}
