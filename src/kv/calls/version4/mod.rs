//! Guessed replies, which only clusters of version 4 and their clients give to scripts. Such entries replay as they ran.

pub(crate) mod guesses;
pub(crate) mod hints;
