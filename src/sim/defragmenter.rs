//! Moves a core's keys and values around in memory, as `io` does to defragment it.
//!
//! The choice of blocks is the one thing that does not come from the seed. It follows their addresses, so two runs of a
//! seed move different blocks, and their equal traces show that nothing depends on it.

use sunstar_reactor::{BlockSelector, DefragCursor, HeapBlock, Reactor, Relocation};

const TURNS_PER_STEP: u64 = 16;
const VISITS_PER_STEP: usize = 300;

#[derive(Default)]
pub(super) struct Defragmenter {
    cursor: DefragCursor,
    last_step_turn: u64,
}

struct RandomBlocks {
    salt: u64,
}

impl Defragmenter {
    pub(super) fn step_if_due(&mut self, reactor: &mut Reactor, turn_count: u64) {
        if turn_count >= self.last_step_turn + TURNS_PER_STEP {
            self.last_step_turn = turn_count;
            let mut selector = RandomBlocks { salt: turn_count };
            reactor
                .relocate(&mut self.cursor, &mut Relocation::new(&mut selector, VISITS_PER_STEP));
        }
    }
}

impl BlockSelector for RandomBlocks {
    fn should_move(&mut self, block: HeapBlock<'_>) -> bool {
        fastrand::Rng::with_seed(block.address().addr() as u64 ^ self.salt).bool()
    }
}
