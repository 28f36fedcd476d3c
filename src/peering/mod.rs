//! Who may connect to a node, and how nodes reach and watch each other, without I/O.
//!
//! Each core has one [`Peering`]. The server drives it with sockets and files, and the simulator without them.
//!
//! | file | decides |
//! |---|---|
//! | `handshake.rs` | whether a greeting is acceptable |
//! | `machine/greetings.rs` | what greetings hold, and how they are answered |
//! | `machine/links.rs` | when the one-way links between cores are made, and what waits for them |
//! | `machine/detection.rs`, `detector.rs` | when a node is up or down |
//! | `machine/dormancy.rs` | when a node of a large cluster is not watched |
//! | `machine/digests.rs` | when other nodes are asked for their parts of the status page |
//! | `registry.rs`, `incarnations.rs` | which incarnation of a node is accepted |

mod call;
mod clock_offset;
mod deadlines;
mod detector;
mod handshake;
mod incarnations;
mod machine;
mod output;
mod registry;

pub use call::Call;
pub use clock_offset::{ClockOffset, clocks_apart};
pub use deadlines::Deadlines;
pub use detector::{Detector, Wish, silence_max};
pub use handshake::{check_batch, check_request};
pub use incarnations::{Incarnations, Known, OtherIncarnation, REFUSED_FOR, REFUSED_MAX};
pub use machine::{PeerNode, Peering, Settings};
pub use output::{Dial, Ending, Inbound, News, Output, Reached};
pub use registry::{NoRoom, Store};
