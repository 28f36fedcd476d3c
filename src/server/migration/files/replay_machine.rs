//! A standalone state machine that owns all slots. Its clock is frozen at 0, so that nothing expires.

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::stage::{Handle, Owner, Stage};
use sunstar_base::{
    GroupId, Index, SLOT_COUNT, Sequence, SessionId, Slot, SlotSet, Term, WallTime,
};
use sunstar_cli::failure::Failure;
use sunstar_client::Reply;
use sunstar_kv::{self as kv, Command, Limits, LogPosition, Operation, SlotContent, Status};
use sunstar_rdb::{Record, Value};

use crate::target::parse_slot;

#[derive(Debug)]
pub(super) enum ReplayError {
    TooLarge,
    CommandFailed(String),
}

pub(super) struct ReplayMachine {
    state_machine: kv::Machine,
    session: SessionId,
    commands_executed: u64,
}

const EXPORT_PIECE_BYTES: usize = 1 << 20;

impl ReplayMachine {
    pub(super) fn new() -> Self {
        let mut state_machine = kv::Machine::new(GroupId(1), &SlotSet::full());
        // Lift the limit on the work that one command may do, because a long command blocks no other client here.
        state_machine.set_limits(Limits { work_max: u64::MAX / 4, ..Limits::STANDARD });
        state_machine.begin_entry(Index(1), Term(1), WallTime(0));
        let session = state_machine.open_session(0).expect("it is the only one");
        Self { state_machine, session, commands_executed: 0 }
    }

    /// Executes a command whose keys may be in any slots, and returns the start of its reply.
    pub(super) fn execute(&mut self, database: u8, call: &[u8]) -> Result<Vec<u8>, ReplayError> {
        self.execute_in_slot(Slot::default(), Scope { database, is_across: true }, call)
    }

    pub(super) fn flush_database(&mut self, database: u8) {
        let (scope, flush) = (Scope::of(database), call_of(["FLUSHSLOT"]));
        let count = scope.call_of(["COUNTSLOTS", &SLOT_COUNT.to_string()]);
        let (_, counts) =
            self.state_machine.run_read(Slot::default(), &count).expect("it has all slots");
        let Some(Reply::Array(mut parts)) = Reply::read(&counts) else { panic!("{counts:?}") };
        let Some(Reply::Array(slots)) = parts.pop() else { panic!("{counts:?}") };
        for slot in slots.iter().filter_map(parse_slot) {
            while self.execute_in_slot(slot, scope, &flush).expect("it only frees memory")
                != b":0\r\n"
            {}
        }
    }

    pub(super) fn for_each_key(
        &self,
        mut visit: impl FnMut(Record) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let image = self.state_machine.backup_view();
        for slot in Slot::all().filter(|&slot| image.content_hash(slot) != 0) {
            let (mut content, mut pieces) = (SlotContent::new(slot), image.slot_pieces(slot, None));
            while let Some(piece) = pieces.next_piece(EXPORT_PIECE_BYTES) {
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
                    visit(record(key, Value::String(value.into_owned()), expiry))?;
                }
                for (key, value, expiry) in content.collections(database) {
                    visit(record(key, Value::Collection(value), expiry))?;
                }
            }
        }
        Ok(())
    }

    fn execute_in_slot(
        &mut self,
        slot: Slot,
        scope: Scope,
        call: &[u8],
    ) -> Result<Vec<u8>, ReplayError> {
        const INSPECTED_REPLY_BYTES: usize = 256;
        self.commands_executed += 1;
        let (index, sequence) =
            (Index(self.commands_executed + 1), Sequence(self.commands_executed));
        self.state_machine.begin_entry(index, Term(1), WallTime(0));
        let operation = Operation::Call { slot, args: &scope.around(call) };
        let mut batch =
            self.state_machine.begin_batch(self.session, sequence).expect("no time passes");
        batch.set_piece_owner(Some(Owner::default()));
        let answer = batch
            .apply(LogPosition { index, within_entry: 0 }, Some(Command { sequence, operation }));
        self.state_machine.free_dropped_keys(usize::MAX);
        let reply = answer.reply.as_deref().unwrap_or_default();
        // Drop a large reply, such as a popped element, or it would stay buffered in the state machine.
        if let Some(Handle { token, .. }) = Handle::read(reply) {
            return self.execute_in_slot(slot, Scope::default(), &Stage::Drop(&token).to_call());
        }
        match (answer.status, &reply[..reply.len().min(INSPECTED_REPLY_BYTES)]) {
            (Status::Ok, [b'-', error @ ..]) => {
                Err(ReplayError::CommandFailed(error.trim_ascii().escape_ascii().to_string()))
            }
            (Status::Ok, reply) => Ok(reply.to_vec()),
            (Status::ValueTooLarge, _) => Err(ReplayError::TooLarge),
            (status, _) => Err(ReplayError::CommandFailed(format!("{status:?}"))),
        }
    }
}
