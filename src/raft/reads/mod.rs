//! Linearizable reads (thesis, section 6.4). `read_index` is the protocol; the other modules make it cheaper.

mod fast_quorum;
mod lease;
mod read_index;
mod vouching;
