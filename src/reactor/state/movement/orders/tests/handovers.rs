//! One slot among three groups that adopt any later map at any time, while all that was ever said may come again.

use super::super::super::legs::Leg;
use super::super::super::state::Verdict;
use super::*;

/// What a group said once, and to whom.
enum Said {
    Piece { to: GroupId, epoch: u64, bytes: Vec<u8>, arrival: Index },
    Verdict { to: usize, of: Leg, verdict: Verdict },
}

struct Model {
    hosts: [Host; 3],
    /// The slot's owner in each epoch, from 0.
    owners: Vec<usize>,
    said: Vec<Said>,
    thawed: u32,
    served: u32,
}

fn group(host: usize) -> GroupId {
    GroupId(u32::try_from(host).expect("one of three") + 1)
}

impl Model {
    fn new() -> Self {
        let hosts = std::array::from_fn(|at| {
            let mut host = Host::new();
            host.machine =
                Machine::new(group(at), &(at == 0).then(|| slot(0)).into_iter().collect());
            host.machine.set_annex(host.slots.encode());
            host
        });
        Self { hosts, owners: vec![0, 0], said: Vec::new(), thawed: 0, served: 0 }
    }

    fn adopt(&mut self, at: usize, epoch: usize) {
        let to = self.owners[epoch];
        let (owned, lost) = if to == at {
            (vec![run(0, 0, NOBODY)], vec![])
        } else {
            (vec![], vec![run(0, 0, group(to))])
        };
        self.hosts[at].entry(&Order::Adopt { epoch: epoch as u64, born: 1, owned, lost });
    }

    /// Freezes the slot if it is to leave, reads it out, and has its taker asked.
    fn give(&mut self, at: usize) {
        let epoch = self.hosts[at].slots.epoch();
        self.hosts[at].entry(&Order::Freeze { epoch, slot: slot(0) });
        let giver = &self.hosts[at];
        let SlotState::Frozen { .. } = giver.state(0) else { return };
        let of = giver.slots.handover_of(slot(0)).expect("frozen for somebody");
        let taker = &self.hosts[of.group.0 as usize - 1];
        let verdict = taker.slots.verdict(slot(0), of.epoch, &taker.machine);
        self.said.push(Said::Verdict { to: at, of, verdict });
        if let SlotState::Arriving(arrival) = taker.state(0) {
            let mut pieces = giver.machine.export(slot(0)).expect("frozen").contents(arrival.since);
            let bytes = pieces.next_piece(100).expect("one at least");
            self.said.push(Said::Piece {
                to: of.group,
                epoch: of.epoch,
                bytes,
                arrival: arrival.since,
            });
        }
    }

    fn deliver(&mut self, nth: usize) {
        let slot = slot(0);
        match self.said[nth] {
            Said::Piece { to, epoch, ref bytes, arrival } => {
                let taker = &mut self.hosts[to.0 as usize - 1];
                if taker.entry(&Order::Piece { epoch, bytes }) {
                    self.served += u32::from(taker.entry(&Order::Serve { epoch, slot, arrival }));
                }
            }
            Said::Verdict { to, of, verdict } => {
                let giver = &mut self.hosts[to];
                let SlotState::Frozen { since: freeze } = giver.state(0) else { return };
                match verdict {
                    _ if giver.slots.handover_of(slot) != Some(of) => {}
                    Verdict::Taken => {
                        assert!(giver.entry(&Order::Drop { epoch: of.epoch, slot, freeze }));
                    }
                    Verdict::Refused => {
                        self.thawed += u32::from(giver.entry(&Order::Thaw { slot, freeze }));
                    }
                    Verdict::Awaited | Verdict::Early => {}
                }
            }
        }
    }

    fn servers(&self) -> Vec<usize> {
        (0..3).filter(|&at| self.hosts[at].state(0) == SlotState::Served).collect()
    }
}

#[test]
fn a_slot_is_neither_served_twice_nor_lost_whichever_epochs_groups_skip() {
    let (mut thawed, mut served) = (0, 0);
    for seed in 0..150 {
        let (mut model, mut random) = (Model::new(), fastrand::Rng::with_seed(seed));
        for _ in 0..400 {
            let (at, epochs, said) = (random.usize(..3), model.owners.len(), model.said.len());
            match random.u32(..12) {
                0 => model.owners.push(at),
                1..5 => model.adopt(at, random.usize(epochs - 2..epochs)),
                5..8 if said > 0 => model.deliver(random.usize(said.saturating_sub(5)..said)),
                8 if said > 0 => model.deliver(random.usize(..said)),
                _ => model.give(at),
            }
            assert!(model.servers().len() <= 1, "seed {seed}: {:?}", model.servers());
        }
        let newest = model.owners.len() - 1;
        for at in (0..3).cycle().take(24) {
            let said = model.said.len();
            model.adopt(at, newest);
            model.give(at);
            (said..model.said.len()).for_each(|nth| model.deliver(nth));
        }
        assert_eq!(model.servers(), [model.owners[newest]], "seed {seed}");
        assert!(model.hosts.iter().all(|host| !host.slots.is_pending()), "seed {seed}");
        (thawed, served) = (thawed + model.thawed, served + model.served);
    }
    assert!(thawed > 100 && served > 100, "{thawed} thawed, {served} served");
}
