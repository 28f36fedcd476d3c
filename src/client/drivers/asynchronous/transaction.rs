//! Transactions of the runtime-neutral client.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Time};

use super::client::{Client, LocalFuture, Runtime};
use crate::api::collections::Request;
use crate::api::transaction::{
    Attempt, Commit, Committed, Exchange, Reading, Retries, TransactionError, Verdict, writes,
};
use crate::api::{Answer, Reply};
use crate::drivers::clock::wall_time;
use crate::drivers::transactions::transactions;

transactions!(R: Runtime);

impl<R: Runtime> Client<R> {
    fn now(&self) -> Time {
        self.runtime().now()
    }

    fn pause(&self, span: Micros) -> LocalFuture<()> {
        self.runtime().sleep(span)
    }

    async fn conclude(&self, mut commit: Commit) -> Verdict {
        self.drive(&mut commit).await;
        commit.finish()
    }
}

struct Giver<T>(Rc<Cell<Option<T>>>);

/// A way to give one value, and to take it if it has been given.
fn handover<T>() -> (Giver<T>, impl FnOnce() -> Option<T>) {
    let place = Rc::new(Cell::new(None));
    (Giver(Rc::clone(&place)), move || place.take())
}

impl<T> Giver<T> {
    fn give(self, value: T) {
        self.0.set(Some(value));
    }
}
