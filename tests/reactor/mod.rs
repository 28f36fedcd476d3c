//! Reactors in one thread, with no runtime at all: elections, writes, reads, lost nodes, crashes.
//!
//! Time, disks and network are values of the test: see [`cluster`].

mod agreement;
mod atomic;
mod backup;
mod birth;
mod bit_rot;
mod catching_up;
mod client;
mod clocks;
mod cluster;
mod disk;
mod disk_full;
mod drains;
mod expiry;
mod first_start;
mod freeing;
mod front_door;
mod governance;
mod holdings;
mod lane_leaders;
mod leadership;
mod long_calls;
mod lost_quorum;
mod membership;
mod memory;
mod merged;
mod movement;
mod quiet;
mod redis;
mod redis_copies;
mod redis_databases;
mod redis_own_writes;
mod redis_pubsub;
mod redis_scripts;
mod redis_watch;
mod refusals;
mod replacement;
mod rot;
mod scenarios;
mod storm;
mod transfers;
mod usage;
mod users;
mod versions;
mod witnesses;
