//! The transactions that the runtime-neutral client and the tokio client share.

/// Defines `transaction` for a client with `execute`, `now`, `pause` and `conclude`, and the methods of its
/// `Transaction`. The names that they use must be in scope, with `handover` and its `Giver`.
// The closure owns its `Transaction`. With an `AsyncFnMut` that borrows it, rustc cannot prove that the future is `Send`.
macro_rules! transactions {
    ($($runtime:ident: $bound:ident)?) => {
        /// One attempt at a [transaction](Client::transaction). Reads happen at once, and writes are queued.
        pub struct Transaction<$($runtime: $bound)?> {
            client: Client<$($runtime)?>,
            attempt: Attempt,
            /// Takes the attempt back to `transaction` when this is dropped.
            giver: Option<Giver<Ended<$($runtime)?>>>,
        }

        /// An attempt whose marks are released unless it is taken out for its commit.
        struct Ended<$($runtime: $bound)?>(Client<$($runtime)?>, Attempt);

        impl<$($runtime: $bound)?> Client<$($runtime)?> {
            /// Runs `body` and commits its writes, on keys of any slots, at a moment when all that it has read is still true.
            ///
            /// If a key that it read has changed, `body` runs again, until the operation timeout. So it may see values that
            /// never existed together, and should have no effects of its own. An error that it returns discards its writes,
            /// and is passed on only if its reads were true at one moment.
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
                let mut retries = Retries::new(self.now(), self.operation_timeout());
                loop {
                    let (giver, take) = handover();
                    let (client, attempt) = (self.clone(), Attempt::default());
                    let returned = body(Transaction { client, attempt, giver: Some(giver) }).await;
                    let attempt = take().map(|mut ended| std::mem::take(&mut ended.1));
                    let attempt = attempt.ok_or(TransactionError::Unsupported("the closure has kept its argument"))?;
                    let (now, wall) = (self.now(), wall_time());
                    let commit = Commit::begin(attempt, returned.is_ok(), now, wall, retries.patience());
                    let verdict = self.conclude(commit).await;
                    let pause = match retries.judge(returned, verdict, self.now()) {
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
            /// Reads a value; `None` if the key is absent. After a put or a delete of the key, it is what they leave.
            ///
            /// # Errors
            /// If the read failed, or another write of the key is queued.
            pub async fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, TransactionError> {
                match self.attempt.own_value(key) {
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
                let answer = self.answer(request.call().to_vec()).await?;
                Ok(request.result(answer)?.value)
            }

            writes!();

            async fn answer(&mut self, call: Vec<u8>) -> Result<Answer, TransactionError> {
                let mut reading = Reading::begin(&mut self.attempt, call)?;
                self.client.drive(&mut reading).await;
                reading.finish()
            }
        }

        impl<$($runtime: $bound)?> Drop for Transaction<$($runtime)?> {
            fn drop(&mut self) {
                if let Some(giver) = self.giver.take() {
                    giver.give(Ended(self.client.clone(), std::mem::take(&mut self.attempt)));
                }
            }
        }

        impl<$($runtime: $bound)?> Drop for Ended<$($runtime)?> {
            fn drop(&mut self) {
                for call in self.1.releases() {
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
