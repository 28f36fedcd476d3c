//! A transaction's steps, with a host that only notes them.

use sunstar_base::call::arguments_of;

use super::*;

#[derive(Default)]
struct Notebook {
    now: Time,
    sent: Vec<Vec<u8>>,
}

impl Host<Vec<u8>> for Notebook {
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
}

#[test]
fn a_host_that_was_suspended_asks_for_no_lease_of_that_length() {
    let (mut host, slots) = (Notebook::default(), [b"a", b"b"].map(|key| Slot::of_key(key)));
    let (call, how) = (
        (Vec::new(), call_of(["DEL", "a", "b"])),
        Start {
            since: sunstar_base::WallTime(1),
            method: Method::Tried,
            is_woken: false,
            is_shared: false,
        },
    );
    let mut coordinator = Coordinator::<_, ()>::begin(call, (&slots, None), how, &mut host);
    host.now = host.now + Micros::from_secs(3_600);
    coordinator.take(slots[0], Ok(Answer::Needs(0, vec![(slots[1], b"")]).to_bytes()), &mut host);
    let [_, b"HOLD", mut named, _] = arguments_of(&host.sent[1]).unwrap()[..] else { panic!() };
    assert_eq!(Transaction::take(&mut named).unwrap().lease_ms, 12_000);
}
