//! Holds the outcome of a script that has published, until all nodes have its messages.
//!
//! A script's messages leave from its group's leader. The connection's next message may leave from another core or node,
//! and would overtake them. So the connection waits, and no other does.
//!
//! The later outcomes of its pipeline are held too, because one of them may start a script in another group.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::{ConnectionId, Index, Micros, Time};
use sunstar_client::core::Core;
use sunstar_client::{Applied, Completion, Outcome, Place};
use sunstar_commands::script_notes::CommandPlace;
use sunstar_wire::retries::Timeout;

/// The longest wait without a note from the leader, for when a node hangs or a note is lost. A delivery over a new link
/// takes six round trips. This stays below a transaction's lease, because a script across groups keeps its locks meanwhile.
const DELIVERY_WAIT_MAX: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct HeldReplies {
    /// The commands whose messages are on their way.
    publishers: BTreeMap<CommandPlace, Publisher>,
    /// The newest of `publishers` that each connection waits for.
    awaited_by_connection: BTreeMap<ConnectionId, CommandPlace>,
    /// No publisher's wait ends before this time. `None` if there is no publisher.
    deadline: Option<Time>,
}

#[derive(Debug)]
struct Publisher {
    deadline: Time,
    /// The command's own outcome and those behind it.
    held: Vec<HeldOutcome>,
}

#[derive(Debug)]
pub(crate) struct HeldOutcome {
    completion: Completion<'static>,
    buffer: Vec<u8>,
    /// Where the outcome's value is in `buffer`.
    value: Range<usize>,
}

impl HeldOutcome {
    /// Takes over the value's buffer if it was fetched in pieces. Call it before polling `client` again.
    pub(crate) fn take_long_value(&mut self, client: &mut Core) {
        if let Some(long) = client.take_long_value() {
            (self.buffer, self.value) = long;
        }
    }
}

impl HeldReplies {
    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.deadline.is_none()
    }

    /// Records that a command has published. Its outcome comes next. If it is known already, its messages are still
    /// on their way, so its wait and those of its group's earlier commands begin anew.
    pub(crate) fn add_publisher(&mut self, place: CommandPlace, now: Time) {
        let deadline = now + DELIVERY_WAIT_MAX;
        if self.publishers.contains_key(&place) {
            let renewed = self.publishers.range_mut(up_to(place));
            return renewed.for_each(|(_, publisher)| publisher.deadline = deadline);
        }
        self.publishers.insert(place, Publisher { deadline, held: Vec::new() });
        self.deadline.get_or_insert(deadline);
    }

    /// Keeps a copy of an outcome if it has to wait. `connection` is `None` for a step of a shared commit.
    #[inline(never)]
    pub(crate) fn maybe_hold(
        &mut self,
        completion: &Completion<'_>,
        connection: Option<ConnectionId>,
    ) -> Option<&mut HeldOutcome> {
        let &Completion { ticket, outcome, evidence } = completion;
        let (outcome, value) = match outcome {
            Outcome::Applied(Applied { effect, number, value, place }) => {
                (Outcome::Applied(Applied { effect, number, value: &[], place }), value)
            }
            Outcome::Rejected(reason) => (Outcome::Rejected(reason), &[][..]),
            Outcome::Unknown(doubt) => (Outcome::Unknown(doubt), &[][..]),
        };
        // A read has the place of the last entry before it, but no session.
        let Place { group, index, position } = evidence.place;
        let own = Some((group, index, position))
            .filter(|place| evidence.session.0 != 0 && self.publishers.contains_key(place));
        let place = own.or_else(|| self.awaited_by_connection.get(&connection?).copied())?;
        self.awaited_by_connection.extend(connection.map(|it| (it, place)));
        let publisher = self.publishers.get_mut(&place).expect("only publishers are awaited");
        // A copy of a long value would stall the core, so the caller moves it.
        let buffer = if value.len() > CLIENT_FRAME_BODY_MAX { Vec::new() } else { value.to_vec() };
        let (completion, value) = (Completion { ticket, outcome, evidence }, 0..buffer.len());
        publisher.held.push(HeldOutcome { completion, buffer, value });
        publisher.held.last_mut()
    }

    /// Gives `client` the outcomes that have waited for the messages of `last`, or for earlier ones of its group.
    pub(crate) fn release_up_to(&mut self, last: CommandPlace, client: &mut Core) {
        let delivered = up_to(last);
        self.awaited_by_connection.retain(|_, place| !delivered.contains(place));
        for (_, publisher) in self.publishers.extract_if(delivered, |_, _| true) {
            for HeldOutcome { completion, buffer, value } in publisher.held {
                client.complete_again(completion, buffer, value);
            }
        }
        self.deadline.take_if(|_| self.publishers.is_empty());
    }

    /// Ends the waits that have taken too long.
    pub(crate) fn tick(&mut self, now: Time, client: &mut Core) {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        while let Some((&last, _)) = self.publishers.iter().rfind(|(_, it)| it.deadline <= now) {
            Timeout::Publish.count();
            self.release_up_to(last, client);
        }
        self.deadline = self.publishers.values().map(|it| it.deadline).min();
    }
}

/// Returns the places of a command and of its group's earlier ones.
const fn up_to(last: CommandPlace) -> RangeInclusive<CommandPlace> {
    (last.0, Index::ZERO, 0)..=last
}
