//! Logins and permissions. Rules and error texts are compared with a real Redis by `tests/system/likeness`.

use sunstar_acl::Edit;
use sunstar_base::call::call_of;
use sunstar_base::{AlignedBuf, Freshness, Rules, Sequence, SessionId, SessionOwner, UserTable};
use sunstar_commands::Command;
use sunstar_commands::grants::Grants;
use sunstar_commands::rights::{KeyAccess, Need};
use sunstar_wire::client::{
    Operation, OperationKind, RequestBuilder, encode_open_owned_session, encode_open_session,
};
use sunstar_wire::frame::scan_trusted;

use super::*;
use crate::{FrameDecision, NativeClient, has_subcommands};

impl Harness {
    /// Applies an ACL edit directly, in place of the node's user editor and the shard master.
    pub(super) fn edit_users(&mut self, edit: &Edit) -> Result<usize, String> {
        let version = self.gateway.acl.acl().users().version() + 1;
        let (bytes, deleted) =
            self.gateway.acl.acl().users().apply(edit, has_subcommands, [1; 32])?;
        self.install_users(&UserTable { version, bytes }, Freshness::Current);
        Ok(deleted)
    }

    pub(super) fn install_users(&mut self, table: &UserTable, freshness: Freshness) {
        let acl = self.gateway.acl.acl.clone();
        acl.borrow_mut().update_users(table, freshness);
        self.gateway.set_acl(&acl);
    }
}

/// Returns a password-protected gateway, an administrator, and a client logged in as `u` with these rules.
fn harness_with_user(rules: &str) -> (Harness, ConnectionId, ConnectionId) {
    let (mut env, admin) = Harness::with_client();
    let setup = format!("CONFIG SET requirepass secret\r\nACL SETUSER u on >pw {rules}\r\n");
    assert_eq!(env.send(admin, &setup), "+OK\r\n+OK\r\n");
    let user = env.connect(2);
    assert_eq!(env.send(user, "AUTH u pw\r\n"), "+OK\r\n");
    (env, admin, user)
}

/// Returns the name and a shortest request of every command that normally needs a login.
pub(super) fn commands_needing_login() -> impl Iterator<Item = (&'static str, String)> {
    let exempt = |it: &Command| ["auth", "hello", "quit", "reset"].contains(&it.name);
    Command::all_with_subcommands().filter(move |it| !it.is_container() && !exempt(it)).map(|it| {
        let words = it.name.replace('|', " ");
        let missing = it.arity.unsigned_abs() as usize - words.split(' ').count();
        (it.name, format!("{words}{}\r\n", " 1".repeat(missing)))
    })
}

#[test]
fn all_but_four_commands_need_a_login_and_permission() {
    let (mut env, _, user) = harness_with_user("~*");
    let anonymous = env.connect(3);
    for (name, line) in commands_needing_login() {
        assert_eq!(env.send(anonymous, &line), "-NOAUTH Authentication required.\r\n", "{line}");
        let denied = format!("-NOPERM User u has no permissions to run the '{name}' command\r\n");
        assert_eq!(env.send(user, &line), denied);
    }
}

#[test]
fn a_script_may_use_every_key_if_its_user_may_read_and_write_them_all() {
    let (mut env, _, user) = harness_with_user("+@all %R~* %W~*");
    let state = env.gateway.cx.connections.get(user).unwrap();
    let grants = Grants::read(env.gateway.acl.script_permissions_for(state), Rules::NEWEST.into());
    assert_eq!(grants.check(b"incr", &[Need::Key(b"k", KeyAccess::ALL)]), Ok(()));
}

#[test]
fn a_keyspace_command_in_once_needs_its_own_permission() {
    let (mut env, _, user) = harness_with_user("~k +once +swapdb");
    let denied = env.send(user, "ONCE k 1-1-1 1 FLUSHALL\r\n");
    assert!(denied.starts_with("-NOPERM") && denied.contains("'flushall'"), "{denied}");
    assert!(!env.send(user, "ONCE k 1-1-1 1 SWAPDB 0 1\r\n").starts_with("-NOPERM"));
    let (mut env, _, user) = harness_with_user("~k +@all -swapdb");
    env.assert_reply_prefix(user, "ONCE k 1-1-1 1 SWAPDB 0 1\r\n", "-NOPERM");
}

#[test]
fn an_unauthenticated_client_gets_little_memory_and_time() {
    let (mut env, ..) = harness_with_user("");
    let [many, long, silent] = [3, 4, 5].map(|id| env.connect(id));
    let error = |kind| format!("-ERR Protocol error: unauthenticated {kind} length\r\n");
    assert_eq!(env.send(many, "*11\r\n"), error("multibulk"));
    assert_eq!(env.send(long, "*1\r\n$16385\r\n"), error("bulk"));
    env.gateway.tick(env.now + Micros::from_secs(31));
    env.drain_outputs();
    assert_eq!(env.closed, [many, long, silent]);
}

#[test]
fn wrong_passwords_are_answered_slowly() {
    let (mut env, _, user) = harness_with_user("");
    assert_eq!(env.send(user, &"AUTH guess\r\n".repeat(50)).matches("-WRONGPASS").count(), 50);
    assert!(env.now >= Time(3_900_000), "{:?}", env.now);
}

#[test]
fn changes_reach_open_connections_and_queued_commands() {
    let (mut env, admin, user) = harness_with_user("~a* +@all");
    assert_eq!(env.send(user, "MULTI\r\nSET a 1\r\n"), "+OK\r\n+QUEUED\r\n");
    env.send(admin, "ACL SETUSER u -set\r\n");
    env.assert_reply_prefix(
        user,
        "EXEC\r\n",
        "-EXECABORT Transaction discarded because of: NOPERM",
    );
    for inside in ["SET a 1", "GET {a}b"] {
        env.assert_reply_prefix(user, &format!("ONCE a token 1 {inside}\r\n"), "-NOPERM");
    }
    assert_eq!(env.send(admin, "GET a\r\nACL DELUSER u nobody\r\n"), "$-1\r\n:1\r\n");
    assert_eq!(env.closed, [user]);
}

#[test]
fn a_command_held_by_a_partition_is_checked_against_new_users() {
    let (mut env, _, user) = harness_with_user("~* +@all");
    env.pass_millis(0);
    env.install_users(&UserTable::default(), Freshness::Unconfirmed);
    env.assert_reply_prefix(user, "PING\r\nACL SETUSER x\r\n", "+PONG\r\n-CLUSTERDOWN");
    env.install_users(&UserTable::default(), Freshness::Outdated);
    env.gateway.on_input(user, b"SET k 1\r\n", env.now);
    env.drain_outputs();
    env.edit_users(&Edit::Set("u".into(), vec!["-set".into()])).unwrap();
    env.assert_reply_prefix(user, "", "-NOPERM");
}

#[test]
fn a_node_that_is_cut_off_refuses_a_transaction_as_a_whole() {
    let (mut env, _, user) = harness_with_user("~* +@all");
    env.install_users(&UserTable::default(), Freshness::Unconfirmed);
    let replies = env.send(user, "MULTI\r\nINCR k\r\nEXEC\r\nMULTI\r\n");
    assert!(replies.starts_with("+OK\r\n+QUEUED\r\n-CLUSTERDOWN"), "{replies}");
    env.install_users(&UserTable::default(), Freshness::Current);
    assert_eq!(env.send(user, "INCR k\r\nDISCARD\r\n"), "+QUEUED\r\n+OK\r\n");
}

#[test]
fn acl_pubsub_default_applies_to_new_and_reset_users() {
    let (mut env, admin, _) = harness_with_user("+@all");
    env.send(admin, "ACL SETUSER cleared +get\r\nCONFIG SET acl-pubsub-default allchannels\r\n");
    for rules in ["u +ping", "new on", "narrow resetchannels &a (+get)", "cleared reset"] {
        env.check(admin, &format!("ACL SETUSER {rules}"), "+OK");
    }
    env.check(admin, "CONFIG SET acl-pubsub-default resetchannels;ACL SETUSER late", "+OK +OK");
    let list = env.send(admin, "ACL LIST\r\n");
    let channels = |name| {
        let line = list.lines().find(|it| it.starts_with(&format!("user {name} "))).expect(&list);
        line.split([' ', '(']).filter(|it| it.starts_with('&')).collect::<Vec<_>>().join(" ")
    };
    let users = ["u", "new", "narrow", "cleared", "late"];
    assert_eq!(users.map(channels), ["", "&*", "&a &*", "&*", ""]);
}

#[test]
fn acllog_max_len_bounds_the_refusals_that_are_kept() {
    let (mut env, admin, user) = harness_with_user("+get");
    for kept in [200, 3, 0] {
        env.check(admin, &format!("CONFIG SET acllog-max-len {kept}"), "+OK");
        for key in 0..210 {
            env.send(user, &format!("GET {key}\r\n"));
        }
        assert!(env.send(admin, "ACL LOG 999\r\n").starts_with(&format!("*{kept}\r\n")), "{kept}");
    }
}

#[test]
fn passwords_reach_no_monitor_and_no_log() {
    let (mut env, admin, user) = harness_with_user("+@all");
    env.send(admin, "CONFIG SET slowlog-log-slower-than 0\r\nMONITOR\r\n");
    for line in [
        "AUTH hunter2",
        "HELLO 2 AUTH u hunter2",
        "ACL SETUSER v >hunter2",
        "CONFIG SET requirepass hunter2",
    ] {
        env.send(user, &format!("{line}\r\nMULTI\r\n{line}\r\nEXEC\r\n"));
    }
    let shown = env.send(user, "SLOWLOG GET 99\r\nACL LOG\r\nACL LIST\r\nCONFIG GET *\r\n")
        + &env.take_replies(admin);
    assert!(shown.matches("(redacted)").count() > 10 && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn a_restricted_user_opens_no_session_in_the_name_of_a_gateway() {
    let (env, _, user) = harness_with_user("+get ~a*");
    let state = env.gateway.cx.connections.get(user).unwrap();
    let mut acl = env.gateway.acl.acl.borrow_mut();
    let client = NativeClient::new(&acl, state.auth.login.clone().unwrap(), state.client.address);
    let (mut owned, mut plain) = (Vec::new(), Vec::new());
    encode_open_owned_session(1, GroupId(1), SessionOwner::from_words([1; 3]).unwrap(), &mut owned);
    encode_open_session(1, GroupId(1), &mut plain);
    let owned = AlignedBuf::copy_of(&owned);
    let screened = client.authorize(&mut acl, &scan_trusted(&owned).unwrap(), Time(0));
    assert!(matches!(screened, Ok(FrameDecision::ForwardRewritten(frame)) if frame[..] == plain));
}

#[test]
fn native_calls_cannot_hide_a_command_or_a_key() {
    let (env, _, user) = harness_with_user("+@all -@dangerous +sort -del ~a* %W~w");
    let state = env.gateway.cx.connections.get(user).unwrap();
    let mut acl = env.gateway.acl.acl.borrow_mut();
    let client = NativeClient::new(&acl, state.auth.login.clone().unwrap(), state.client.address);
    let mut passes = |kind, key: &[u8], value: &[u8]| {
        let (mut builder, mut frame) = (RequestBuilder::new(), Vec::new());
        let sequence = Sequence(1);
        builder.push(&Operation { sequence, kind, flags: 0, key, value, expected: b"" });
        builder.encode_write(1, GroupId(1), SessionId(1), Sequence(1), &mut frame);
        let frame = AlignedBuf::copy_of(&frame);
        let decision = client.authorize(&mut acl, &scan_trusted(&frame).unwrap(), Time(0));
        !matches!(decision.unwrap(), FrameDecision::Refused(_))
    };
    let write_only =
        (0..=u8::MAX).map(OperationKind::from_number).filter(|&kind| passes(kind, b"w", b""));
    assert_eq!(write_only.collect::<Vec<_>>(), [OperationKind::Put, OperationKind::Append]);
    for (line, expected) in [
        ("BLOCK START id BLPOP a 0", true),
        ("BLOCK START id BLPOP a w 0", false),
        ("BLOCK RENEW id ONCE a token 1 BLPOP w 0", false),
        ("BLOCK START id BLOCK START id BLPOP a 0", false),
        ("BLOCK SUSPEND id", false),
    ] {
        let is_allowed = passes(OperationKind::Call, b"a", &call_of(line.split(' ')));
        assert_eq!(is_allowed, expected, "{line}");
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
            let is_allowed = passes(OperationKind::Call, b"a", &value);
            assert_eq!(is_allowed, expected, "{}", value.escape_ascii());
        }
    }
}
