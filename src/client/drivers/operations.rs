//! The operations that the runtime-neutral client and the tokio client share.

/// Defines `get`, `put` and the other operations for a client whose `execute` returns a future
/// [`Answer`](crate::api::Answer). The names that the methods use must be in scope.
// A trait would not do: callers would have to import it, and its futures could not be `Send` for tokio only.
macro_rules! operations {
    () => {
        /// Reads a value linearizably; `None` if the key is absent.
        ///
        /// # Errors
        /// If the command was rejected.
        pub async fn get(&self, key: &[u8]) -> Result<At<Option<Vec<u8>>>, ClientError> {
            Ok(self.execute(Command::Get { key }).await?.into_value())
        }

        /// Reads keys of any slots concurrently: one result per key, in the order of `keys`.
        ///
        /// Each read is linearizable, but together they are not a snapshot.
        pub async fn mget(&self, keys: &[&[u8]]) -> Vec<Result<At<Option<Vec<u8>>>, ClientError>> {
            let reads: Vec<_> = keys.iter().map(|key| self.execute(Command::Get { key })).collect();
            let mut answers = Vec::with_capacity(reads.len());
            for read in reads {
                answers.push(read.await.map(Answer::into_value));
            }
            answers
        }

        /// Sets a value.
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<At<()>, ClientError> {
            Ok(self.execute(Command::Put { key, value }).await?.into_unit())
        }

        /// Appends to a value and returns its new length.
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn append(&self, key: &[u8], value: &[u8]) -> Result<At<i64>, ClientError> {
            Ok(self.execute(Command::Append { key, value }).await?.into_number())
        }

        /// Removes a key and returns whether it existed.
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn delete(&self, key: &[u8]) -> Result<At<bool>, ClientError> {
            Ok(self.execute(Command::Delete { key }).await?.into_success())
        }

        /// Sets a value if the key holds `expected` (`None`: is absent), and returns whether it did.
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn compare_and_set(
            &self,
            key: &[u8],
            expected: Option<&[u8]>,
            value: &[u8],
        ) -> Result<At<bool>, ClientError> {
            Ok(self.execute(Command::CompareAndSet { key, expected, value }).await?.into_success())
        }

        /// Adds to a decimal integer value and returns the sum.
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn increment(&self, key: &[u8], delta: i64) -> Result<At<i64>, ClientError> {
            Ok(self.execute(Command::Increment { key, delta }).await?.into_number())
        }

        /// Executes a Redis command exactly once, on keys in the slot of `key`. `arguments` starts with the
        /// command's name in upper case. An error of the command itself is a [`Reply::Error`].
        ///
        /// # Errors
        /// If the command was rejected or its outcome is unknown.
        pub async fn call(
            &self,
            key: &[u8],
            arguments: &[&[u8]],
        ) -> Result<At<Reply>, ClientError> {
            let call = call_of(arguments);
            self.execute(Command::Call { key, call: &call, reads: false }).await?.into_reply()
        }

        /// Executes a read-only Redis command linearizably, on keys in the slot of `key`.
        ///
        /// # Errors
        /// If the command was rejected, as is any command that may write.
        pub async fn query(
            &self,
            key: &[u8],
            arguments: &[&[u8]],
        ) -> Result<At<Reply>, ClientError> {
            let call = call_of(arguments);
            self.execute(Command::Call { key, call: &call, reads: true }).await?.into_reply()
        }

        /// Executes a typed command on a [collection](crate::api::collections). Dropping the future ends a wait for an element.
        ///
        /// # Errors
        /// If the command failed, was rejected, or its outcome is unknown.
        pub async fn run<T>(
            &self,
            mut request: $crate::api::collections::Request<'_, T>,
        ) -> Result<At<T>, $crate::api::collections::RequestError> {
            request.wrap_in_block_start(self.operation_timeout());
            let submit = |command: Command<'_>| drop(self.execute(command));
            let running =
                $crate::api::collections::RunningRequest { request: &mut request, submit };
            let answer = loop {
                let outcome = self.execute(running.request.command()).await;
                let is_refused = self.refusal().is_some();
                if let Some(answer) = running.request.handle_answer(outcome, is_refused)? {
                    break answer;
                }
            };
            if running.request.prepare_reply_release(&answer) {
                submit(running.request.command());
            }
            drop(running);
            request.result(answer)
        }

        /// Returns the next revision of a feed. Waits for it without a timeout, through failovers and outages.
        /// Dropping the future loses no revision.
        ///
        /// # Errors
        /// If the feed lacks the changes after the watch's cursor, does not exist, or refuses the request.
        pub async fn next_revision(
            &self,
            watch: &mut $crate::api::collections::Watch,
        ) -> Result<$crate::api::collections::Revision, $crate::api::collections::WatchError> {
            loop {
                if let Some(revision) = watch.take_revision() {
                    return Ok(revision);
                }
                let outcome = self.run(watch.request()).await;
                watch.handle_outcome(outcome, self.refusal())?;
            }
        }
    };
}

pub(crate) use operations;
