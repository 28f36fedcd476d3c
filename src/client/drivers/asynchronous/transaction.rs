//! Transactions of the runtime-neutral client.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;

use sunstar_base::Micros;
use sunstar_base::call::call_of;

use super::client::{Client, Runtime};
use crate::api::collections::Request;
use crate::api::transaction::{
    Attempt, Commit, Committed, Exchange, RetryState, TransactionError, TxnResult, WatchedRead,
    writes,
};
use crate::api::{Answer, Reply};
use crate::drivers::transactions::transactions;

transactions!(R: Runtime);

impl<R: Runtime> Client<R> {
    async fn run_commit(&self, mut commit: Commit) -> TxnResult {
        self.drive(&mut commit).await;
        commit.into_result()
    }
}

struct CellSender<T>(Rc<Cell<Option<T>>>);

/// Returns a sender for one value, and a closure that takes the value if it was sent.
fn oneshot_cell<T>() -> (CellSender<T>, impl FnOnce() -> Option<T>) {
    let cell = Rc::new(Cell::new(None));
    (CellSender(Rc::clone(&cell)), move || cell.take())
}

impl<T> CellSender<T> {
    fn send(self, value: T) {
        self.0.set(Some(value));
    }
}
