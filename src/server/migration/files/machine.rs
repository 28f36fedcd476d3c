//! A group's state machine without the group: it has all slots, and a clock that stands at 0, so that nothing expires.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::stage::{Handle, Owner, Stage};
use sunstar_base::{
    GroupId, Index, SLOT_COUNT, Sequence, SessionId, Slot, SlotSet, Term, WallTime,
};
use sunstar_cli::failure::Failure;
use sunstar_client::Reply;
use sunstar_kv::{self as kv, Command, Limits, Operation, Place, SlotContent, Status};
use sunstar_rdb::{Record, Value};

use crate::target::slot_in;

/// Why a call did nothing.
#[derive(Debug)]
pub(super) enum Refusal {
    TooLarge,
    Error(String),
}

pub(super) struct Machine {
    state: kv::Machine,
    session: SessionId,
    /// Calls so far.
    count: u64,
}

const PIECE_BYTES: usize = 1 << 20;

impl Machine {
    pub(super) fn new() -> Self {
        let mut state = kv::Machine::new(GroupId(1), &SlotSet::full());
        // Nobody else waits for this machine.
        state.set_limits(Limits { work_max: u64::MAX / 4, ..Limits::STANDARD });
        state.begin_entry(Index(1), Term(1), WallTime(0));
        let session = state.open_session(0).expect("it is the only one");
        Self { state, session, count: 0 }
    }

    /// Runs a call whose keys may be in any slots, and returns the start of its reply.
    pub(super) fn call(&mut self, database: u8, call: &[u8]) -> Result<Vec<u8>, Refusal> {
        self.call_in(Slot::default(), Scope { database, is_across: true }, call)
    }

    pub(super) fn flush(&mut self, database: u8) {
        let (scope, flush) = (Scope::of(database), call_of(["FLUSHSLOT"]));
        let count = scope.around(&call_of(["COUNTSLOTS", &SLOT_COUNT.to_string()]));
        let (_, counts) = self.state.call(Slot::default(), &count).expect("it has all slots");
        let Some(Reply::Array(mut parts)) = Reply::read(&counts) else { panic!("{counts:?}") };
        let Some(Reply::Array(slots)) = parts.pop() else { panic!("{counts:?}") };
        for slot in slots.iter().filter_map(slot_in) {
            while self.call_in(slot, scope, &flush).expect("it only frees memory") != b":0\r\n" {}
        }
    }

    /// Hands over a copy of each key.
    pub(super) fn for_each(
        &self,
        mut take: impl FnMut(Record) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let image = self.state.image();
        for slot in Slot::all().filter(|&slot| image.content_hash(slot) != 0) {
            let (mut content, mut pieces) = (SlotContent::new(slot), image.pieces(slot, None));
            while let Some(piece) = pieces.next_piece(PIECE_BYTES) {
                content.apply(&piece).expect("the piece never left this process");
            }
            for database in content.databases() {
                let record = |key: &[u8], value, expiry: u64| Record {
                    database: database.into(),
                    key: Some(key.to_vec()),
                    value,
                    expiry_ms: (expiry != 0).then_some(expiry.cast_signed()),
                };
                for (key, value, expiry) in content.strings(database) {
                    take(record(key, Value::String(value.into_owned()), expiry))?;
                }
                for (key, value, expiry) in content.collections(database) {
                    take(record(key, Value::Collection(value), expiry))?;
                }
            }
        }
        Ok(())
    }

    fn call_in(&mut self, slot: Slot, scope: Scope, call: &[u8]) -> Result<Vec<u8>, Refusal> {
        const KEPT_BYTES: usize = 256;
        self.count += 1;
        let (index, sequence) = (Index(self.count + 1), Sequence(self.count));
        self.state.begin_entry(index, Term(1), WallTime(0));
        let operation = Operation::Call { slot, call: &scope.around(call) };
        let mut batch = self.state.begin_batch(self.session, sequence).expect("no time passes");
        batch.set_owner(Some(Owner::default()));
        let answer =
            batch.apply(Place { index, position: 0 }, Some(Command { sequence, operation }));
        self.state.reclaim(usize::MAX);
        let reply = answer.reply.as_deref().unwrap_or_default();
        // A long reply, such as a popped element, would stay in the state.
        if let Some(Handle { token, .. }) = Handle::read(reply) {
            return self.call_in(slot, Scope::default(), &Stage::Drop(&token).to_call());
        }
        match (answer.status, &reply[..reply.len().min(KEPT_BYTES)]) {
            (Status::Ok, [b'-', error @ ..]) => {
                Err(Refusal::Error(error.trim_ascii().escape_ascii().to_string()))
            }
            (Status::Ok, reply) => Ok(reply.to_vec()),
            (Status::ValueTooLarge, _) => Err(Refusal::TooLarge),
            (status, _) => Err(Refusal::Error(format!("{status:?}"))),
        }
    }
}
