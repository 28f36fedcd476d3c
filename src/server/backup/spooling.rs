//! Takes one cut of the cluster straight into a spool, for an export. No file has a name, so a kill leaves none behind.

use std::time::{Duration, Instant};

use sunstar_backup::{
    Backup, BackupError, Chain, Cut, Host, Identity, Progress, Question, Replica, Response,
};
use sunstar_base::{Micros, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_wire::map::ClusterView;

use super::links::Links;
use super::progress::{Ticker, now, sleep_until, wall};
use super::rate::Rate;
use super::retrying::FailedAttempt;
use super::spool::Spool;

struct Spooling {
    links: Links,
    chain: Chain,
    spool: Spool,
    rate: Rate,
    /// When data last came.
    progressed: Instant,
    ticker: Ticker,
}

/// Tries until `timeout` has passed without progress.
pub(super) fn spool_cut(
    mut links: Links,
    rate: Rate,
    timeout: Duration,
) -> Result<(Spool, Cut), Failure> {
    let cluster = links.map().map_err(Failure::unreachable)?.cluster;
    let (chain, spool) = (Chain::default(), Spool::new()?);
    let mut host = Spooling { links, chain, spool, rate, progressed: now(), ticker: Ticker::new() };
    let identity = Identity { backup: fastrand::u64(..), cluster };
    let mut backup = Backup::create(&mut host, identity).map_err(Failure::failed)?;
    let cut = host.add_cut(&mut backup, timeout);
    // Also after a failure, or the images would take memory and one of a group's four places for two minutes.
    backup.finish(&mut host);
    host.spool.commit();
    Ok((host.spool, cut?))
}

impl Spooling {
    fn add_cut(&mut self, backup: &mut Backup, timeout: Duration) -> Result<Cut, Failure> {
        loop {
            let begun = now();
            let error = match backup.add_cut(self) {
                Ok(cut) => return Ok(cut),
                Err(error) => error,
            };
            let attempt = FailedAttempt { error, begun, progressed: self.progressed };
            attempt.rest(timeout, &mut self.links, &mut self.ticker)?;
        }
    }
}

impl Host for Spooling {
    fn now(&self) -> WallTime {
        wall()
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        self.links.map().map_err(BackupError::Transient)
    }

    fn exchange(&mut self, questions: &[(Replica, Question)]) -> Vec<Result<Response, String>> {
        self.links.exchange(questions)
    }

    fn exchange_bytes_max(&self) -> usize {
        self.rate.exchange_bytes_max()
    }

    fn repeat(&mut self, questions: &[(Replica, Question)], limit: Micros) {
        self.links.repeat(questions, limit);
    }

    fn store(&mut self, _: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        let part = self.chain.read(&bytes).map_err(|it| BackupError::Fatal(it.to_string()))?;
        let pushed = part.pieces.iter().try_for_each(|&(slot, piece)| self.spool.push(slot, piece));
        pushed.map_err(|failure| BackupError::Fatal(failure.text))
    }

    fn progress(&mut self, progress: Progress) -> Result<(), BackupError> {
        sleep_until(self.progressed + self.rate.time_for(progress));
        self.progressed = now();
        let done = usize::from(SLOT_COUNT) - progress.slots_left;
        self.ticker.tick(|| format!("copying: {done} of {SLOT_COUNT} slots"));
        Ok(())
    }
}
