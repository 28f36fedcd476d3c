use std::thread;

use sunstar_base::{AlignedBuf, ConnectionId, Micros};
use sunstar_reactor::CoreMessage;

use super::*;
use crate::system::{Features, Interest, Wait};

fn sleepers(cores: usize) -> Arc<[Sleeper]> {
    (0..cores).map(|_| Sleeper::new().expect("descriptors are left")).collect()
}

fn ring() -> Ring {
    Ring::for_test(Features::ALL)
}

fn numbered(ticket: u64) -> Letter {
    Letter::StatusRequest { ticket, detail: sunstar_admin::Detail::None }
}

fn number(letter: &Letter) -> u64 {
    match letter {
        Letter::StatusRequest { ticket, .. } => *ticket,
        _ => panic!("another letter"),
    }
}

#[test]
fn letters_keep_their_order_though_the_ring_is_full() {
    let (sleepers, mut ring) = (sleepers(2), ring());
    let mut meshes = mesh(&sleepers);
    let (mut receiver, mut sender) = (meshes.pop().expect("two"), meshes.pop().expect("two"));
    let total = 10 * ring_capacity(2) as u64;
    for ticket in 0..total {
        sender.send(CoreId(1), numbered(ticket));
    }
    for expected in 0..total {
        sender.publish(&mut ring);
        let letter = receiver.receive(0).expect("nothing is lost");
        assert_eq!(number(&letter), expected);
    }
    assert!(receiver.receive(0).is_none());
}

#[test]
fn only_sleepers_are_rung_and_once() {
    let (sleepers, mut ring) = (sleepers(2), ring());
    let mut meshes = mesh(&sleepers);
    let (mut receiver, mut sender) = (meshes.pop().expect("two"), meshes.pop().expect("two"));
    sender.send(CoreId(1), numbered(1));
    sender.publish(&mut ring);
    assert!(!sleepers[1].bell.silence(), "it is awake");
    assert!(!receiver.fall_asleep(), "a letter waits");
    receiver.receive(0).expect("sent");
    receiver.wake_up();
    assert!(receiver.fall_asleep(), "nothing is there");
    sender.send(CoreId(1), numbered(2));
    sender.send(CoreId(1), numbered(3));
    assert!(!sleepers[1].bell.silence(), "not before the turn's end");
    sender.publish(&mut ring);
    assert!(sleepers[1].bell.silence());
    sender.send(CoreId(1), numbered(4));
    sender.publish(&mut ring);
    assert!(!sleepers[1].bell.silence(), "it was rung already");
}

#[test]
fn a_sleeper_never_misses_a_letter() {
    // `None` is epoll. Where locked memory runs out, only some of a node's cores have an `io_uring`.
    let open = |messages: Option<bool>| match messages {
        Some(messages) => Ring::for_test(Features { messages, ..Features::ALL }),
        None => Ring::epoll().unwrap(),
    };
    for messages in [[Some(false); 2], [Some(true); 2], [None; 2], [None, Some(true)]] {
        let sleepers = sleepers(2);
        thread::scope(|scope| {
            for (mesh, messages) in mesh(&sleepers).into_iter().zip(messages) {
                scope.spawn(move || exchange_letters(mesh, open(messages)));
            }
        });
    }
}

/// Each of two cores waits for the other's letter before it sends the next, so a lost wake-up stops both.
fn exchange_letters(mut mesh: Mesh, mut ring: Ring) {
    let other = 1 - mesh.me.0;
    let bell = mesh.sleepers[usize::from(mesh.me.0)].bell.clone();
    mesh.listen_on(&ring).unwrap();
    ring.watch(0, &bell, Interest::Readable);
    for ticket in 0..2_000 {
        mesh.send(CoreId(other), numbered(ticket));
        mesh.publish(&mut ring);
        while mesh.fall_asleep() {
            ring.wait(Wait { events: 1, at_most: Micros::from_secs(3_600) });
            let mut completions = Vec::new();
            ring.take_completions(&mut completions);
            if !completions.is_empty() {
                assert!(bell.silence());
                assert!(mesh.sleepers.iter().any(|it| it.address.get().is_none()));
                ring.watch(0, &bell, Interest::Readable);
            }
        }
        mesh.wake_up();
        assert_eq!(number(&mesh.receive(other.into()).unwrap()), ticket);
    }
    ring.wait(Wait::NOT);
}

#[test]
fn clients_frames_are_refused_when_too_many_bytes_wait() {
    let (sleepers, mut ring) = (sleepers(2), ring());
    let mut meshes = mesh(&sleepers);
    let (mut receiver, mut sender) = (meshes.pop().expect("two"), meshes.pop().expect("two"));
    let connection = ConnectionId(1);
    let mut frame = AlignedBuf::new();
    frame.resize(CLIENT_FRAME_BODY_MAX);
    let max = load_max(2) / frame.len();
    for _ in 0..max {
        assert!(!sender.is_full(CoreId(1), frame.len()));
        let frame = frame.clone();
        sender.send(CoreId(1), Letter::Core(CoreMessage::Request { connection, frame }));
    }
    assert!(sender.is_full(CoreId(1), frame.len()));
    sender.publish(&mut ring);
    receiver.receive(0).expect("sent");
    assert!(!sender.is_full(CoreId(1), frame.len()), "one was taken");
    assert!(sender.is_full(CoreId(1), frame.len() + 1));
    while receiver.receive(0).is_some() {}
    assert!(!sender.is_full(CoreId(1), usize::MAX / 2), "one of any size, if nothing waits");
}
