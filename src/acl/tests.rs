//! Rules are compared with a real Redis by `tests/system/likeness`; these tests cover what Redis does not have.

use std::net::IpAddr;

use sunstar_base::Freshness::{Current, Outdated, Unconfirmed};
use sunstar_base::{GroupId, Micros, SessionId, Time, UserTable};
use sunstar_commands::Id;
use sunstar_commands::rights::{Denial, KeyAccess, Need};

use super::*;

const COMMAND_LOOKUP: LookupFn = |name| (name != b"nosuch").then_some(false);
const NOW: Time = Time(0);
const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

fn key_read_access(key: &str) -> Need<'_> {
    Need::Key(key.as_bytes(), KeyAccess::READ)
}

fn setuser(line: &str) -> Edit {
    let mut words = line.split(' ').map(Vec::from);
    Edit::Set(words.next().unwrap(), words.collect())
}

fn apply_edit(acl: &mut Acl, edit: &Edit) {
    let (bytes, _) = acl.users().apply(edit, COMMAND_LOOKUP, [7; 32]).unwrap();
    acl.update_users(&UserTable { version: acl.users().version() + 1, bytes }, Current);
}

fn acl_with(lines: &[&str]) -> Acl {
    let mut acl = Acl::new(LoginPolicy::default(), Current);
    for line in lines {
        apply_edit(&mut acl, &setuser(line));
    }
    acl
}

#[test]
fn one_selector_must_permit_the_command_and_all_keys() {
    let acl = acl_with(&["u +@write -del %R~a* %W~b* (+copy ~c)"]);
    let write = |key: &'static str| Need::Key(key.as_bytes(), KeyAccess::WRITE);
    let check = |command, from: &'static str, to: &'static str| {
        let request = CommandRequest::by_name(Id::command(command));
        let keys = [key_read_access(from), write(to)];
        acl.users().get(b"u").unwrap().authorize(request, &keys.into_iter())
    };
    assert_eq!((check(Id::COPY, "a1", "b1"), check(Id::COPY, "c", "c")), (Ok(()), Ok(())));
    assert_eq!(check(Id::DEL, "a1", "b1"), Err(Denial::Command));
    assert_eq!(check(Id::COPY, "b1", "a1"), Err(Denial::Unmet(0, key_read_access("b1"))));
    assert_eq!(check(Id::COPY, "c", "b1"), Err(Denial::Unmet(1, write("b1"))));
}

#[test]
fn the_table_has_the_documented_bytes() {
    let (bytes, _) =
        Users::initial(None).apply(&setuser("default"), COMMAND_LOOKUP, [b'k'; 32]).unwrap();
    let expected = b"\x01\0\0\x001\x20\0\0\0kkkkkkkkkkkkkkkkkkkkkkkkkkkkkkkk\x50\0\0\0\
        \x07\0\0\0default\x08\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0on\x06\0\0\0nopass\x10\0\0\0sanitize-payload\
        \x02\0\0\0~*\x02\0\0\0&*\x05\0\0\0+@all";
    assert_eq!(bytes, expected);
    assert!((0..bytes.len()).all(|cut| Users::decode(1, &bytes[..cut]).is_none()));
}

#[test]
fn a_table_that_cannot_be_read_lets_nobody_in() {
    let mut acl = acl_with(&[]);
    acl.update_users(&UserTable { version: 1, bytes: vec![1] }, Current);
    assert_eq!(acl.authenticate_handshake(None, LOOPBACK, NOW).err(), Some(LoginError::StaleUsers));
}

#[test]
fn a_login_outlives_its_password_but_not_its_user() {
    let mut acl = acl_with(&["u on >old ~* +@all"]);
    let login = acl.log_in(b"u", b"old", ip(1), NOW).unwrap();
    apply_edit(&mut acl, &setuser("u <old >new -get"));
    assert!(login.is_unrestricted() && !acl.refresh_login(&login).unwrap().is_unrestricted());
    apply_edit(&mut acl, &Edit::DeleteUsers(vec![b"u".to_vec()]));
    apply_edit(&mut acl, &setuser("u on >old"));
    assert!(acl.refresh_login(&login).is_none());
}

#[test]
fn a_login_at_a_node_that_was_cut_off_is_checked_again() {
    let mut acl = acl_with(&[]);
    let earlier = acl.anonymous_login().unwrap();
    acl.update_users(&UserTable::default(), Unconfirmed);
    let later = acl.anonymous_login().unwrap();
    apply_edit(&mut acl, &setuser("default >secret"));
    assert!(acl.refresh_login(&earlier).is_some() && acl.refresh_login(&later).is_none());
}

#[test]
fn the_first_acl_edit_revokes_the_passwordless_clusters_node_login() {
    let (open, mut acl) = (acl_with(&[]), acl_with(&[]));
    let (name, password) = open.node_credentials();
    let login = acl.log_in(name, &password, ip(1), NOW).unwrap();
    apply_edit(&mut acl, &setuser("default >secret"));
    assert!(acl.refresh_login(&login).is_none());
    assert_eq!(acl.log_in(name, &password, ip(1), NOW).err(), Some(LoginError::InvalidCredentials));
}

#[test]
fn guessing_is_slowed_for_one_address_and_user() {
    let mut acl = acl_with(&["u on >right", "v on >right"]);
    let attempts =
        (0..10_000).map(|millis| acl.log_in(b"u", b"wrong", ip(1), Time(millis * 1_000)).err());
    let checked = attempts.filter(|&error| error == Some(LoginError::InvalidCredentials));
    assert_eq!(checked.count(), 110);
    let mut attempt = |name, from, at| acl.log_in(name, b"right", ip(from), Time(at)).err();
    assert_eq!(attempt(b"u", 1, 9_999_000), Some(LoginError::Throttled));
    assert_eq!(attempt(b"u", 2, 9_999_000), None);
    assert_eq!(attempt(b"v", 1, 9_999_000), None);
    assert_eq!(attempt(b"u", 1, 10_100_000), None);
}

#[test]
fn protected_mode_ends_with_a_password() {
    let mut acl = acl_with(&[]);
    assert!(acl.blocks_ip(ip(1)) && !acl.blocks_ip("::ffff:127.0.0.1".parse().unwrap()));
    apply_edit(&mut acl, &setuser("default >secret"));
    assert!(acl.authenticate_handshake(Some((DEFAULT_USER, b"secret")), ip(1), NOW).is_ok());
}

#[test]
fn protected_mode_admits_members_but_not_the_login_that_anybody_can_derive() {
    let mut acl = acl_with(&[]);
    let (name, derivable) = acl.node_credentials();
    apply_edit(&mut acl, &Edit::StoreKey);
    let (_, secret) = acl.node_credentials();
    let mut error =
        |password: &[u8]| acl.authenticate_handshake(Some((name, password)), ip(1), NOW).err();
    assert_eq!((error(&secret), error(&derivable)), (None, Some(LoginError::ProtectedMode)));
    assert_ne!(secret, [7; 32], "the key itself crosses no wire");
}

fn policy_with(password: &[u8]) -> LoginPolicy {
    LoginPolicy { initial_password_hash: Some(Digest::new(password)), ..LoginPolicy::default() }
}

#[test]
fn a_given_password_closes_a_default_user_without_one_until_that_is_opened_on_purpose() {
    let mut acl = acl_with(&["metrics on >m +info"]);
    acl.set_login_policy(LoginPolicy { is_other_users_password: true, ..policy_with(b"secret") });
    assert!(acl.needs_no_password());
    acl.set_login_policy(policy_with(b"secret"));
    assert!(!acl.needs_no_password(), "already before it is stored");
    let mut editor = UsersEditor::<()>::new(COMMAND_LOOKUP, [7; 32]);
    let Some(EditorOutput::ProposeUsers(_, table)) = editor.poll(&acl, NOW) else { panic!("kept") };
    let mut other = acl_with(&[]);
    for acl in [&mut acl, &mut other] {
        acl.update_users(&table, Current);
        assert!(!acl.needs_no_password() && acl.users().get(b"metrics").is_some());
    }
    apply_edit(&mut acl, &setuser("default nopass"));
    assert!(acl.needs_no_password());
    other.set_login_policy(policy_with(b"another"));
    assert!(other.ignores_initial_password());
}

#[test]
fn the_clusters_key_outlasts_every_edit_and_stores_no_users() {
    for lines in [&[][..], &["u"]] {
        let mut acl = acl_with(lines);
        let key = |acl: &Acl| acl.peer_secrets(false, false).cluster_key;
        let earlier = key(&acl);
        let (bytes, _) = acl.users().apply(&Edit::StoreKey, COMMAND_LOOKUP, [1; 32]).unwrap();
        assert!(bytes.starts_with(b"\x01\0\0\x003\0\0\0\0\x20\0\0\0"));
        acl.update_users(&UserTable { version: 9, bytes }, Current);
        let expected = earlier.or(Some(Digest([1; 32])));
        assert_eq!((key(&acl), acl.users().is_stored()), (expected, !lines.is_empty()));
        apply_edit(&mut acl, &setuser("default >secret"));
        assert!(key(&acl) == expected && acl.users().has_cluster_key());
    }
}

#[test]
fn peers_must_prove_an_administrators_secret_once_the_cluster_is_closed() {
    let is_required = |acl: &Acl| {
        [(false, false), (true, false), (true, true)]
            .map(|(may_require, is_exposed)| acl.peer_secrets(may_require, is_exposed).is_required)
    };
    let mut acl = acl_with(&["app on >a +@read", "ops on >o +@admin", "gone off >g +@all"]);
    assert_eq!(is_required(&acl), [false, false, true]);
    apply_edit(&mut acl, &setuser("default -@admin"));
    assert_eq!(is_required(&acl), [false, true, true], "an upgrade is under way");
    apply_edit(&mut acl, &Edit::StoreKey);
    assert_eq!(is_required(&acl), [true; 3]);
    assert_eq!(acl.peer_secrets(true, false).admin_passwords, [Digest::new(b"o")]);
}

#[test]
fn a_session_number_serves_one_user_in_one_group() {
    let acl = acl_with(&["u", "v"]);
    let [own, other] = [b"u", b"v"].map(|name| acl.session_cipher(acl.users().get(name).unwrap()));
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..100 {
        let session = SessionId(random.u64(..1 << 32));
        let shown = own.encrypt(GroupId(1), session);
        assert_eq!(own.decrypt(GroupId(1), shown), session);
        let misused = [
            other.decrypt(GroupId(1), shown),
            own.decrypt(GroupId(2), shown),
            own.decrypt(GroupId(1), session),
        ];
        assert!(misused.iter().all(|it| it.0 >> 32 != 0), "{misused:?}");
    }
}

#[test]
fn an_edit_that_loses_a_race_is_applied_to_the_winners_table() {
    let (mut acl, mut editor) = (acl_with(&[]), UsersEditor::new(COMMAND_LOOKUP, [7; 32]));
    editor.enqueue((), String::new(), setuser("loser"), NOW);
    assert!(matches!(editor.poll(&acl, NOW), Some(EditorOutput::ProposeUsers(1, _))));
    editor.handle_result(1, Err("too late".to_owned()), NOW);
    let later = NOW + Micros::from_secs(1);
    acl.update_users(&UserTable::default(), Outdated);
    assert_eq!(editor.poll(&acl, later), None);
    apply_edit(&mut acl, &setuser("winner"));
    let Some(EditorOutput::ProposeUsers(2, table)) = editor.poll(&acl, later) else {
        panic!("no retry")
    };
    assert_eq!((table.version, Users::decode(2, &table.bytes).unwrap().iter().len()), (2, 3));
    editor.handle_result(1, Ok(()), later);
    assert_eq!(editor.poll(&acl, later), None, "the answer to another attempt");
    let Some(EditorOutput::Answer((), Err(error))) = editor.poll(&acl, Time(9_000_000)) else {
        panic!("no end")
    };
    assert!(error.starts_with("UNCERTAIN"), "{error}");
}

#[test]
fn password_removal_stores_no_user_table_if_none_was_set() {
    let unlock = Edit::ClearRequirepass(sunstar_base::settings::ClusterSettings::default());
    let (mut open, mut locked) = (acl_with(&[]), acl_with(&["default >secret"]));
    assert!(!locked.needs_no_password());
    apply_edit(&mut open, &unlock);
    apply_edit(&mut locked, &unlock);
    assert!(locked.needs_no_password() && locked.users().default_user().passwords().is_empty());
    assert_eq!((open.users().version(), open.users().is_stored()), (1, false));
}

#[test]
fn errors_name_limits_but_never_passwords() {
    let error = |line: &str| {
        Users::initial(None).apply(&setuser(line), COMMAND_LOOKUP, [0; 32]).unwrap_err()
    };
    assert!(error(&"n".repeat(1_025)).contains("1024 bytes"));
    assert!(error(&format!("u{}", " ~k".repeat(4_097))).contains("4096 rules"));
    assert!(error(&format!("u ~{}", "k".repeat(1 << 20))).contains("delete some"));
    let redacted = setuser("u on >secret +get").redacted_text();
    assert_eq!(redacted, "acl setuser u on >(redacted) +get");
    assert_eq!(setuser(">secret").redacted_text(), "acl setuser >(redacted)");
}

#[test]
fn rules_replace_and_merge_with_earlier_ones() {
    let acl = acl_with(&[
        "u >b >a >b >c %R~x ~y &m &n &m +get +select|0 +set -get +@read",
        "u <b >b %W~x %R~y &m +select|1 -select +select|2 +set (~z ~z +get -get)",
    ]);
    let user = acl.users().get(b"u").unwrap();
    assert_eq!(user.passwords(), [b"a", b"c", b"b"].map(|it| Digest::new(it)));
    let line = String::from_utf8(user.to_line()).unwrap();
    let rules = " ~x ~y resetchannels &m &n -@all -get +@read -select +select|2 +set (~z resetchannels -@all -get)";
    assert!(line.ends_with(rules), "{line}");
}

/// This user has more rules than an edit allows. If any work were quadratic in the rules, the test would run for hours.
#[test]
fn a_user_with_very_many_rules_is_read_and_checked() {
    let names: Vec<_> = (0..50_000).map(|number| format!("{number:064x}")).collect();
    let rules = names.iter().flat_map(|it| {
        [format!("#{it}"), format!("~{it}:*"), format!("&{it}"), format!("+get|{it}")]
    });
    let mut user = User::new(b"u", 0);
    user.apply(&rules.chain(["+mget".to_owned()]).collect::<Vec<_>>(), None).unwrap();
    assert_eq!(user.to_rules().len(), 200_005);
    let keys: Vec<_> = names.iter().map(|name| format!("{name}:key")).collect();
    let request = CommandRequest::by_name(Id::MGET.command());
    assert_eq!(user.authorize(request, &keys.iter().map(|key| key_read_access(key))), Ok(()));
    assert!(names.iter().all(|name| user.permits_channel(Need::Channels(name.as_bytes()))));
}

#[test]
fn an_edit_of_one_user_leaves_the_logins_of_others_alone() {
    let mut acl = acl_with(&["u on >pw", "v on >pw"]);
    let logins = [b"u", b"v"].map(|name| acl.log_in(name, b"pw", ip(1), NOW).unwrap());
    apply_edit(&mut acl, &setuser("v ~k"));
    let unchanged = logins.map(|it| acl.refresh_login(&it).unwrap().has_same_permissions_as(&it));
    assert_eq!(unchanged, [true, false]);
}
