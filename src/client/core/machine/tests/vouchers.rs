//! A gateway's reads for another node, and the vouchers of its own.

use sunstar_base::{Incarnation, Micros, NodeId, Slot, Term};
use sunstar_wire::client::{LocalReply, Request, Voucher, parse_request, peek_id_and_group};
use sunstar_wire::frame::trusted_frames;

use super::{Action, World};
use crate::core::ForwardedReads;
use crate::{Command, Options};

const GET: Command<'_> = Command::Get { key: b"k" };

impl World {
    fn with_vouchers() -> Self {
        let mut world = Self::with_gateway(9, 0, Options::default());
        world.append_serially(1);
        world.core.voucher_requests();
        world
    }

    /// Grants the one outstanding request for a voucher.
    fn vouch(&mut self, term: u64) {
        let requests = std::mem::take(self.core.voucher_requests());
        let [frame] = trusted_frames(&requests).collect::<Vec<_>>()[..] else { panic!("not one") };
        let (request, group) = peek_id_and_group(&frame).expect("a request");
        let voucher = Voucher { node: NodeId(9), incarnation: Incarnation(1), term: Term(term) };
        self.core.handle_voucher_reply(&LocalReply::Voucher { request, group, voucher }, self.now);
    }

    /// Forwards a read as the fast path does, and returns the tag of its frame.
    fn forward(&mut self, open_tag: Option<u64>, new_tag: u64) -> u64 {
        let group =
            self.core.channels[self.core.channel_for_slot(Slot::of_key(b"k")).unwrap()].group;
        let reads = ForwardedReads { count: 1, bytes: 1, open_tag, new_tag };
        let (tag, builder) = self.core.frame_for_forwarding(group, reads, self.now);
        builder.push_get(b"k");
        tag
    }

    /// Returns the number of reads and the voucher's term of each frame that the client sends now.
    fn take_read_frames(&mut self) -> Vec<(usize, Option<u64>)> {
        let mut frames = Vec::new();
        while let Some(action) = self.core.poll_action() {
            let Action::Send { connection } = action else { continue };
            for frame in trusted_frames(&self.core.take_unsent(connection)) {
                let Ok(Request::Read(reads)) = parse_request(&frame) else { continue };
                frames.push((reads.len(), Voucher::of_frame(&frame).map(|it| it.term.0)));
            }
        }
        frames
    }
}

#[test]
fn a_voucher_covers_only_the_reads_before_its_request() {
    let mut world = World::with_vouchers();
    for ticket in 1..=3 {
        world.submit(ticket, GET);
        assert_eq!(world.take_read_frames(), []);
    }
    world.vouch(5);
    assert_eq!(world.take_read_frames(), [(1, Some(5))]);
    world.vouch(6);
    assert_eq!(world.take_read_frames(), [(2, Some(6))]);
}

#[test]
fn forwarded_reads_share_a_frame_of_their_own_until_its_voucher_is_requested() {
    let mut world = World::with_vouchers();
    assert_eq!(world.forward(None, 1), 1);
    world.submit(1, GET);
    assert_eq!(world.forward(Some(1), 2), 1);
    assert_eq!(world.take_read_frames(), []);
    assert_eq!(world.forward(Some(1), 3), 3);
    world.vouch(5);
    assert_eq!(world.take_read_frames(), [(2, Some(5)), (1, Some(5))]);
    world.vouch(6);
    assert_eq!(world.take_read_frames(), [(1, Some(6))]);
}

#[test]
fn a_slow_core_delays_reads_once() {
    let mut world = World::with_vouchers();
    world.submit(1, GET);
    assert_eq!(world.take_read_frames(), []);
    world.now = world.now + Micros::from_millis(3);
    world.core.handle_timeout(world.now);
    assert_eq!(world.take_read_frames(), [(1, None)]);
    world.submit(2, GET);
    assert_eq!(world.take_read_frames(), [(1, None)]);
    world.submit(3, GET);
    world.vouch(5);
    assert_eq!(world.take_read_frames(), [(1, None)]);
}
