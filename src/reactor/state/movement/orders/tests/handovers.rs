//! Moves one slot among three groups that adopt any later map at any time, while any message may be redelivered.

use super::super::super::slot_moves::SlotMove;
use super::super::super::state::HandoverStatus;
use super::*;

/// A message that a group has sent, with its recipient.
enum SentMessage {
    SlotPiece { to: GroupId, epoch: u64, bytes: Vec<u8>, import_id: Index },
    HandoverReply { to: usize, handover: SlotMove, verdict: HandoverStatus },
}

struct Model {
    hosts: [TestGroup; 3],
    /// The slot's owner in each epoch, from 0.
    owners: Vec<usize>,
    messages: Vec<SentMessage>,
    unfrozen_slot_count: u32,
    completed_handover_count: u32,
}

fn group_id(host: usize) -> GroupId {
    GroupId(u32::try_from(host).expect("one of three") + 1)
}

impl Model {
    fn new() -> Self {
        let hosts = std::array::from_fn(|at| {
            let mut host = TestGroup::new();
            host.machine =
                Machine::new(group_id(at), &(at == 0).then(|| slot(0)).into_iter().collect());
            host.machine.set_host_metadata(host.slots.encode());
            host
        });
        let owners = vec![0, 0];
        let messages = Vec::new();
        Self { hosts, owners, messages, unfrozen_slot_count: 0, completed_handover_count: 0 }
    }

    fn adopt_shard_map_epoch(&mut self, at: usize, epoch: usize) {
        let to = self.owners[epoch];
        let (owned_slots, lost_slots) = if to == at {
            (vec![slot_range(0, 0, NO_GROUP)], vec![])
        } else {
            (vec![], vec![slot_range(0, 0, group_id(to))])
        };
        let epoch = epoch as u64;
        let adopt = Order::Adopt { epoch, group_creation_epoch: 1, owned_slots, lost_slots };
        self.hosts[at].apply(&adopt);
    }

    /// Freezes the slot if it is leaving, exports it, and asks whether the destination has taken it over.
    fn export_slot(&mut self, at: usize) {
        let epoch = self.hosts[at].slots.epoch();
        self.hosts[at].apply(&Order::Freeze { epoch, slot: slot(0) });
        let source = &self.hosts[at];
        let SlotState::Frozen { .. } = source.state(0) else { return };
        let handover = source.slots.outgoing_move_of(slot(0)).expect("frozen for somebody");
        let destination = &self.hosts[handover.group.0 as usize - 1];
        let verdict =
            destination.slots.handover_status(slot(0), handover.epoch, &destination.machine);
        self.messages.push(SentMessage::HandoverReply { to: at, handover, verdict });
        if let SlotState::Arriving(arrival) = destination.state(0) {
            let mut pieces =
                source.machine.export_slot(slot(0)).expect("frozen").all_pieces(arrival.id);
            let bytes = pieces.next_piece(100).expect("one at least");
            let SlotMove { group: to, epoch } = handover;
            self.messages.push(SentMessage::SlotPiece { to, epoch, bytes, import_id: arrival.id });
        }
    }

    fn deliver(&mut self, nth: usize) {
        let slot = slot(0);
        match self.messages[nth] {
            SentMessage::SlotPiece { to, epoch, ref bytes, import_id } => {
                let destination = &mut self.hosts[to.0 as usize - 1];
                if destination.apply(&Order::Piece { epoch, bytes }) {
                    let serve = Order::Serve { epoch, slot, transfer: import_id };
                    self.completed_handover_count += u32::from(destination.apply(&serve));
                }
            }
            SentMessage::HandoverReply { to, handover: of, verdict } => {
                let source = &mut self.hosts[to];
                let SlotState::Frozen { frozen_at_index: freeze_index } = source.state(0) else {
                    return;
                };
                match verdict {
                    _ if source.slots.outgoing_move_of(slot) != Some(of) => {}
                    HandoverStatus::TakenByDestination => {
                        assert!(source.apply(&Order::Drop { epoch: of.epoch, slot, freeze_index }));
                    }
                    HandoverStatus::RefusedByDestination => {
                        self.unfrozen_slot_count +=
                            u32::from(source.apply(&Order::Thaw { slot, freeze_index }));
                    }
                    HandoverStatus::Fetching | HandoverStatus::DestinationMapBehind => {}
                }
            }
        }
    }

    fn serving_hosts(&self) -> Vec<usize> {
        (0..3).filter(|&at| self.hosts[at].state(0) == SlotState::Served).collect()
    }
}

#[test]
fn a_slot_is_neither_served_twice_nor_lost_whichever_epochs_groups_skip() {
    let (mut thawed, mut served) = (0, 0);
    for seed in 0..150 {
        let (mut model, mut random) = (Model::new(), fastrand::Rng::with_seed(seed));
        for _ in 0..400 {
            let (at, epochs, sent) = (random.usize(..3), model.owners.len(), model.messages.len());
            match random.u32(..12) {
                0 => model.owners.push(at),
                1..5 => model.adopt_shard_map_epoch(at, random.usize(epochs - 2..epochs)),
                5..8 if sent > 0 => model.deliver(random.usize(sent.saturating_sub(5)..sent)),
                8 if sent > 0 => model.deliver(random.usize(..sent)),
                _ => model.export_slot(at),
            }
            assert!(model.serving_hosts().len() <= 1, "seed {seed}: {:?}", model.serving_hosts());
        }
        let newest = model.owners.len() - 1;
        for at in (0..3).cycle().take(24) {
            let sent = model.messages.len();
            model.adopt_shard_map_epoch(at, newest);
            model.export_slot(at);
            (sent..model.messages.len()).for_each(|nth| model.deliver(nth));
        }
        assert_eq!(model.serving_hosts(), [model.owners[newest]], "seed {seed}");
        assert!(model.hosts.iter().all(|host| !host.slots.has_moving_slots()), "seed {seed}");
        (thawed, served) =
            (thawed + model.unfrozen_slot_count, served + model.completed_handover_count);
    }
    assert!(thawed > 100 && served > 100, "{thawed} thawed, {served} served");
}
