use std::thread;

use sunstar_base::{AlignedBuf, ConnectionId, Micros};
use sunstar_reactor::CoreMessage;

use super::*;
use crate::system::{Features, Interest, WaitParams};

fn wakers(cores: usize) -> Arc<[CoreWaker]> {
    (0..cores).map(|_| CoreWaker::new().expect("descriptors are left")).collect()
}

fn two_cores() -> (CoreMesh, CoreMesh, Ring) {
    let mut meshes = connect_cores(&wakers(2));
    (meshes.remove(0), meshes.remove(0), Ring::for_test(Features::ALL))
}

fn numbered_message(request_id: u64) -> MeshMessage {
    MeshMessage::StatusRequest { request_id, detail: sunstar_admin::StatusDetail::None }
}

fn message_number(message: &MeshMessage) -> u64 {
    match message {
        MeshMessage::StatusRequest { request_id, .. } => *request_id,
        _ => panic!("another message"),
    }
}

#[test]
fn messages_stay_ordered_when_the_ring_is_full() {
    let (mut sender, mut receiver, mut ring) = two_cores();
    let total = 10 * ring_capacity(2) as u64;
    for ticket in 0..total {
        sender.send(CoreId(1), numbered_message(ticket));
    }
    for expected in 0..total {
        sender.flush(&mut ring);
        let message = receiver.receive(0).expect("nothing is lost");
        assert_eq!(message_number(&message), expected);
    }
    assert!(receiver.receive(0).is_none());
}

#[test]
fn only_sleeping_cores_are_woken_and_only_once() {
    let (mut sender, mut receiver, mut ring) = two_cores();
    sender.send(CoreId(1), numbered_message(1));
    sender.flush(&mut ring);
    assert!(!receiver.wakers[1].eventfd.reset(), "it is awake");
    assert!(!receiver.prepare_to_sleep(), "a message waits");
    receiver.receive(0).expect("sent");
    receiver.mark_awake();
    assert!(receiver.prepare_to_sleep(), "nothing is there");
    sender.send(CoreId(1), numbered_message(2));
    sender.send(CoreId(1), numbered_message(3));
    assert!(!receiver.wakers[1].eventfd.reset(), "not before the turn's end");
    sender.flush(&mut ring);
    assert!(receiver.wakers[1].eventfd.reset());
    sender.send(CoreId(1), numbered_message(4));
    sender.flush(&mut ring);
    assert!(!receiver.wakers[1].eventfd.reset(), "it was rung already");
}

#[test]
fn sleeping_core_never_misses_a_message() {
    // `None` selects epoll. Cores can have different backends if locked memory runs out.
    let open = |msg_ring: Option<bool>| match msg_ring {
        Some(msg_ring) => Ring::for_test(Features { msg_ring, ..Features::ALL }),
        None => Ring::epoll().unwrap(),
    };
    for msg_ring in [[Some(false); 2], [Some(true); 2], [None; 2], [None, Some(true)]] {
        let core_wakers = wakers(2);
        thread::scope(|scope| {
            for (mesh, msg_ring) in connect_cores(&core_wakers).into_iter().zip(msg_ring) {
                scope.spawn(move || exchange_messages(mesh, open(msg_ring)));
            }
        });
    }
}

/// Ping-pongs messages between two cores, so that a lost wake-up deadlocks the test.
fn exchange_messages(mut mesh: CoreMesh, mut ring: Ring) {
    let other = 1 - mesh.own_core.0;
    let notifier = mesh.wakers[usize::from(mesh.own_core.0)].eventfd.clone();
    mesh.register_ring(&ring).unwrap();
    ring.watch_fd(0, &notifier, Interest::Readable);
    for ticket in 0..2_000 {
        mesh.send(CoreId(other), numbered_message(ticket));
        mesh.flush(&mut ring);
        while mesh.prepare_to_sleep() {
            if !ring.wait_for_completions(Micros::from_secs(3_600)).is_empty() {
                assert!(notifier.reset());
                assert!(mesh.wakers.iter().any(|it| it.ring_fd.get().is_none()));
                ring.watch_fd(0, &notifier, Interest::Readable);
            }
        }
        mesh.mark_awake();
        assert_eq!(message_number(&mesh.receive(other.into()).unwrap()), ticket);
    }
    ring.wait_blocking(WaitParams::NON_BLOCKING);
}

#[test]
fn clients_frames_are_refused_when_too_many_bytes_wait() {
    let (mut sender, mut receiver, mut ring) = two_cores();
    let connection = ConnectionId(1);
    let mut frame = AlignedBuf::new();
    frame.resize(CLIENT_FRAME_BODY_MAX);
    let max = queued_bytes_max(2) / frame.len();
    for _ in 0..max {
        assert!(!sender.is_full(CoreId(1), frame.len()));
        let frame = frame.clone();
        sender.send(CoreId(1), MeshMessage::ToReactor(CoreMessage::Request { connection, frame }));
    }
    assert!(sender.is_full(CoreId(1), frame.len()));
    sender.flush(&mut ring);
    receiver.receive(0).expect("sent");
    assert!(!sender.is_full(CoreId(1), frame.len()), "one was taken");
    assert!(sender.is_full(CoreId(1), frame.len() + 1));
    while receiver.receive(0).is_some() {}
    assert!(!sender.is_full(CoreId(1), usize::MAX / 2), "one of any size, if nothing waits");
}
