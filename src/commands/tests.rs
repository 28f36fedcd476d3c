//! Tests the invariants of every row of the command table.

use crate::command::matches_arity;
use crate::families::FAMILIES;
use crate::rights::{KeyAccess, Need};
use crate::{Categories, Command, Flags, Id, KeyspaceEventRule};

fn all_commands() -> impl Iterator<Item = &'static Command> {
    FAMILIES.iter().copied().flatten()
}

#[test]
fn ids_are_spelled_like_their_names_and_lead_to_their_rows() {
    for (index, row) in all_commands().enumerate() {
        let prefix = if matches!(row.id, Id::Call(_)) { "CALL_" } else { "" };
        let spelled = row.name.to_uppercase().replace(['|', '-'], "_");
        assert!(format!("{:?}", row.id).ends_with(&format!("({prefix}{spelled})")), "{row:?}");
        assert_eq!(row.name, row.name.to_lowercase());
        assert_eq!((row.id.index(), row.id.command().name), (index, row.name));
        assert_eq!(row.name.split('|').next(), Some(row.container().name));
    }
    assert_eq!(all_commands().count(), Id::COUNT);
}

#[test]
fn clients_name_commands_in_any_case_and_calls_in_upper_case() {
    let id = |found: Option<&Command>| found.map(|it| it.id);
    for row in all_commands() {
        let (upper, is_call) = (row.name.to_uppercase(), matches!(row.id, Id::Call(_)));
        for name in [row.name, &upper] {
            let found = Command::by_full_name(name.as_bytes());
            assert_eq!(id(found) == Some(row.id), !is_call, "{name}");
        }
        let words: Vec<_> = upper.split('|').map(str::as_bytes).collect();
        let is_executed = id(Command::from_call(&words)) == Some(row.id);
        assert_eq!(is_executed, is_call || row.id.is_keyed(), "{row:?}");
        assert!(Command::by_call_name(row.name.as_bytes()).is_none(), "{row:?}");
    }
    for name in [&b""[..], b"GETX", b"CLIENT|ID", b"SORT\x7fRO", &[b'A'; 99]] {
        assert!(Command::for_client(name).or(Command::by_call_name(name)).is_none(), "{name:?}");
    }
    assert!(Command::all().is_sorted_by(|one, other| one.name < other.name));
}

#[test]
fn a_command_on_keys_either_reads_or_writes_and_has_events_if_it_writes() {
    for row in all_commands().filter(|row| row.id.is_keyed() && !row.keys.is_empty()) {
        assert_ne!(row.is_read(), row.has(Flags::WRITE), "{row:?}");
        let is_silent = matches!(row.event.resolve(&[&b"LEFT"[..]; 6]), KeyspaceEventRule::NoEvent);
        // These commands' handlers record their keyspace events themselves.
        let is_own = matches!(row.id, Id::XACK | Id::XACKDEL | Id::XAUTOCLAIM | Id::XCLAIM)
            || matches!(row.id, Id::XDELEX | Id::XNACK | Id::XREADGROUP);
        let changes_no_key = row.is_read() || matches!(row.id, Id::PFDEBUG | Id::Feed(_));
        assert_eq!(is_silent, is_own || changes_no_key, "{row:?}");
    }
}

#[test]
fn only_key_agrees_with_the_full_key_search() {
    for command in all_commands() {
        let Some(at) = command.single_key_position() else { continue };
        for count in (1..12).filter(|&count| command.arity_ok(count)) {
            let found = command.keys.iter().flat_map(|keys| keys.positions(count, |_| b"1"));
            let expected = (at < count).then_some(at);
            assert!(found.eq(expected), "{} with {count} arguments", command.name);
        }
    }
    let only_keys =
        [Id::GET, Id::DEL, Id::RENAME, Id::EVAL].map(|id| id.command().single_key_position());
    assert_eq!(only_keys, [Some(1), None, None, None]);
}

#[test]
fn categories_follow_from_family_flags_and_risk() {
    let tags = |id: Id| id.command().categories().prefixed_names().collect::<Vec<_>>().join(" ");
    assert_eq!(tags(Id::BLPOP), "@write @blocking @list @slow");
    assert_eq!(tags(Id::CLIENT), "@slow");
    assert_eq!(tags(Id::CLIENT_KILL), "@admin @dangerous @connection @slow");
    assert_eq!(tags(Id::EVAL_RO), "@scripting @slow");
    assert_eq!(tags(Id::SORT), "@write @set @sortedset @list @dangerous @slow");
    assert_eq!(Categories::parse(b"SortedSet"), Some(Categories::SORTEDSET));
}

#[test]
fn required_permissions_depend_on_the_arguments() {
    let check = |line: &str, expected: &[Need<'_>]| {
        let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let command = Command::for_client(args[0]).unwrap();
        assert_eq!(command.permissions(&args).collect::<Vec<_>>(), expected, "{line}");
    };
    let (read, write) =
        (|key| Need::Key(key, KeyAccess::READ), |key| Need::Key(key, KeyAccess::WRITE));
    check("MSET a 1 b 2", &[write(b"a"), write(b"b")]);
    check("MSETEX 2 a 1 b 2 EX 5", &[write(b"a"), write(b"b")]);
    check("MSETEX 9223372036854775807 a 1", &[]);
    check("BITOP AND t a b", &[write(b"t"), read(b"a"), read(b"b")]);
    check("COPY a b REPLACE", &[read(b"a"), write(b"b")]);
    check("SET a get", &[write(b"a")]);
    check("SET a 1 get", &[Need::Key(b"a", KeyAccess::ALL)]);
    check("BITFIELD a GET u8 0", &[read(b"a")]);
    check("ONCE a t 1 GET b", &[Need::Key(b"a", KeyAccess::ALL)]);
    check("SORT a BY w* STORE t", &[read(b"a"), Need::AllKeys(b"w*"), write(b"t")]);
    check("XREADGROUP NOACK GROUP streams streams STREAMS a >", &[read(b"a")]);
    check("SPUBLISH c text", &[Need::Channel(b"c")]);
    check("PSUBSCRIBE a* b*", &[Need::Channels(b"a*"), Need::Channels(b"b*")]);
}

#[test]
fn a_negative_arity_is_a_minimum() {
    assert!(matches_arity(2, 2) && !matches_arity(2, 3));
    assert!(matches_arity(-2, 3) && !matches_arity(-2, 1));
}

/// A new command without a `version` would inherit its family's released version. Old replicas would then reject it
/// while new ones execute it.
#[test]
fn released_cluster_versions_gain_no_command() {
    let executed = || {
        all_commands()
            .filter(|row| Command::by_call_name(row.name.to_uppercase().as_bytes()).is_some())
    };
    let counts = [1, 2, 3].map(|version| executed().filter(|row| row.version.0 == version).count());
    assert_eq!(counts, [70, 2, 125], "give the new row the open cluster version");
}
