//! Commands that need whole values of several slots. The usual handler runs each, wherever the least data has to be
//! transferred.
//!
//! | command | runs |
//! |---|---|
//! | `RENAME`, `COPY` | on placeholders; the value goes from slot to slot |
//! | one that stores a result computed from one slot, such as `ZRANGESTORE` | in that slot's scratch copy |
//! | intersections and differences | at the gateway, on the members of the smallest or first source |
//! | `SORT` with `LIMIT` and no weights | selection in the source's slot, patterns at the gateway |
//! | all others | at the gateway |

use sunstar_base::scope::{Scope, database_of};
use sunstar_base::{ReplayRules, Slot};
use sunstar_commands::{Command, Id};
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::slots::LogEntryContext;
use sunstar_store::table::{Entry, entry_cost};

use super::format::{QUERY_RUN_WITHOUT_SLOT_CHECK, Response};
use super::participants::encode_query;
use super::run::{RehearsalRun, empty_state};
use super::value_transfer::{
    ValueLocation, encode_for_destination, encode_key_for_destination, remove_source, store_value,
};
use crate::calls::arguments::arg_eq;
use crate::calls::failure::UNREADABLE_STEP;
use crate::calls::keyspace::DatabaseKey;
use crate::calls::reply_parsing::{parse_int, skip_line, strings_in_reply};
use crate::calls::{Args, Keyspace, Outcome, Reply, float};
use crate::commands::cross::split::is_nonlocal_sort;
use crate::commands::keys::sort;
use crate::state::State;

/// The limit on set members looked up in one round trip.
const SET_LOOKUPS_PER_ROUND_MAX: usize = 16_384;

/// The key version that marks the keys written by a command in the temporary tables. Other keys have version 0.
const WRITTEN_KEY_MARKER_VERSION: u64 = 1;

/// Temporary tables on which one multi-slot command runs at the gateway, with the transaction's timestamp.
struct MultiSlotExecutor<'a> {
    run: &'a mut RehearsalRun,
    state: State,
    database: u8,
    is_in_script: bool,
}

/// Runs a command, such as `RENAME`, that needs the entire values of keys in different slots. `caller` is the keyspace
/// in which the gateway runs the enclosing script or transaction.
pub(super) fn run_multi_slot(
    run: &mut RehearsalRun,
    caller: &Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (database, (sources, targets)) = (caller.scope.database, args.read_and_written_keys());
    let state = empty_state(ReplayRules::NEWEST, run.groups.timestamp_ms());
    let mut workspace =
        MultiSlotExecutor { run, state, database, is_in_script: caller.is_in_script };
    let has_one_slot = sources.iter().all(|key| Slot::of_key(key) == Slot::of_key(sources[0]));
    let is_remote = sources.iter().any(|key| workspace.run.remote_key_bytes(key).is_some());
    match (args.id(), &targets[..]) {
        (Id::RENAME | Id::RENAMENX | Id::COPY, _) => workspace.copy_or_rename(args, reply),
        (_, &[target])
            if has_one_slot
                && is_remote
                && !sources.contains(&target)
                && !is_nonlocal_sort(caller, args) =>
        {
            workspace.run_store_at_source_slot(&sources, target, args, reply)
        }
        (Id::SORT | Id::SORT_RO, _) if is_remote => workspace.sort(&targets, args, reply),
        _ => workspace.fetch_keys_and_execute(&sources, &targets, args, reply),
    }
}

impl MultiSlotExecutor<'_> {
    fn keyspace(&mut self) -> Keyspace<'_> {
        let mut space = self.run.scratch_keyspace(&mut self.state, self.database);
        space.is_in_script = self.is_in_script;
        space
    }

    fn execute(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        let key_version = WRITTEN_KEY_MARKER_VERSION;
        let context = LogEntryContext { key_version, ..self.state.tables.log_context() };
        self.state.tables.set_log_context(context);
        self.keyspace().dispatch(args, reply)
    }

    /// Runs a single-key command on the transaction's view of the key, bypassing this executor's scratch copies.
    fn run_on_key(&mut self, database: u8, all: &[&[u8]]) -> Response {
        self.run.execute(
            database,
            Args { command: Command::by_call_name(all[0]).ok_or(UNREADABLE_STEP)?, all },
        )
    }

    fn copy_or_rename(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        let from = DatabaseKey { database: self.database, key: args[1] };
        let options = args[3..].windows(2);
        let named =
            options.rev().find(|it| arg_eq(it[0], "DB")).and_then(|it| database_of(it[1]).ok());
        let to = DatabaseKey { database: named.unwrap_or(self.database), key: args[2] };
        for at @ DatabaseKey { database, key } in [from, to] {
            let exists = match self.run.remote_key_exists(at)? {
                Some(exists) => exists,
                None => parse_int(&self.run_on_key(database, &[b"EXISTS", key])?) > 0,
            };
            if exists {
                self.keyspace().in_database(database, |space| space.put(key, &[], 0));
            }
        }
        self.execute(args, reply)?;
        if self.keyspace().in_database(to.database, |space| !is_key_written(space.entry(to.key))) {
            return Ok(());
        }
        let encoded = encode_key_for_destination(self.run, from, to.key)?;
        if args.id() != Id::COPY {
            remove_source(self.run, from, args)?;
        }
        store_value(self.run, to, &encoded, args)
    }

    /// Runs a command such as `SUNIONSTORE` where its source keys are, on temporary copies, and then sends the result
    /// to the destination key's slot. Nothing else reads the temporary copy of the destination key.
    fn run_store_at_source_slot(
        &mut self,
        sources: &[&[u8]],
        target: &[u8],
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let (run, target) = (&mut *self.run, DatabaseKey { database: self.database, key: target });
        let request = Scope { database: target.database, is_across: true }.call_of(args.all);
        run.groups.participant(run.groups.slot_of(sources[0])).must_keep_scratch_copy = true;
        let query = encode_query(&[QUERY_RUN_WITHOUT_SLOT_CHECK, &[0; 8], &request]);
        let mut replies = run.query_remote_key_copies(sources, query)?;
        reply.push_raw(&replies.pop().ok_or(UNREADABLE_STEP)??);
        let encoded =
            encode_for_destination(run, &ValueLocation::Remote(sources[0], target), target.key)?;
        store_value(run, target, &encoded, args)
    }

    /// Runs `SORT` on a large remote key. With `LIMIT`, the key's group sorts it and sends only the selected elements.
    fn sort(&mut self, targets: &[&[u8]], args: Args<'_>, reply: &mut Reply) -> Outcome {
        let is_set = self.run_on_key(self.database, &[b"TYPE", args[1]])? == b"+set\r\n";
        let count_max = SET_LOOKUPS_PER_ROUND_MAX;
        let halves =
            sort::SelectThenFetchSort::from_sort_args(&self.keyspace(), args, is_set, count_max)?;
        let Some(halves) = halves else {
            return self.fetch_keys_and_execute(&[args[1]], targets, args, reply);
        };
        let [select, finish] = [&halves.select_command, &halves.fetch_command]
            .map(|words| words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let mut page = Collection::new(Kind::List);
        for element in strings_in_reply(&self.run_on_key(self.database, &select)?) {
            page.insert(page.len(), element);
        }
        self.keyspace().store_collection(args[1], page);
        self.fetch_keys_and_execute(&[], targets, Args { all: &finish, ..args }, reply)
    }

    fn fetch_keys_and_execute(
        &mut self,
        sources: &[&[u8]],
        targets: &[&[u8]],
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let base = self.source_key_containing_result(args.id(), sources);
        let mut rest = sources.to_vec();
        rest.sort_unstable_by_key(|&key| (Some(key) != base, key));
        rest.dedup();
        for key in rest {
            match base.filter(|&base| base != key && self.run.remote_key_bytes(key).is_some()) {
                Some(base) => self.load_intersecting_members(key, base)?,
                None => self.load_value(key)?,
            }
        }
        if matches!(args.id(), Id::SORT | Id::SORT_RO) {
            let named = sort::keys_of_patterns(&self.keyspace(), args)?;
            // Load the keys that `BY` and `GET` name. The key being sorted (or its `LIMIT` range) is loaded already.
            let named: Vec<_> =
                named.iter().map(Vec::as_slice).filter(|it| *it != args[1]).collect();
            self.run.fetch_and_mark_used(self.database, &named)?;
            named.iter().try_for_each(|key| self.load_value(key))?;
        }
        // `GEORADIUS` stores in only one of its targets, and leaves the others as they are.
        for key in targets.iter().filter(|key| targets.len() > 1 && !sources.contains(key)) {
            self.keyspace().put(key, &[], 0);
        }
        self.execute(args, reply)?;
        for key in targets {
            let entry = self.keyspace().entry(key).cloned();
            if entry.is_none() || is_key_written(entry.as_ref()) {
                let location = ValueLocation::Local(entry, self.run.groups.timestamp_ms());
                let encoded = encode_for_destination(self.run, &location, key)?;
                store_value(
                    self.run,
                    DatabaseKey { database: self.database, key },
                    &encoded,
                    args,
                )?;
            }
        }
        Ok(())
    }

    /// Returns the input set that contains the whole result: the first for a difference, the smallest for an intersection.
    fn source_key_containing_result<'k>(
        &mut self,
        id: Id,
        sources: &[&'k [u8]],
    ) -> Option<&'k [u8]> {
        match id {
            Id::SDIFF | Id::SDIFFSTORE | Id::ZDIFF | Id::ZDIFFSTORE => sources.first().copied(),
            Id::SINTER
            | Id::SINTERCARD
            | Id::SINTERSTORE
            | Id::ZINTER
            | Id::ZINTERCARD
            | Id::ZINTERSTORE => sources.iter().copied().min_by_key(|key| {
                let remote_size = self.run.remote_key_bytes(key);
                remote_size
                    .or_else(|| Some(entry_cost(&self.run.local_entry(self.database, key)?).bytes))
            }),
            _ => None,
        }
    }

    fn load_value(&mut self, key: &[u8]) -> Outcome {
        self.run.download_key(key)?;
        let slot_time_ms = self.run.execution_context(key).slot_time_ms();
        let lag_ms = self.run.groups.timestamp_ms().wrapping_sub(slot_time_ms);
        if let Some(entry) = self.run.local_entry(self.database, key) {
            self.keyspace().store_copy(key, &entry, entry.expiry(), lag_ms.cast_signed());
        }
        Ok(())
    }

    /// Copies into the temporary tables only the members of `key` that are also in `base`.
    fn load_intersecting_members(&mut self, key: &[u8], base: &[u8]) -> Outcome {
        let (name, kind): (&[u8], _) = match &self.run_on_key(self.database, &[b"TYPE", key])?[..] {
            b"+none\r\n" => return Ok(()),
            b"+set\r\n" => (b"SMISMEMBER", Kind::Set),
            b"+zset\r\n" => (b"ZMSCORE", Kind::SortedSet),
            _ => {
                self.keyspace().put(key, &[], 0);
                return Ok(());
            }
        };
        let entry = self.keyspace().entry(base).cloned();
        let members = entry.as_ref().and_then(Entry::collection);
        let members = members.filter(|it| matches!(it.kind(), Kind::Set | Kind::SortedSet));
        let members: Vec<_> = members.iter().flat_map(Collection::iter).map(|it| it.name).collect();
        let mut found = Collection::new(kind);
        for piece in members.chunks(SET_LOOKUPS_PER_ROUND_MAX) {
            let response = self.run_on_key(self.database, &[&[name, key], piece].concat())?;
            let lines = skip_line(&response).split(|&byte| byte == b'\n');
            for (member, line) in piece.iter().zip(lines) {
                add_member_if_present(&mut found, member, line.trim_ascii_end())?;
            }
            self.keyspace().check_result_limits(&found)?;
        }
        // An empty set would count as a missing key, so add a dummy member, too long to match any member of `base`.
        let longest = members.iter().map(|it| it.len()).max().unwrap_or(0);
        let member_reply = if kind == Kind::Set { b":1" } else { b",0" };
        add_member_if_present(&mut found, &vec![0; longest + 1], member_reply)?;
        self.keyspace().store_collection(key, found);
        Ok(())
    }
}

fn is_key_written(entry: Option<&Entry>) -> bool {
    entry.is_some_and(|it| it.meta().version == WRITTEN_KEY_MARKER_VERSION)
}

/// Adds a member to `found` if the reply of `SMISMEMBER` or `ZMSCORE` says that it exists.
fn add_member_if_present(found: &mut Collection<'_>, member: &[u8], response: &[u8]) -> Outcome {
    match response {
        b":1" => _ = found.add(member),
        [b',', score @ ..] => {
            found.set_score(member, float::parse_lenient(score).ok_or(UNREADABLE_STEP)?);
        }
        _ => {}
    }
    Ok(())
}
