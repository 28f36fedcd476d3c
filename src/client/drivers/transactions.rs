//! The transactions that the runtime-neutral client and the tokio client share.

/// Defines `Transaction` and the `transaction` method for a client with `execute`, `now`, `pause` and `run_commit`. The
/// names that they use must be in scope, including `oneshot_cell` and its `CellSender`.
// The closure owns its `Transaction`. With an `AsyncFnMut` that borrows it, rustc cannot prove that the future is `Send`.
macro_rules! transactions {
    ($($runtime:ident: $bound:ident)?) => {
        /// One attempt at a [transaction](Client::transaction). Reads happen at once, and writes are queued.
        pub struct Transaction<$($runtime: $bound)?> {
            client: Client<$($runtime)?>,
            attempt: Attempt,
            /// The channel that hands the transaction's state back to `Client::transaction` when this value is dropped.
            giver: Option<CellSender<Ended<$($runtime)?>>>,
        }

        /// A finished attempt. Dropping it unwatches its keys, unless the attempt was taken out to be committed.
        struct Ended<$($runtime: $bound)?>(Client<$($runtime)?>, Attempt);

        impl<$($runtime: $bound)?> Client<$($runtime)?> {
            /// Runs `body` and commits its writes, on keys of any slots, provided that no key that it read has changed.
            ///
            /// If a key that it read has changed, `body` runs again, until the operation timeout. So it may see values
            /// that never existed together, and should have no effects of its own. An error that it returns discards
            /// its writes, and is passed on only if its reads formed a consistent snapshot.
            ///
            /// `body` is written `|mut tx| async move { … }`, and must not keep `tx` beyond its end. Dropping the future leaves
            /// the outcome unknown.
            ///
            /// # Errors
            /// That of `body`, or a [`TransactionError`]. An unknown outcome is not retried.
            pub async fn transaction<T, E: From<TransactionError>, F: Future<Output = Result<T, E>>>(
                &self,
                mut body: impl FnMut(Transaction<$($runtime)?>) -> F,
            ) -> Result<Committed<T>, E> {
                let mut retries = RetryState::new(self.now(), self.operation_timeout());
                loop {
                    let (giver, take) = oneshot_cell();
                    let (client, attempt) = (self.clone(), Attempt::default());
                    let returned = body(Transaction { client, attempt, giver: Some(giver) }).await;
                    let attempt = take().map(|mut ended| std::mem::take(&mut ended.1));
                    let attempt = attempt.ok_or(TransactionError::Unsupported("the closure has kept its argument"))?;
                    let commit = Commit::begin(attempt, returned.is_ok(), self.now(), retries.wait_timeout());
                    let verdict = self.run_commit(commit).await;
                    let pause = match retries.finish_attempt(returned, verdict, self.now()) {
                        ControlFlow::Break(result) => return result,
                        ControlFlow::Continue(pause) => pause,
                    };
                    self.pause(pause).await;
                }
            }

            async fn drive(&self, exchange: &mut impl Exchange) {
                while let Some(round) = exchange.round() {
                    if round.pause > Micros(0) {
                        self.pause(round.pause).await;
                    }
                    let calls = round.calls.into_iter();
                    let sent: Vec<_> = calls.map(|it| (it.slot, self.execute(it.command()))).collect();
                    for (slot, execution) in sent {
                        let outcome = execution.await;
                        exchange.take(slot, outcome, self.now());
                    }
                }
            }
        }

        impl<$($runtime: $bound)?> Transaction<$($runtime)?> {
            /// Reads a value; `None` if the key is absent. Sees this transaction's queued put or delete of the key.
            ///
            /// # Errors
            /// If the read failed, or another write of the key is queued.
            pub async fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TransactionError> {
                match self.attempt.queued_value(key) {
                    Some(value) => Ok(value),
                    None => self.read(Request::get(key)).await,
                }
            }

            /// Executes a read-only Redis command on keys of one slot. An error of the command itself is a
            /// [`Reply::Error`].
            ///
            /// # Errors
            /// If the read was rejected, or a write of one of its keys is queued.
            pub async fn query(&mut self, arguments: &[&[u8]]) -> Result<Reply, TransactionError> {
                Ok(self.answer(call_of(arguments)).await?.into_reply()?.value)
            }

            /// Executes a typed read of a collection.
            ///
            /// # Errors
            /// If the read failed, or a write of one of its keys is queued.
            pub async fn read<T>(&mut self, request: Request<'_, T>) -> Result<T, TransactionError> {
                let answer = self.answer(request.encoded_call().to_vec()).await?;
                Ok(request.result(answer)?.value)
            }

            writes!();

            async fn answer(&mut self, call: Vec<u8>) -> Result<Answer, TransactionError> {
                let mut reading = WatchedRead::begin(&mut self.attempt, call)?;
                self.client.drive(&mut reading).await;
                reading.into_answer()
            }
        }

        impl<$($runtime: $bound)?> Drop for Transaction<$($runtime)?> {
            fn drop(&mut self) {
                if let Some(giver) = self.giver.take() {
                    _ = giver.send(Ended(self.client.clone(), std::mem::take(&mut self.attempt)));
                }
            }
        }

        impl<$($runtime: $bound)?> Drop for Ended<$($runtime)?> {
            fn drop(&mut self) {
                for call in self.1.unwatch_calls() {
                    drop(self.0.execute(call.command()));
                }
            }
        }

        impl<$($runtime: $bound)?> std::fmt::Debug for Transaction<$($runtime)?> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("Transaction")
            }
        }
    };
}

pub(crate) use transactions;
