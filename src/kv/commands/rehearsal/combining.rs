//! Commands that need whole values of several slots. The usual handler runs each, wherever the least has to travel.
//!
//! | command | runs |
//! |---|---|
//! | `RENAME`, `COPY` | on placeholders; the value goes from slot to slot |
//! | one that stores what it makes of one slot, such as `ZRANGESTORE` | in that slot's scratch copy |
//! | intersections and differences | here, on the smallest or first source and what the others have of its members |
//! | `SORT` with `LIMIT` and no weights | there for the choice of elements, and here for their patterns |
//! | all others | here |

use sunstar_base::call::call_of;
use sunstar_base::scope::{Scope, database_of};
use sunstar_base::{Rules, Slot};
use sunstar_commands::{Command, Id};
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::slots::Moment;
use sunstar_store::table::{Entry, cost_of};

use super::format::{ASIDE, Response};
use super::groups::query;
use super::run::{Run, empty_state};
use super::shipping::{Source, install, ship, vacate};
use crate::calls::arguments::is;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::{DatabaseKey, Keyspace};
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, float};
use crate::commands::cross::elsewhere::is_sorted_by_caller;
use crate::commands::cross::replies::{body_of, number_in, strings_in};
use crate::commands::keys::sort;
use crate::state::State;

/// The most members that are looked up in one round.
const LOOKUPS_MAX: usize = 16_384;

/// The version of the keys that a handler writes. All other keys of its tables have the version 0.
const WRITTEN: u64 = 1;

/// Tables on which one command runs, at the date of the rehearsal.
struct Workspace<'a> {
    run: &'a mut Run,
    state: State,
    database: u8,
    is_scripted: bool,
}

/// Runs a command that needs whole values of several slots. `caller`: the keyspace of the rehearsal.
pub(super) fn combine(
    run: &mut Run,
    caller: &Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (database, (sources, targets)) = (caller.scope.database, args.roles());
    let state = empty_state(Rules::NEWEST, run.groups.date());
    let mut workspace = Workspace { run, state, database, is_scripted: caller.is_scripted };
    let has_one_slot = sources.iter().all(|key| Slot::of_key(key) == Slot::of_key(sources[0]));
    let is_distant = sources.iter().any(|key| workspace.run.distant_cost(key).is_some());
    match (args.id(), &targets[..]) {
        (Id::RENAME | Id::RENAMENX | Id::COPY, _) => workspace.copy(args, reply),
        (_, &[target])
            if has_one_slot
                && is_distant
                && !sources.contains(&target)
                && !is_sorted_by_caller(caller, args) =>
        {
            workspace.store_from_afar(&sources, target, args, reply)
        }
        (Id::SORT | Id::SORT_RO, _) if is_distant => workspace.sort(&targets, args, reply),
        _ => workspace.gather(&sources, &targets, args, reply),
    }
}

impl Workspace<'_> {
    fn space(&mut self) -> Keyspace<'_> {
        let mut space = self.run.space_on(&mut self.state, self.database);
        space.is_scripted = self.is_scripted;
        space
    }

    /// Runs the command's handler.
    fn execute(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        self.state.tables.set_moment(Moment { version: WRITTEN, ..self.state.tables.moment() });
        self.space().dispatch(args, reply)
    }

    /// Has a command on one key executed by the rehearsal.
    fn ask(&mut self, database: u8, all: &[&[u8]]) -> Response {
        self.run
            .execute(database, Args { command: Command::of_call(all[0]).ok_or(MALFORMED)?, all })
    }

    fn copy(&mut self, args: Args<'_>, reply: &mut Reply) -> Outcome {
        let from = DatabaseKey { database: self.database, key: args[1] };
        let options = args[3..].windows(2);
        let named = options.rev().find(|it| is(it[0], "DB")).and_then(|it| database_of(it[1]).ok());
        let to = DatabaseKey { database: named.unwrap_or(self.database), key: args[2] };
        for DatabaseKey { database, key } in [from, to] {
            if number_in(&self.ask(database, &[b"EXISTS", key])?) > 0 {
                self.space().in_database(database, |space| space.put(key, &[], 0));
            }
        }
        self.execute(args, reply)?;
        if self.space().in_database(to.database, |space| !is_written(space.entry(to.key))) {
            return Ok(());
        }
        let source = match self.run.distant_cost(from.key) {
            Some(_) => Source::There(from.key, from),
            None => Source::Here(
                self.run.entry(from.database, from.key),
                self.run.context(from.key).now_ms(),
            ),
        };
        let parcel = ship(self.run, &source, to.key)?;
        if args.id() != Id::COPY {
            vacate(self.run, from, args)?;
        }
        install(self.run, to, parcel, args)
    }

    /// Runs the command in the sources' scratch copy, and ships the result from there. That copy is never otherwise asked about the target.
    fn store_from_afar(
        &mut self,
        sources: &[&[u8]],
        target: &[u8],
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let (run, target) = (&mut *self.run, DatabaseKey { database: self.database, key: target });
        let request =
            Scope { database: target.database, is_across: true }.around(&call_of(args.all));
        run.groups.participant(run.groups.slot_of(sources[0])).is_kept = true;
        let mut replies = run.ask_about(sources, query(&[ASIDE, &[0; 8], &request]))?;
        reply.encoded(&replies.pop().ok_or(MALFORMED)??);
        let parcel = ship(run, &Source::There(sources[0], target), target.key)?;
        install(run, target, parcel, args)
    }

    /// Runs a `SORT` of a large source. With `LIMIT`, the source's slot chooses the page, so that only the page travels.
    fn sort(&mut self, targets: &[&[u8]], args: Args<'_>, reply: &mut Reply) -> Outcome {
        let is_set = self.ask(self.database, &[b"TYPE", args[1]])? == b"+set\r\n";
        let Some(halves) = sort::Halves::of(&self.space(), args, is_set, LOOKUPS_MAX)? else {
            return self.gather(&[args[1]], targets, args, reply);
        };
        let [choosing, finishing] = [&halves.choosing, &halves.finishing]
            .map(|words| words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let mut page = Collection::new(Kind::List);
        for element in strings_in(&self.ask(self.database, &choosing)?) {
            page.insert(page.len(), &element);
        }
        self.space().store(args[1], page);
        self.gather(&[], targets, Args { all: &finishing, ..args }, reply)
    }

    fn gather(
        &mut self,
        sources: &[&[u8]],
        targets: &[&[u8]],
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let base = self.base_of(args.id(), sources);
        let mut rest = sources.to_vec();
        rest.sort_unstable_by_key(|&key| (Some(key) != base, key));
        rest.dedup();
        for key in rest {
            match base.filter(|&base| base != key && self.run.distant_cost(key).is_some()) {
                Some(base) => self.narrow(key, base)?,
                None => self.place(key)?,
            }
        }
        if matches!(args.id(), Id::SORT | Id::SORT_RO) {
            let named = sort::keys_of_patterns(&self.space(), args)?;
            // The source is in the tables already, or a page in its place.
            let named: Vec<_> =
                named.iter().map(Vec::as_slice).filter(|it| *it != args[1]).collect();
            self.run.meet(self.database, &named)?;
            named.iter().try_for_each(|key| self.place(key))?;
        }
        // `GEORADIUS` stores in only one of its targets, and leaves the others as they are.
        for key in targets.iter().filter(|key| targets.len() > 1 && !sources.contains(key)) {
            self.space().put(key, &[], 0);
        }
        self.execute(args, reply)?;
        for key in targets {
            let entry = self.space().entry(key).cloned();
            if entry.is_none() || is_written(entry.as_ref()) {
                let parcel = ship(self.run, &Source::Here(entry, self.run.groups.date()), key)?;
                install(self.run, DatabaseKey { database: self.database, key }, parcel, args)?;
            }
        }
        Ok(())
    }

    /// The source that has every member of the result, if there is one.
    fn base_of<'k>(&mut self, id: Id, sources: &[&'k [u8]]) -> Option<&'k [u8]> {
        match id {
            Id::SDIFF | Id::SDIFFSTORE | Id::ZDIFF | Id::ZDIFFSTORE => sources.first().copied(),
            Id::SINTER
            | Id::SINTERCARD
            | Id::SINTERSTORE
            | Id::ZINTER
            | Id::ZINTERCARD
            | Id::ZINTERSTORE => sources.iter().copied().min_by_key(|key| {
                let distant = self.run.distant_cost(key);
                distant.or_else(|| Some(cost_of(&self.run.entry(self.database, key)?).actual))
            }),
            _ => None,
        }
    }

    /// Copies a key's whole value into these tables.
    fn place(&mut self, key: &[u8]) -> Outcome {
        self.run.bring(key)?;
        let behind = self.run.groups.date().wrapping_sub(self.run.context(key).now_ms());
        if let Some(entry) = self.run.entry(self.database, key) {
            self.space().store_copy(key, &entry, entry.expiry(), behind.cast_signed());
        }
        Ok(())
    }

    /// Copies into these tables only those members of a key that `base` has too.
    fn narrow(&mut self, key: &[u8], base: &[u8]) -> Outcome {
        let (name, kind): (&[u8], _) = match &self.ask(self.database, &[b"TYPE", key])?[..] {
            b"+none\r\n" => return Ok(()),
            b"+set\r\n" => (b"SMISMEMBER", Kind::Set),
            b"+zset\r\n" => (b"ZMSCORE", Kind::SortedSet),
            _ => {
                self.space().put(key, &[], 0);
                return Ok(());
            }
        };
        let entry = self.space().entry(base).cloned();
        let members = entry.as_ref().and_then(Entry::collection);
        let members = members.filter(|it| matches!(it.kind(), Kind::Set | Kind::SortedSet));
        let members: Vec<_> = members.iter().flat_map(Collection::iter).map(|it| it.name).collect();
        let mut found = Collection::new(kind);
        for chunk in members.chunks(LOOKUPS_MAX) {
            let response = self.ask(self.database, &[&[name, key], chunk].concat())?;
            for (member, line) in chunk.iter().zip(body_of(&response).split(|&byte| byte == b'\n'))
            {
                include(&mut found, member, line.trim_ascii_end())?;
            }
            self.space().check_result(&found)?;
        }
        // A member that the base lacks changes no result, and keeps the key and its type there.
        let longest = members.iter().map(|it| it.len()).max().unwrap_or(0);
        include(&mut found, &vec![0; longest + 1], if kind == Kind::Set { b":1" } else { b",0" })?;
        self.space().store(key, found);
        Ok(())
    }
}

fn is_written(entry: Option<&Entry>) -> bool {
    entry.is_some_and(|it| it.meta().version == WRITTEN)
}

/// Adds a member to `found` if the reply of `SMISMEMBER` or `ZMSCORE` says that it exists.
fn include(found: &mut Collection<'_>, member: &[u8], response: &[u8]) -> Result<(), Failure> {
    match response {
        b":1" => _ = found.add(member),
        [b',', score @ ..] => {
            found.set_score(member, float::read_leniently(score).ok_or(MALFORMED)?);
        }
        _ => {}
    }
    Ok(())
}
