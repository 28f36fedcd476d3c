//! The round trips of each kind of call.
