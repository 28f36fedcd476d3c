//! Tests that users and their permissions apply on every node and port.

use std::collections::BTreeSet;

use sunstar::base::stage::Stage;
use sunstar::base::{AlignedBuf, ClusterId, GroupId, Sequence};
use sunstar::client::{Access, ClientError, Command, Rejection};
use sunstar::io::ROUTES;
use sunstar::wire::client::{Outcome, encode_map_request};
use sunstar::wire::frame::{FrameKind, append_frame, trusted_frames};
use sunstar::wire::handshake::ClientHello;
use sunstar_testbed::{Node, wait_until};

use crate::support::manual::{assert_same, quoted, read, rows};
use crate::support::site::{LOCKED, PASSWORD, Site, exchange};
use crate::support::{ONE, RawConnection, THREE, encoded};

#[test]
fn logs_and_epochs_name_who_changed_what_and_no_password() {
    let site = Site::start(THREE, &format!("{LOCKED}[logging]\nlevel = 'trace'"));
    site.ctl("user set", &format!("ann on +@admin >{PASSWORD}"));
    let changes = format!("CONFIG SET requirepass {PASSWORD};ACL SETUSER x {PASSWORD}");
    site.redis(0, &format!("AUTH ann {PASSWORD};{changes}"));
    site.ctl("move", "1 --to g2 --wait --user ann");
    site.ctl("group remove", "g3 n2 --user ann");
    let mentions = || site.ctl("epochs", "").matches("ann@127.0.0.1:").count();
    wait_until("both epochs name her", || mentions() >= 2);
    let logs: String = site.cluster.all().iter().map(Node::log).collect();
    for action in ["POST /placement", "POST /group/g3", "acl setuser default resetpass >(redacted)"]
    {
        let mut by_ann = logs.lines().filter(|line| line.contains("by=\"ann@127.0.0.1:"));
        assert!(by_ann.any(|line| line.contains(action)), "{action}");
    }
    assert!(!(logs + &site.ctl("status", "--output json")).contains(PASSWORD));
}

#[test]
fn a_native_client_has_its_users_rights() {
    let site = Site::start(ONE, LOCKED);
    site.ctl("user set", "app on >pw +@string ~app:*");
    let refusal = |access: &Access| site.client(access).unwrap_err().to_string();
    assert!(refusal(&Access::default()).contains("NOAUTH"));
    assert!(refusal(&site.access("app", "wrong")).contains("WRONGPASS"));
    let mut client = site.client(&site.access("app", "pw")).unwrap();
    let tickets = [b"app:1", b"other", b"app:1"]
        .map(|key| client.submit(Command::Append { key, value: b"x" }).unwrap());
    let denied = Some(ClientError::Rejected(Rejection::Denied));
    assert_eq!(tickets.map(|ticket| client.wait(ticket).err()), [None, denied, None]);
    assert_eq!(client.delete(b"app:1").err(), denied);
    site.ctl("user set", "app +@all ~*");
    assert_eq!(client.append(b"app:1", b"x").unwrap().value, 3);
    assert_eq!(client.get(b"other").unwrap().value, None);
}

#[test]
fn long_commands_need_the_same_rights_and_pieces_are_their_users() {
    let site = Site::start(ONE, LOCKED);
    let [mut app, mut other] = ["app", "other"].map(|name| {
        site.ctl("user set", &format!("{name} on >pw +@string ~{name}:*"));
        site.client(&site.access(name, "pw")).unwrap()
    });
    let (value, denied) = (vec![7; 4 << 20], Err(ClientError::Rejected(Rejection::Denied)));
    app.put(b"app:1", &value).unwrap();
    assert!(
        app.get(b"app:1").unwrap().value == Some(value.clone()),
        "they differ, and are too long to show"
    );
    for length in [2 << 20, 4 << 20] {
        assert_eq!(other.put(b"app:1", &value[..length]).map(drop), denied);
        assert_eq!(other.append(b"app:1", &value[..length]).map(drop), denied);
    }
    let foreign = Stage::Drop(&[0; 24]).to_call();
    let ticket = other.submit(Command::Call { key: b"other:1", call: &foreign, reads: false });
    assert_eq!(other.wait(ticket.unwrap()).map(drop), denied);
}

#[test]
fn a_restricted_user_cannot_enter_anothers_session() {
    let site = Site::start(ONE, "");
    let (mut raw, _) = RawConnection::greet(site.cluster.all()[0].config().client, GroupId(1));
    let mut append_in = |session: Option<_>| {
        let session = session.unwrap_or_else(|| raw.open_session(1, GroupId(1)).session);
        (session, raw.append(2, (GroupId(1), session, Sequence(1)), b"k", b"x").unwrap().outcome)
    };
    let (foreign, _) = append_in(None);
    site.ctl("user set", "default -flushall");
    assert_eq!(append_in(Some(foreign)).1, Outcome::SessionExpired);
    assert_eq!(append_in(None).1, Outcome::Ok);
}

#[test]
fn every_route_takes_the_right_that_the_manual_names() {
    let site = Site::start(ONE, LOCKED);
    let rights = ["-@all", "+info", "+@admin", "+@admin %R~*", "%R~*", "+acl|list", "+acl|setuser"];
    for (user, right) in rights.iter().enumerate() {
        site.ctl("user set", &format!("u{user} on >pw {right}"));
    }
    let (page, admin) =
        (read("docs/security.md").replace("\\|", "¦"), site.cluster.all()[0].config().admin);
    let mut documented = BTreeSet::new();
    for row in rows(&page, "Request") {
        let needed = quoted(row[1]).next().map(|right| right.replace('¦', "|"));
        for request in quoted(row[0]) {
            let (route, body) = request.split_at(request.find(" {").unwrap_or(request.len()));
            documented.insert(without_parameter(route));
            let status = |login: &str| site.http(admin, login, route, body).unwrap();
            assert_eq!(status("") == 401, needed.is_some(), "{request}");
            for (user, right) in rights.into_iter().enumerate() {
                let lists = |rule: &str| right.split(' ').any(|it| it == rule);
                let has = |rule: &str| lists(rule) || lists("+@admin") && rule.starts_with('+');
                let is_enough = needed.as_ref().is_none_or(|it| it.split(' ').all(has));
                let is_allowed = status(&format!("u{user}:pw")) != 403;
                assert_eq!(is_allowed, is_enough, "{request} with {right}");
            }
        }
    }
    let served = ROUTES.iter().map(|it| without_parameter(&format!("{} {}", it.method, it.path)));
    assert_same(documented, served);
}

/// `GET /group` for `GET /group/1`.
fn without_parameter(request: &str) -> String {
    request.split('/').take(2).collect::<Vec<_>>().join("/")
}

#[test]
fn every_kind_of_frame_is_in_the_manual_and_none_is_served_to_a_stranger() {
    let site = Site::start(ONE, LOCKED);
    let (page, kinds) =
        (read("docs/security.md"), (0..=u8::MAX).filter_map(FrameKind::from_number));
    let documented = rows(&page, "Frame").flat_map(|row| quoted(row[0])).map(str::to_owned);
    assert_same(documented, kinds.clone().map(|kind| format!("{kind:?}")));
    let hello = encoded(|out| ClientHello::new(ClusterId(0), GroupId(0)).encode(out));
    let map_request = encoded(|out| encode_map_request(1, out));
    for (kind, mut sent) in kinds.flat_map(|kind| [(kind, Vec::new()), (kind, hello.clone())]) {
        append_frame(kind, &map_request[16..], &mut sent);
        let answer =
            AlignedBuf::copy_of(&exchange(site.cluster.all()[0].config().client, None, &sent));
        let mut frames = trusted_frames(&answer);
        assert!(frames.all(|frame| frame.kind == FrameKind::ClientHelloReply), "{kind:?}");
    }
}
