//! The arguments of `XREAD` and `XREADGROUP`.

use sunstar_commands::Id;

use crate::calls::arguments::{integer, is, magnitude};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::{Args, number};
use crate::commands::collections::pops::deadline_after;

/// Without `COUNT`, the streams share about this many bytes. Otherwise a reader that is far behind could never catch up.
const UNCOUNTED_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Query<'a> {
    /// The most entries of each stream.
    pub(super) count: usize,
    pub(super) deadline: Option<u64>,
    /// The names of the group and the consumer.
    pub(super) reader: Option<[&'a [u8]; 2]>,
    /// `NOACK`: new entries do not become pending.
    pub(super) forgets: bool,
    /// `CLAIM`: pending entries that have been idle for this long come first.
    pub(super) idle_ms: Option<u64>,
    pub(super) keys: &'a [&'a [u8]],
    pub(super) ids: &'a [&'a [u8]],
}

impl<'a> Query<'a> {
    pub(super) fn read(space: &Keyspace<'_>, args: Args<'a>) -> Result<Self, Failure> {
        let (mut query, mut rest) = (Self { count: usize::MAX, ..Self::default() }, &args.all[1..]);
        while !matches!(rest, [word, _, ..] if is(word, "STREAMS")) {
            rest = &rest[query.read_option(space, args.id(), rest)?..];
        }
        (query.keys, query.ids) = rest[1..].split_at((rest.len() - 1) / 2);
        if query.keys.len() != query.ids.len() {
            let (name, sign) = (args.command.name, if args.id() == Id::XREAD { '$' } else { '>' });
            return Err(worded(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{sign}' must be specified."
            )));
        }
        Ok(query)
    }

    /// The bytes of one stream after which no entry is added, given `room` for all streams.
    pub(super) fn bytes_max(&self, room: usize) -> usize {
        if self.count < usize::MAX {
            usize::MAX
        } else {
            (room.min(UNCOUNTED_BYTES) / self.keys.len()).max(1)
        }
    }

    /// Parses one option, and returns how many words it has.
    fn read_option(
        &mut self,
        space: &Keyspace<'_>,
        id: Id,
        words: &[&'a [u8]],
    ) -> Result<usize, Failure> {
        let check_grouped = |option: &str| match id {
            Id::XREAD => Err(worded(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
            _ => Ok(()),
        };
        match *words {
            [word, given, ..] if is(word, "COUNT") => {
                self.count =
                    Some(integer(given)?).filter(|&it| it > 0).map_or(usize::MAX, magnitude);
                Ok(2)
            }
            [word, timeout, ..] if is(word, "BLOCK") => {
                let millis = number::integer(timeout)
                    .ok_or(fixed("ERR timeout is not an integer or out of range"))?;
                self.deadline = Some(deadline_after(millis, space.now())?);
                Ok(2)
            }
            [word, group, consumer, ..] if is(word, "GROUP") => {
                check_grouped("GROUP")?;
                self.reader = Some([group, consumer]);
                Ok(3)
            }
            [word, ..] if is(word, "NOACK") => {
                check_grouped("NOACK")?;
                self.forgets = true;
                Ok(1)
            }
            [word, idle, ..] if is(word, "CLAIM") && space.rules().has_consumer_groups() => {
                check_grouped("CLAIM")?;
                let idle = number::integer(idle)
                    .ok_or(fixed("ERR min-idle-time is not an integer or out of range"))?;
                let negative = |_| fixed("ERR min-idle-time must be a positive integer");
                self.idle_ms = Some(idle.try_into().map_err(negative)?);
                Ok(2)
            }
            _ => Err(SYNTAX),
        }
    }
}
