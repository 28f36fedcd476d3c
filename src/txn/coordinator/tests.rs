//! Tests of the coordinator with a host that only records the steps sent.

use sunstar_base::call::arguments_of;

use super::*;

#[derive(Default)]
struct RecordingHost {
    now: Time,
    sent: Vec<Vec<u8>>,
}

impl Host<Vec<u8>> for RecordingHost {
    fn now(&self) -> Time {
        self.now
    }

    fn patience(&self) -> Micros {
        Micros::from_secs(4)
    }

    fn nonce(&mut self) -> u64 {
        1
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        longest
    }

    fn send(&mut self, _: Micros, _: Slot, call: Vec<u8>) {
        self.sent.push(call);
    }

    fn prepares_groups(&self) -> bool {
        true
    }

    fn draft(&mut self, _: &Vec<u8>, _: Option<&Keepers>) -> Option<MessagesBySlot> {
        Some(Vec::new())
    }
}

type TestCoordinator = Coordinator<Vec<u8>, ()>;

fn begin_two_slot_delete() -> (TestCoordinator, RecordingHost, [Slot; 2]) {
    let (mut host, slots) = (RecordingHost::default(), [b"a", b"b"].map(|key| Slot::of_key(key)));
    let (since, method) = (WallTime(1), Method::Tried);
    let start = Start { since, method, is_woken: false, is_shared: false };
    let call = (Vec::new(), call_of(["DEL", "a", "b"]));
    (Coordinator::begin(call, (&slots, None), start, &mut host), host, slots)
}

#[test]
fn a_long_host_suspension_does_not_inflate_the_lease() {
    let (mut coordinator, mut host, slots) = begin_two_slot_delete();
    host.now = host.now + Micros::from_secs(3_600);
    coordinator.take(slots[0], Ok(Answer::Needs(0, vec![(slots[1], b"")]).to_bytes()), &mut host);
    let [_, b"HOLD", mut header, _] = arguments_of(&host.sent[1]).unwrap()[..] else { panic!() };
    assert_eq!(Transaction::take(&mut header).unwrap().lease_ms, 12_000);
}

#[test]
fn commands_that_join_without_a_draft_are_prepared_slot_by_slot() {
    let (mut host, [a, b]) = (RecordingHost::default(), [b"a", b"b"].map(|key| Slot::of_key(key)));
    let start =
        Start { since: WallTime(1), method: Method::Drafted, is_woken: false, is_shared: false };
    let call = (Vec::new(), call_of(["DEL", "a", "b"]));
    let mut coordinator = TestCoordinator::begin(call, (&[a, b], None), start, &mut host);
    let step = |host: &RecordingHost| arguments_of(host.sent.last().unwrap()).unwrap()[1].to_vec();
    coordinator.take(a, Ok(Answer::Needs(0, vec![(b, b"request")]).to_bytes()), &mut host);
    assert_eq!(step(&host), b"GROUPED");
    coordinator.take(b, Ok(Answer::Receipt(b"receipt").to_bytes()), &mut host);
    coordinator.take(a, Ok(Answer::Aborted.to_bytes()), &mut host);
    coordinator.extend((Vec::new(), call_of(["BLMOVE", "a", "b", "LEFT", "LEFT", "0"])), &[a, b]);
    while coordinator.is_yielding() {
        coordinator.take(b, Ok(b"+OK\r\n".to_vec()), &mut host);
    }
    assert_eq!(step(&host), b"TRY");
}

/// Returns a two-slot transaction after `count` steps were answered, checking its invariants after each.
fn coordinator_after_steps(count: usize) -> TestCoordinator {
    let (mut coordinator, mut host, [a, b]) = begin_two_slot_delete();
    let answers = [
        (a, Answer::Needs(0, vec![(b, b"request")]).to_bytes()),
        (b, Answer::Receipt(b"receipt").to_bytes()),
        (a, Answer::Committed(vec![b], b":2\r\n").to_bytes()),
        (b, b"+OK\r\n".to_vec()),
        (a, b"+OK\r\n".to_vec()),
    ];
    for (slot, answer) in answers.into_iter().take(count) {
        coordinator.take(slot, Ok(answer), &mut host);
        coordinator.check_invariants();
    }
    coordinator
}

#[test]
fn the_invariants_hold_to_the_end_and_catch_each_breach() {
    type Violation = fn(&mut TestCoordinator);
    assert!(coordinator_after_steps(4).is_forgetting());
    assert!(coordinator_after_steps(5).has_released());
    let violations: [(usize, Violation, &str); 9] = [
        (2, |it| it.participants.clear(), "would not release"),
        (1, |it| it.slot_ranges = Some(SlotRanges::new([], Slot::default())), "not the oldest"),
        (1, |it| it.steps_in_flight = 0, "no step in flight"),
        (2, |it| it.phase = Phase::Backoff(Slot::default()), "has let go"),
        (2, |it| it.steps_in_flight = 2, "beside other steps"),
        (1, |it| it.phase = Phase::TryingAtHome, "without all receipts"),
        (2, |it| it.locked_slots.clear(), "without a lock"),
        (1, |it| it.transaction.fence = NO_FENCE, "without a fence"),
        (1, |it| it.bytes_in_flight = 0, "bytes as sent"),
    ];
    for (count, violate, expected) in violations {
        let mut coordinator = coordinator_after_steps(count);
        violate(&mut coordinator);
        let panic = std::panic::catch_unwind(|| coordinator.check_invariants()).unwrap_err();
        let message = panic.downcast_ref::<String>().expect("it names the transaction");
        assert!(message.contains(expected), "{message}");
    }
}
