//! The arguments of `XREAD` and `XREADGROUP`.

use sunstar_commands::Id;

use super::options::take_value;
use crate::calls::arguments::{abs_usize, arg_eq, parse_int};
use crate::calls::failure::{SYNTAX, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, number};
use crate::commands::collections::pops::parse_block_deadline;

/// The approximate reply size limit without `COUNT`. Otherwise a reader that is far behind could never catch up.
const REPLY_BYTES_WITHOUT_COUNT: usize = 64 << 20;

#[derive(Default)]
pub(super) struct ReadQuery<'a> {
    pub(super) limit: usize,
    pub(super) deadline: Option<u64>,
    pub(super) group_and_consumer: Option<[&'a [u8]; 2]>,
    /// `NOACK`: new entries do not become pending.
    pub(super) no_ack: bool,
    /// `CLAIM`: pending entries that have been idle for this long come first.
    pub(super) claim_idle_ms: Option<u64>,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) ids: &'a [&'a [u8]],
}

impl<'a> ReadQuery<'a> {
    pub(super) fn parse(space: &Keyspace<'_>, args: Args<'a>) -> Outcome<Self> {
        let (mut query, mut rest) = (Self { limit: usize::MAX, ..Self::default() }, &args.all[1..]);
        while !matches!(rest, [word, _, ..] if arg_eq(word, "STREAMS")) {
            query.parse_option(space, args.id(), &mut rest)?;
        }
        (query.keys, query.ids) = rest[1..].split_at((rest.len() - 1) / 2);
        if query.keys.len() != query.ids.len() {
            let (name, special_id) =
                (args.command.name, if args.id() == Id::XREAD { '$' } else { '>' });
            return Err(owned_error(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{special_id}' must be specified."
            )));
        }
        Ok(query)
    }

    /// Returns the reply size at which reading one stream stops, given `total_bytes` bytes for all streams.
    pub(super) fn stream_bytes_max(&self, total_bytes: usize) -> usize {
        if self.limit < usize::MAX {
            return usize::MAX;
        }
        (total_bytes.min(REPLY_BYTES_WITHOUT_COUNT) / self.keys.len()).max(1)
    }

    fn parse_option(&mut self, space: &Keyspace<'_>, id: Id, rest: &mut &[&'a [u8]]) -> Outcome {
        let check_grouped = |option: &str| match id {
            Id::XREAD => Err(owned_error(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
            _ => Ok(()),
        };
        let word = rest.split_off_first().ok_or(SYNTAX)?;
        if let Some(value) = take_value(word, "COUNT", rest) {
            self.limit = Some(parse_int(value)?).filter(|&it| it > 0).map_or(usize::MAX, abs_usize);
        } else if let Some(timeout) = take_value(word, "BLOCK", rest) {
            self.deadline = Some(parse_block_deadline(timeout, space.now())?);
        } else if let Some(group) = take_value(word, "GROUP", rest) {
            self.group_and_consumer = Some([group, rest.split_off_first().ok_or(SYNTAX)?]);
            check_grouped("GROUP")?;
        } else if arg_eq(word, "NOACK") {
            check_grouped("NOACK")?;
            self.no_ack = true;
        } else if space.rules().has_consumer_groups()
            && let Some(idle) = take_value(word, "CLAIM", rest)
        {
            check_grouped("CLAIM")?;
            let idle = number::to_i64(idle)
                .ok_or(static_error("ERR min-idle-time is not an integer or out of range"))?;
            let negative = |_| static_error("ERR min-idle-time must be a positive integer");
            self.claim_idle_ms = Some(idle.try_into().map_err(negative)?);
        } else {
            return Err(SYNTAX);
        }
        Ok(())
    }
}
