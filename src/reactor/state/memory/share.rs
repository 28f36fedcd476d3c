//! What a core may hold of its node's memory (`memory::share`).

use sunstar_base::{CoreId, Time};

use super::bank::Bank;
use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::memory::{Lack, MemoryWord, Portion, Tally, Usage, Word};

/// The core that holds the rounds.
pub(crate) const BANK: CoreId = CoreId(0);

/// What a core may hold, and what it knows of the others.
#[derive(Debug)]
pub(crate) struct Share {
    /// Of the last round, but for what was given up in one that is under way.
    pub portion: Portion,
    /// What it reported last.
    pub told: Tally,
    /// It is to report at the end of the turn: by then those who waited have used the last portion.
    pub is_collected: bool,
    /// What its replicas lack.
    pub lack: Lack,
    /// How many reports it has made, and how many of those rounds have ended.
    pub reported: u64,
    pub settled: u64,
    /// The round that it has asked for last.
    pub asked: u64,
    /// The portion is new, and those who wait have not been told.
    pub is_news: bool,
    /// So many bytes more were refused last for want of memory, and the node has not had them since.
    pub refused: Option<u64>,
    pub bank: Bank,
    sends: Vec<CoreSend>,
}

impl Share {
    pub(super) fn new(config: &ReactorConfig) -> Self {
        let mut bank = Bank::default();
        if config.core == BANK && config.smp > 1 {
            bank.want();
        }
        Self {
            portion: Portion {
                shown: config.memory_max / u64::from(config.smp),
                ..Portion::default()
            },
            told: Tally::default(),
            is_collected: false,
            lack: Lack::default(),
            reported: 0,
            settled: 0,
            asked: 1,
            is_news: false,
            refused: None,
            bank,
            sends: Vec::new(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.is_news { Some(Time(0)) } else { self.bank.deadline() }
    }

    /// What the other cores held in the last round.
    pub(crate) const fn others(&self) -> Usage {
        self.portion.others
    }

    /// Whether groups of another core come first among those that wait.
    pub(crate) const fn is_outranked(&self) -> bool {
        self.portion.is_outranked
    }

    /// Whether the round of this number has ended.
    pub(crate) const fn has_settled(&self, round: u64) -> bool {
        self.settled >= round
    }

    /// Hands out what is to be said to other cores.
    pub(crate) fn take(&mut self, sends: &mut Vec<CoreSend>) {
        if !self.sends.is_empty() {
            sends.append(&mut self.sends);
        }
    }

    pub(crate) fn send(&mut self, to: CoreId, word: Word) {
        let message = CoreMessage::Memory(Box::new(MemoryWord(word)));
        self.sends.push(CoreSend { to, message });
    }
}
