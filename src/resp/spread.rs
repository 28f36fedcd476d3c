//! `MGET`, `MSET`, `DEL`, `UNLINK`, `EXISTS` and `TOUCH` on keys of several slots, for clients that know of none:
//! each slot's part is carried out by itself.
//!
//! Of each key the answer is linearizable; of all together it is no moment's, and others may see some parts
//! done and others not yet. If some were carried out and others not, that is said.

use sunstar_base::Slot;
use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use super::answers::write_array;
use super::connection::{Connection, Way};
use super::errand::{Errand, Step, Steps};
use super::gateway::Gateway;
use super::table::{Args, Command, Verdict};

/// What the replies of the parts become together.
#[derive(Debug)]
enum Sum {
    /// `+OK`.
    Done,
    /// The number of all.
    Number(i64),
    /// The values, each in the place of its key.
    Values(Vec<Reply>),
}

impl Sum {
    /// Of a command that may be carried out slot by slot.
    fn of(command: &Command, keys: usize) -> Option<Self> {
        Some(match command.name {
            "mset" => Self::Done,
            "del" | "exists" | "touch" | "unlink" => Self::Number(0),
            "mget" => Self::Values(vec![Reply::Null; keys]),
            _ => return None,
        })
    }
}

/// One such command.
#[derive(Debug)]
struct Spread {
    /// Of each part, which of the command's keys it has.
    parts: Vec<Vec<usize>>,
    sum: Sum,
    writes: bool,
    /// Whether a part was carried out.
    is_begun: bool,
    /// Of the parts that were not, or not certainly.
    error: Option<String>,
}

impl Gateway {
    /// Carries a command out slot by slot; `None` if that cannot be said to be the same.
    pub(super) fn spread(
        &mut self,
        state: &mut Connection,
        (command, way): (&'static Command, Way),
        args: Args<'_>,
    ) -> Option<Verdict> {
        let [keys] = command.keys else { return None };
        let width = usize::try_from(keys.step).ok()?;
        let count = (args.len() - 1) / width;
        let sum = Sum::of(command, count)?;
        if !(args.len() - 1).is_multiple_of(width) {
            let error = format!("ERR wrong number of arguments for '{}' command", command.name);
            return Some(self.reject(state, command, &error));
        }
        let mut slots: Vec<(Slot, Vec<usize>)> = Vec::new();
        for position in 0..count {
            let slot = Slot::of_key(args.at(1 + position * width));
            match slots.binary_search_by_key(&slot, |(slot, _)| *slot) {
                Ok(at) => slots[at].1.push(position),
                Err(at) => slots.insert(at, (slot, vec![position])),
            }
        }
        let name = command.name.to_ascii_uppercase();
        let parts = slots.iter().map(|(_, positions)| positions.clone()).collect();
        let writes = way != Way::Read;
        let errand = Spread { parts, sum, writes, is_begun: false, error: None };
        Some(self.send_out(state, (command, way), errand, |steps| {
            for ((slot, positions), part) in slots.iter().zip(0..) {
                let own = positions.iter().flat_map(|position| {
                    (0..width).map(move |offset| args.at(1 + position * width + offset))
                });
                let (step, words) = (Step { slot: *slot, part }, [name.as_bytes()].into_iter());
                if writes {
                    steps.write(step, words.chain(own));
                } else {
                    steps.read(step, words.chain(own));
                }
            }
        }))
    }
}

impl Errand for Spread {
    fn take(&mut self, step: Step, outcome: Result<Reply, String>, _: &mut Steps<'_>) {
        match (outcome, &mut self.sum) {
            (Ok(Reply::Integer(own)), Sum::Number(all)) => *all += own,
            (Ok(Reply::Array(own)), Sum::Values(all)) => {
                for (position, value) in self.parts[step.part as usize].iter().zip(own) {
                    all[*position] = value;
                }
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                // What may have happened outweighs what has not.
                if self.error.is_none() || error.starts_with("UNCERTAIN") {
                    self.error = Some(error);
                }
                return;
            }
        }
        self.is_begun = true;
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match (&self.error, &self.sum) {
            (Some(error), _) if self.writes && self.is_begun => {
                writer.error(&format!("UNCERTAIN carried out for some of the keys only: {error}"));
            }
            (Some(error), _) => writer.error(error),
            (None, Sum::Done) => writer.ok(),
            (None, Sum::Number(number)) => writer.integer(*number),
            (None, Sum::Values(values)) => write_array(values, writer),
        }
    }
}
