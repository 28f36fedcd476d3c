//! Transactions of the tokio client.

use std::ops::ControlFlow;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Time};
use tokio::sync::oneshot;

use super::client::Client;
use crate::api::collections::Request;
use crate::api::transaction::{
    Attempt, Commit, Committed, Exchange, RetryState, TransactionError, TxnResult, WatchedRead,
    writes,
};
use crate::api::{Answer, ClientError, Doubt, Reply};
use crate::drivers::transactions::transactions;

transactions!();

impl Client {
    fn now(&self) -> Time {
        Time(0) + Micros::from(self.clock_origin.elapsed())
    }

    async fn pause(&self, span: Micros) {
        tokio::time::sleep(span.into()).await;
    }

    /// Runs the commit in its own task, so that dropping the caller's future cannot leave locks held until they expire.
    async fn run_commit(&self, mut commit: Commit) -> TxnResult {
        let client = self.clone();
        let task = tokio::spawn(async move {
            client.drive(&mut commit).await;
            commit.into_result()
        });
        task.await.unwrap_or(Err(ClientError::Unknown(Doubt::Closed).into()))
    }
}

type CellSender<T> = oneshot::Sender<T>;

/// Returns a sender for one value, and a closure that takes the value if it was sent.
fn oneshot_cell<T>() -> (CellSender<T>, impl FnOnce() -> Option<T>) {
    let (sender, mut receiver) = oneshot::channel();
    (sender, move || receiver.try_recv().ok())
}
