//! The gateway's entry points: turns events into commands, calls their handlers, and turns outcomes into outputs.

mod abandoning;
mod agenda;
mod cores;
mod delivery;
mod events;
mod execute;
mod fast_path;
mod input;
mod redacting;
mod restores;
mod script_events;
mod sizes;
mod speculation;
mod transaction;
mod users;
