//! Transactions of the blocking client.

use std::ops::ControlFlow;

use sunstar_base::Micros;
use sunstar_base::call::call_of;

use super::client::Client;
use crate::api::collections::Request;
use crate::api::transaction::{
    Attempt, Commit, Committed, Exchange, RetryState, TransactionError, WatchedRead, writes,
};
use crate::api::{Answer, Reply};

/// One attempt at a [transaction](Client::transaction). Reads happen at once, and writes are queued.
#[derive(Debug)]
pub struct Transaction<'a> {
    client: &'a mut Client,
    attempt: Attempt,
}

impl Client {
    /// Runs `body` and commits its writes, on keys of any slots, provided that no key that it read has changed.
    ///
    /// If a key that it read has changed, `body` runs again, until the operation timeout. So it may see values that
    /// never existed together, and should have no effects of its own. An error that it returns discards its writes, and
    /// is passed on only if its reads formed a consistent snapshot.
    ///
    /// # Errors
    /// That of `body`, or a [`TransactionError`]. An unknown outcome is not retried.
    pub fn transaction<T, E: From<TransactionError>>(
        &mut self,
        mut body: impl FnMut(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<Committed<T>, E> {
        let mut retries = RetryState::new(self.clock.now(), self.core.operation_timeout());
        loop {
            let mut transaction = Transaction { client: self, attempt: Attempt::default() };
            let returned = body(&mut transaction);
            let attempt = transaction.attempt;
            let now = self.clock.now();
            let mut commit = Commit::begin(attempt, returned.is_ok(), now, retries.wait_timeout());
            // Run the commit to completion, not only to its reply, because no background task would release the locks.
            self.run_exchange(&mut commit);
            match retries.finish_attempt(returned, commit.into_result(), self.clock.now()) {
                ControlFlow::Break(result) => return result,
                ControlFlow::Continue(pause) => self.pause(pause),
            }
        }
    }

    fn run_exchange(&mut self, exchange: &mut impl Exchange) {
        while let Some(round) = exchange.round() {
            self.pause(round.pause);
            let calls = round.calls.into_iter();
            let sent: Vec<_> = calls.map(|it| (it.slot, self.submit(it.command()))).collect();
            for (slot, ticket) in sent {
                let outcome = ticket.map_err(Into::into).and_then(|ticket| self.wait(ticket));
                exchange.take(slot, outcome, self.clock.now());
            }
        }
    }

    fn pause(&mut self, span: Micros) {
        let until = self.clock.now() + span;
        while self.clock.now() < until {
            self.poll_once(Some(until));
        }
    }
}

impl Transaction<'_> {
    /// Reads a value; `None` if the key is absent. Sees this transaction's queued put or delete of the key.
    ///
    /// # Errors
    /// If the read failed, or another write of the key is queued.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TransactionError> {
        self.attempt.queued_value(key).map_or_else(|| self.read(Request::get(key)), Ok)
    }

    /// Executes a read-only Redis command on keys of one slot. An error of the command itself is a [`Reply::Error`].
    ///
    /// # Errors
    /// If the read was rejected, or a write of one of its keys is queued.
    pub fn query(&mut self, arguments: &[&[u8]]) -> Result<Reply, TransactionError> {
        Ok(self.execute_read(call_of(arguments))?.into_reply()?.value)
    }

    /// Executes a typed read of a collection.
    ///
    /// # Errors
    /// If the read failed, or a write of one of its keys is queued.
    pub fn read<T>(&mut self, request: Request<'_, T>) -> Result<T, TransactionError> {
        let answer = self.execute_read(request.encoded_call().to_vec())?;
        Ok(request.result(answer)?.value)
    }

    writes!();

    fn execute_read(&mut self, call: Vec<u8>) -> Result<Answer, TransactionError> {
        let mut reading = WatchedRead::begin(&mut self.attempt, call)?;
        self.client.run_exchange(&mut reading);
        reading.into_answer()
    }
}
