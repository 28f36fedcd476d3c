//! Policies that both of Sunstar's hosts of Raft need: the program's reactor, and the Raft server.
//!
//! They are not part of this crate's promised interface.

mod fitness;
mod log_clock;
mod round_time;
mod stall;

pub use fitness::Fitness;
pub use log_clock::{LogClock, lower_middle};
pub use round_time::RoundTime;
pub use stall::DiskStall;
pub use sunstar_base::window::Window;
