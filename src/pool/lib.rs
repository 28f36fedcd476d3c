//! A core's pool: the memory for everything that passes through the core, as opposed to the data that stays.
//!
//! ```text
//! ├── Raft ──┼── Short ──┼── Long ──┼── to whoever comes first ──┤ + for Long, what the data leaves of --memory
//! ```
//!
//! Each [`Part`] keeps a quarter of the pool, so none can starve another. Every holder owns a [`MemoryCharge`], so no
//! path can forget to give its bytes back.
//!
//! While a part is at most half full, nobody is asked anything. Beyond that it is *tight*, and a connection may take only
//! an eighth of what is free. So a crowd stops while there is still room for smaller requests than its own. Who may not
//! take more waits in an [`AdmissionQueue`]. What can neither wait nor stay in memory goes to a [spool](SpoolId).
//!
//! Some bytes cannot be refused: the reply to a write that has run, and other clients' messages. If they exceed the
//! pool, the clients that do not take them are closed.
//!
//! Source: Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", 1998.
//!
//! A node that runs a script or command across groups keeps the values that it has fetched in the pool, plus three times
//! the size of the writes. A message, or a revision of a feed, is stored once on each core, however many clients get it.

mod accounts;
mod admission;
mod spool;
#[cfg(test)]
mod tests;

pub use self::accounts::{MemoryCharge, Part, Pool};
pub use self::admission::AdmissionQueue;
pub use self::spool::{MemorySpools, SpoolId, SpoolResult, SpoolTask};
