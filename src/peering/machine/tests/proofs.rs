//! Tests who gets in when nodes must prove a secret.

use sunstar_acl::{Digest, PeerSecrets};
use sunstar_wire::handshake::{PeerHelloReply, PeerProof};

use super::*;

fn digest(text: &str) -> Option<Digest> {
    (!text.is_empty()).then(|| Digest::new(text.as_bytes()))
}

/// A member of the cluster with this key, whose administrator has the password `new`.
fn member(key: &str, own_password: &str) -> PeerSecrets {
    let (cluster_key, own_password) = (digest(key), digest(own_password));
    let admin_passwords = Vec::from_iter(digest("new"));
    PeerSecrets { cluster_key, own_password, admin_passwords, is_required: true }
}

/// A node without a table of users.
fn newcomer(password: &str) -> PeerSecrets {
    let own_password = digest(password);
    let (admin_passwords, is_required) = (Vec::from_iter(own_password), own_password.is_some());
    PeerSecrets { cluster_key: None, own_password, admin_passwords, is_required }
}

fn pair_with(secrets: [PeerSecrets; 2]) -> NodePair {
    let mut pair = NodePair::new();
    pair.nodes.iter_mut().zip(secrets).for_each(|(node, it)| node.set_secrets(START, it));
    pair
}

/// Sends `frames` to n2 on a new connection, and returns its answers and whether it has closed that.
fn call_n2(pair: &mut NodePair, frames: &[&[u8]], is_throttled: bool) -> (AlignedBuf, bool) {
    let (node, now, socket) = (&mut pair.nodes[1], pair.now, 1_000);
    node.handle_accept(now, socket);
    for frame in trusted_frames(&AlignedBuf::copy_of(&frames.concat())) {
        if is_throttled {
            node.ignore_passwords(socket);
        }
        node.handle_frame((now, WallTime(now.0)), socket, &frame, &mut Disk::default());
    }
    let (mut answers, mut is_closed) = (AlignedBuf::new(), false);
    while let Some(output) = node.poll() {
        match output {
            Output::Send(_, bytes) => answers.extend_from_slice(&bytes),
            other => is_closed |= matches!(other, Output::Close(_, PeerCloseReason::Unproven(_))),
        }
    }
    (answers, is_closed)
}

/// The first two frames that n1 has sent: its hello, and its proof.
fn handshake_of_n1(pair: &NodePair) -> [Vec<u8>; 2] {
    let sent = pair.transcript.iter().filter(|(from, _)| *from == 0).map(|(_, bytes)| bytes);
    let is_callers_proof = |bytes: &&Vec<u8>| {
        let bytes = AlignedBuf::copy_of(bytes);
        let step = PeerProof::parse(&trusted_frames(&bytes).next().unwrap());
        step.is_ok_and(|it| it.nonce.is_none())
    };
    [sent.clone().next().unwrap().clone(), sent.clone().find(is_callers_proof).unwrap().clone()]
}

#[test]
fn nodes_meet_only_if_they_share_the_key_or_a_valid_password() {
    let cases = [
        (member("key", ""), member("key", ""), true),
        (member("key", "old"), member("key", "older"), true),
        (member("key", "old"), newcomer("new"), true),
        (member("key", ""), newcomer("new"), true),
        (newcomer("new"), newcomer("new"), true),
        (member("key", "new"), member("other", "new"), true),
        (member("key", "old"), newcomer("old"), false),
        (member("key", "new"), newcomer("wrong"), false),
        (member("key", "new"), newcomer(""), false),
        (newcomer("new"), newcomer(""), false),
        (member("key", ""), member("other", ""), false),
    ];
    for (number, (one, other, meets)) in cases.into_iter().enumerate() {
        for secrets in [[one.clone(), other.clone()], [other, one]] {
            let mut pair = pair_with(secrets.clone());
            let expected: &[&str] = if meets { &["n1 up", "n2 up"] } else { &[] };
            assert_eq!(pair.run(3_000), expected, "case {number}");
            let are_strangers = !meets && secrets[0].own_password != secrets[1].own_password;
            for (node, secrets) in pair.nodes.iter().zip(secrets).filter(|_| are_strangers) {
                assert!(!secrets.is_required || node.incarnations().is_empty(), "case {number}");
            }
        }
    }
}

#[test]
fn a_recorded_handshake_gets_nothing_from_a_member() {
    let mut pair = pair_with([member("key", "new"), member("key", "new")]);
    pair.run(1_000);
    let [hello, proof] = handshake_of_n1(&pair);
    let (answers, is_closed) = call_n2(&mut pair, &[&hello, &proof], false);
    let [challenge, reply] = trusted_frames(&answers).collect::<Vec<_>>()[..] else { panic!() };
    assert!(is_closed && PeerProof::parse(&challenge).unwrap().proofs.is_empty());
    let reply = PeerHelloReply::parse(&reply).unwrap();
    assert!(reply.refusal.unwrap().starts_with("NOAUTH n1 has not proved"));
    assert_eq!((reply.map, reply.incarnation), (None, Incarnation(0)));
}

#[test]
fn no_proof_is_given_for_a_hello_that_names_another_node() {
    let mut pair = pair_with([newcomer("new"), newcomer("new")]);
    let mut hello = Vec::new();
    let (wanted_node, nonce) = (NodeId(3), Some([1; 16]));
    PeerHello { node: NodeId(1), wanted_node, nonce, ..PeerHello::default() }.encode(&mut hello);
    let (answers, is_closed) = call_n2(&mut pair, &[&hello], false);
    assert!(is_closed && trusted_frames(&answers).all(|it| it.kind == FrameKind::PeerHelloReply));
}

#[test]
fn an_address_that_guesses_passwords_can_still_prove_the_key() {
    for (caller, is_refused) in [(newcomer("new"), true), (member("key", "new"), false)] {
        for is_throttled in [false, true] {
            // n2 draws the same first nonce as in the recording, so the recorded proof fits.
            let mut recorded = pair_with([caller.clone(), member("key", "")]);
            recorded.nodes[1].detectors = VecMap::new();
            recorded.run(1_000);
            let [hello, proof] = handshake_of_n1(&recorded);
            let mut pair = pair_with([caller.clone(), member("key", "")]);
            let (_, is_closed) = call_n2(&mut pair, &[&hello, &proof], is_throttled);
            assert_eq!(is_closed, is_refused && is_throttled);
        }
    }
}

#[test]
fn connections_from_before_a_cluster_closed_are_proved_or_ended() {
    for (other, expected) in [(member("key", ""), &[][..]), (newcomer(""), &["n1 down", "n2 down"])]
    {
        let mut pair = NodePair::connected();
        pair.nodes[1].route(pair.now, PeerCore { node: NodeId(1), ..N2 }, vec![0]);
        pair.run(10);
        pair.nodes[0].set_secrets(pair.now, member("key", ""));
        pair.nodes[1].set_secrets(pair.now, other);
        let mut events = pair.run(6_000);
        events.retain(|it| it.ends_with("down"));
        assert_eq!(events, expected);
        let is_link = |role: &SocketRole| matches!(role, SocketRole::InboundLink(_));
        assert_eq!(pair.nodes[0].socket_roles.values().any(is_link), expected.is_empty());
    }
}
