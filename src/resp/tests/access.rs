//! Logins and rights. Rules and error texts are compared with a real Redis by `tests/system/likeness`.

use sunstar_acl::Edit;
use sunstar_base::call::call_of;
use sunstar_base::{AlignedBuf, Freshness, Sequence, SessionId, SessionOwner, UserTable};
use sunstar_commands::Command;
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::{KeyAccess, Need};
use sunstar_wire::client::{
    Operation, OperationKind, RequestBuilder, encode_open_owned_session, encode_open_session,
};
use sunstar_wire::frame::scan_trusted;

use super::*;
use crate::{NativeClient, Screened, catalogue};

impl Door {
    /// Stands in for the editor and the shard master.
    pub(super) fn edit_users(&mut self, edit: &Edit) -> Result<usize, String> {
        let version = self.gateway.access.guard().users().version() + 1;
        let (bytes, deleted) =
            self.gateway.access.guard().users().edited(edit, catalogue, [1; 32])?;
        self.trust(&UserTable { version, bytes }, Freshness::Current);
        Ok(deleted)
    }

    pub(super) fn trust(&mut self, table: &UserTable, freshness: Freshness) {
        let guard = self.gateway.access.guard.clone();
        guard.borrow_mut().update(table, freshness);
        self.gateway.follow_guard(&guard);
    }
}

/// A door with a password, an administrator, and a client logged in as `u` with these rules.
fn door_with(rules: &str) -> (Door, ConnectionId, ConnectionId) {
    let (mut door, admin) = Door::with_client();
    let setup = format!("CONFIG SET requirepass secret\r\nACL SETUSER u on >pw {rules}\r\n");
    assert_eq!(door.say(admin, &setup), "+OK\r\n+OK\r\n");
    let user = door.connect(2);
    assert_eq!(door.say(user, "AUTH u pw\r\n"), "+OK\r\n");
    (door, admin, user)
}

#[test]
fn all_commands_but_four_need_a_login_and_a_right() {
    let (mut door, _, user) = door_with("~*");
    let stranger = door.connect(3);
    let guarded = Command::all_with_subcommands()
        .filter(|it| !["auth", "hello", "quit", "reset"].contains(&it.name));
    for called in guarded.filter(|it| !it.is_container()) {
        let name = called.name.replace('|', " ");
        let missing = called.arity.unsigned_abs() as usize - name.split(' ').count();
        let line = format!("{name}{}\r\n", " 1".repeat(missing));
        assert_eq!(door.say(stranger, &line), "-NOAUTH Authentication required.\r\n", "{line}");
        assert_eq!(
            door.say(user, &line),
            format!("-NOPERM User u has no permissions to run the '{}' command\r\n", called.name)
        );
    }
}

#[test]
fn a_script_may_use_every_key_if_its_user_may_read_and_write_them_all() {
    let (mut door, _, user) = door_with("+@all %R~* %W~*");
    let state = door.gateway.cx.connections.get(user).unwrap();
    let grants = Grants::read(door.gateway.access.grants_for(state));
    assert_eq!(grants.check(b"incr", &[Need::Key(b"k", KeyAccess::ALL)]), Ok(()));
}

#[test]
fn a_command_on_the_whole_keyspace_needs_its_own_right_in_once() {
    let (mut door, _, user) = door_with("~k +once +swapdb");
    let denied = door.say(user, "ONCE k 1-1-1 1 FLUSHALL\r\n");
    assert!(denied.starts_with("-NOPERM") && denied.contains("'flushall'"), "{denied}");
    assert!(!door.say(user, "ONCE k 1-1-1 1 SWAPDB 0 1\r\n").starts_with("-NOPERM"));
    let (mut door, _, user) = door_with("~k +@all -swapdb");
    assert!(door.say(user, "ONCE k 1-1-1 1 SWAPDB 0 1\r\n").starts_with("-NOPERM"));
}

#[test]
fn a_stranger_gets_little_memory_and_time() {
    let (mut door, ..) = door_with("");
    let [many, long, silent] = [3, 4, 5].map(|id| door.connect(id));
    assert_eq!(
        door.say(many, "*11\r\n"),
        "-ERR Protocol error: unauthenticated multibulk length\r\n"
    );
    assert_eq!(
        door.say(long, "*1\r\n$16385\r\n"),
        "-ERR Protocol error: unauthenticated bulk length\r\n"
    );
    door.gateway.tick(door.now + Micros::from_secs(31));
    door.pump();
    assert_eq!(door.closed, [many, long, silent]);
}

#[test]
fn wrong_passwords_are_answered_slowly() {
    let (mut door, _, user) = door_with("");
    assert_eq!(door.say(user, &"AUTH guess\r\n".repeat(50)).matches("-WRONGPASS").count(), 50);
    assert!(door.now >= Time(3_900_000), "{:?}", door.now);
}

#[test]
fn changes_reach_open_connections_and_queued_commands() {
    let (mut door, admin, user) = door_with("~a* +@all");
    assert_eq!(door.say(user, "MULTI\r\nSET a 1\r\n"), "+OK\r\n+QUEUED\r\n");
    door.say(admin, "ACL SETUSER u -set\r\n");
    assert!(
        door.say(user, "EXEC\r\n")
            .starts_with("-EXECABORT Transaction discarded because of: NOPERM")
    );
    for inside in ["SET a 1", "GET {a}b"] {
        assert!(door.say(user, &format!("ONCE a token 1 {inside}\r\n")).starts_with("-NOPERM"));
    }
    assert_eq!(door.say(admin, "GET a\r\nACL DELUSER u nobody\r\n"), "$-1\r\n:1\r\n");
    assert_eq!(door.closed, [user]);
}

#[test]
fn a_command_at_a_node_that_was_cut_off_is_judged_by_the_newer_users() {
    let (mut door, _, user) = door_with("~* +@all");
    door.trust(&UserTable::default(), Freshness::Unconfirmed);
    assert!(door.say(user, "PING\r\nACL SETUSER x\r\n").starts_with("+PONG\r\n-CLUSTERDOWN"));
    door.trust(&UserTable::default(), Freshness::Outdated);
    door.gateway.received(user, b"SET k 1\r\n", door.now);
    door.pump();
    door.edit_users(&Edit::Set("u".into(), vec!["-set".into()])).unwrap();
    assert!(door.say(user, "").starts_with("-NOPERM"));
}

#[test]
fn a_node_that_is_cut_off_refuses_a_transaction_as_a_whole() {
    let (mut door, _, user) = door_with("~* +@all");
    door.trust(&UserTable::default(), Freshness::Unconfirmed);
    let replies = door.say(user, "MULTI\r\nINCR k\r\nEXEC\r\nMULTI\r\n");
    assert!(replies.starts_with("+OK\r\n+QUEUED\r\n-CLUSTERDOWN"), "{replies}");
    door.trust(&UserTable::default(), Freshness::Current);
    assert_eq!(door.say(user, "INCR k\r\nDISCARD\r\n"), "+QUEUED\r\n+OK\r\n");
}

#[test]
fn acl_pubsub_default_gives_all_channels_to_what_is_new_or_reset() {
    let (mut door, admin, _) = door_with("+@all");
    door.say(admin, "ACL SETUSER cleared +get\r\nCONFIG SET acl-pubsub-default allchannels\r\n");
    for rules in ["u +ping", "new on", "narrow resetchannels &a (+get)", "cleared reset"] {
        door.check(admin, &format!("ACL SETUSER {rules}"), "+OK");
    }
    door.check(admin, "CONFIG SET acl-pubsub-default resetchannels;ACL SETUSER late", "+OK +OK");
    let list = door.say(admin, "ACL LIST\r\n");
    let channels = |name| {
        let line = list.lines().find(|it| it.starts_with(&format!("user {name} "))).expect(&list);
        line.split([' ', '(']).filter(|it| it.starts_with('&')).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        ["u", "new", "narrow", "cleared", "late"].map(channels),
        ["", "&*", "&a &*", "&*", ""]
    );
}

#[test]
fn acllog_max_len_bounds_the_refusals_that_are_kept() {
    let (mut door, admin, user) = door_with("+get");
    for kept in [200, 3, 0] {
        door.check(admin, &format!("CONFIG SET acllog-max-len {kept}"), "+OK");
        for key in 0..210 {
            door.say(user, &format!("GET {key}\r\n"));
        }
        assert!(door.say(admin, "ACL LOG 999\r\n").starts_with(&format!("*{kept}\r\n")), "{kept}");
    }
}

#[test]
fn passwords_reach_no_monitor_and_no_log() {
    let (mut door, admin, user) = door_with("+@all");
    door.say(admin, "CONFIG SET slowlog-log-slower-than 0\r\nMONITOR\r\n");
    for line in [
        "AUTH hunter2",
        "HELLO 2 AUTH u hunter2",
        "ACL SETUSER v >hunter2",
        "CONFIG SET requirepass hunter2",
    ] {
        door.say(user, &format!("{line}\r\nMULTI\r\n{line}\r\nEXEC\r\n"));
    }
    let shown = door.say(user, "SLOWLOG GET 99\r\nACL LOG\r\nACL LIST\r\nCONFIG GET *\r\n")
        + &door.heard(admin);
    assert!(shown.matches("(redacted)").count() > 10 && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn a_restricted_user_opens_no_session_in_the_name_of_a_gateway() {
    let (door, _, user) = door_with("+get ~a*");
    let state = door.gateway.cx.connections.get(user).unwrap();
    let mut guard = door.gateway.access.guard.borrow_mut();
    let client = NativeClient::new(&guard, state.auth.login.clone().unwrap(), state.client.address);
    let (mut owned, mut plain) = (Vec::new(), Vec::new());
    encode_open_owned_session(1, GroupId(1), SessionOwner::from_words([1; 3]).unwrap(), &mut owned);
    encode_open_session(1, GroupId(1), &mut plain);
    let owned = AlignedBuf::copy_of(&owned);
    let screened = client.screen(&mut guard, &scan_trusted(&owned).unwrap(), Time(0));
    assert!(matches!(screened, Ok(Screened::Replaced(frame)) if frame[..] == plain));
}

#[test]
fn native_calls_cannot_hide_a_command_or_a_key() {
    let (door, _, user) = door_with("+@all -@dangerous +sort -del ~a* %W~w");
    let state = door.gateway.cx.connections.get(user).unwrap();
    let mut guard = door.gateway.access.guard.borrow_mut();
    let client = NativeClient::new(&guard, state.auth.login.clone().unwrap(), state.client.address);
    let mut passes = |kind, key: &[u8], value: &[u8]| {
        let (mut builder, mut frame) = (RequestBuilder::new(), Vec::new());
        builder.push(&Operation {
            sequence: Sequence(1),
            kind,
            flags: 0,
            key,
            value,
            expected: b"",
        });
        builder.encode_write(1, GroupId(1), SessionId(1), Sequence(1), &mut frame);
        let frame = AlignedBuf::copy_of(&frame);
        !matches!(
            client.screen(&mut guard, &scan_trusted(&frame).unwrap(), Time(0)).unwrap(),
            Screened::Refused(_)
        )
    };
    let blind =
        (0..=u8::MAX).map(OperationKind::from_number).filter(|&kind| passes(kind, b"w", b""));
    assert_eq!(blind.collect::<Vec<_>>(), [OperationKind::Put, OperationKind::Append]);
    for (line, expected) in [
        ("BLOCK START id BLPOP a 0", true),
        ("BLOCK START id BLPOP a w 0", false),
        ("BLOCK RENEW id ONCE a token 1 BLPOP w 0", false),
        ("BLOCK START id BLOCK START id BLPOP a 0", false),
        ("BLOCK SUSPEND id", false),
    ] {
        assert_eq!(
            passes(OperationKind::Call, b"a", &call_of(line.split(' '))),
            expected,
            "{line}"
        );
    }
    for (line, expected) in [
        ("ZUNIONSTORE w 2 a a2 WEIGHTS 1 2", true),
        ("ZUNIONSTORE a 2 a w", false),
        ("LMPOP 2 a {a}b LEFT", false),
        ("SORT a BY store GET # STORE w", true),
        ("SORT a STORE a GET store STORE {a}b", false),
        ("SORT a GET {a}*", false),
        ("GEORADIUS a 0 0 1 m STORE a STOREDIST {a}b", false),
        ("GET a", true),
        ("SET w GET", true),
        ("SET w 1 GET", false),
        ("GET {a}b", false),
        ("DEL a", false),
        ("OBJECT HELP {a}b", false),
        ("FLUSHSLOT", false),
        ("NOSUCH a", false),
        ("EXEC 1 {a}b sign", false),
    ] {
        let call = call_of(line.split(' '));
        let once = [call_of(["ONCE", "a", "token", "1"]), call.clone()].concat();
        for value in [call_of([b"EXEC", &b"0"[..], &call]), once, call] {
            assert_eq!(
                passes(OperationKind::Call, b"a", &value),
                expected,
                "{}",
                value.escape_ascii()
            );
        }
    }
}
