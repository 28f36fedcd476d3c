//! What a core may hold of its node's memory (`memory::share`).

use sunstar_base::{CoreId, Time};

use super::bank::Bank;
use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::memory::{Body, Lack, MemoryMessage, Portion, Tally, Usage};

/// The core that divides the node's memory.
pub(crate) const BANK: CoreId = CoreId(0);

/// What a core may hold, and what it knows of the others.
#[derive(Debug)]
pub(crate) struct Share {
    /// The core's portion from the last round, less what it has given up in a round in flight.
    pub portion: Portion,
    /// The core's last report.
    pub told: Tally,
    /// The core is to report at the end of the turn. By then the waiting groups have used the last
    /// portion.
    pub is_collected: bool,
    /// The memory that the core's replicas lack.
    pub lack: Lack,
    /// How many reports the core has made, and how many of their rounds have ended.
    pub reported: u64,
    pub settled: u64,
    /// The last round that the core has asked for.
    pub asked: u64,
    /// The portion is new, and the waiting groups have not been served from it.
    pub is_news: bool,
    /// The growth in bytes that was last refused for want of memory, until the node has that much
    /// free.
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

    /// The memory that the other cores held in the last round.
    pub(crate) const fn others(&self) -> Usage {
        self.portion.others
    }

    /// Whether the waiting groups of another core are served before this core's.
    pub(crate) const fn is_outranked(&self) -> bool {
        self.portion.is_outranked
    }

    /// Whether the round of this number has ended.
    pub(crate) const fn has_settled(&self, round: u64) -> bool {
        self.settled >= round
    }

    /// Moves the messages for other cores to `sends`.
    pub(crate) fn take(&mut self, sends: &mut Vec<CoreSend>) {
        if !self.sends.is_empty() {
            sends.append(&mut self.sends);
        }
    }

    pub(crate) fn send(&mut self, to: CoreId, body: Body) {
        let message = CoreMessage::Memory(Box::new(MemoryMessage(body)));
        self.sends.push(CoreSend { to, message });
    }
}
