//! Transactions of the runtime-neutral client.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Time};

use super::super::answer::Answer;
use super::super::blocking::wall_time;
use super::super::collections::Request;
use super::super::reply::Reply;
use super::super::transaction::{
    Attempt, Commit, Committed, Exchange, Reading, Retries, TransactionError, Verdict, writes,
};
use super::transactions::transactions;
use super::{Client, LocalFuture, Runtime};

transactions!(R: Runtime);

impl<R: Runtime> Client<R> {
    fn now(&self) -> Time {
        self.shared.runtime.now()
    }

    fn pause(&self, span: Micros) -> LocalFuture<()> {
        self.shared.runtime.sleep(span)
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
