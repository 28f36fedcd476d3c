//! Transactions of the tokio client.

use std::ops::ControlFlow;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Time};
use tokio::sync::oneshot;

use super::client::Client;
use crate::api::collections::Request;
use crate::api::transaction::{
    Attempt, Commit, Committed, Exchange, Reading, Retries, TransactionError, Verdict, writes,
};
use crate::api::{Answer, ClientError, Doubt, Reply};
use crate::drivers::clock::wall_time;
use crate::drivers::transactions::transactions;

transactions!();

impl Client {
    fn now(&self) -> Time {
        Time(0) + Micros::from(self.origin.elapsed())
    }

    async fn pause(&self, span: Micros) {
        tokio::time::sleep(span.into()).await;
    }

    /// In a task of its own: a caller that is cancelled would leave slots held until their lease ends.
    async fn conclude(&self, mut commit: Commit) -> Verdict {
        let client = self.clone();
        let task = tokio::spawn(async move {
            client.drive(&mut commit).await;
            commit.finish()
        });
        task.await.unwrap_or(Err(ClientError::Unknown(Doubt::Closed).into()))
    }
}

struct Giver<T>(oneshot::Sender<T>);

/// A way to give one value, and to take it if it has been given.
fn handover<T>() -> (Giver<T>, impl FnOnce() -> Option<T>) {
    let (sender, mut receiver) = oneshot::channel();
    (Giver(sender), move || receiver.try_recv().ok())
}

impl<T> Giver<T> {
    fn give(self, value: T) {
        drop(self.0.send(value));
    }
}
