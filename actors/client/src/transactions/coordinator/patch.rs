//! Runs patches and conditions on fields. Parsing is left to another thread if there is much of it.
use super::Coordinator;
use super::transaction::{Prefetched, Transaction};
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use troupe_coprocessor::patch::{self, Budget, PatchError};
use troupe_types::key::PREFIX_LEN;
use troupe_types::txn::TxnRow;
use troupe_types::txn::patch::{FieldTest, Patch};
use troupe_types::{Code, Key, Timestamp};

/// How much JSON a request's steps, or its conditions, may still scan.
pub(super) struct ParseBudget {
    /// On the thread that also serves other requests.
    inline: Budget,
    offloaded: Budget,
}

impl Default for ParseBudget {
    fn default() -> Self {
        Self { inline: Budget(256 << 10), offloaded: Budget(512 << 20) }
    }
}

impl Coordinator {
    /// Buffers the patched document.
    pub(super) async fn patch(
        &self,
        txn: &mut Transaction,
        (key, patch): (&Key, &Patch),
        prefetched: &Prefetched,
        budget: &mut ParseBudget,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (document, expires_at) = match txn.row(key, prefetched) {
            Some(row) => {
                if row.expires_at.is_some() && row.commit_ts != Timestamp::ZERO {
                    // The document must not expire before the commit: other steps rely on its tests.
                    txn.reads.record_point(key.clone(), Some(&row));
                }
                (row.value, row.expires_at)
            }
            None if patch.create => (Bytes::from_static(b"{}"), None),
            None => {
                let detail =
                    format!("key {} does not exist; `create` starts it as {{}}", name(key));
                return Err(ServiceError::new(Code::KeyNotFound, detail));
            }
        };
        // The request is small, but it costs as much as a put of the whole document.
        let paid = document.len();
        options.caller.charge_bytes(paid as u64, self.client.now());
        let (ops, max_bytes) = (patch.ops.clone(), self.max_value_bytes);
        let apply = move |budget: &mut Budget| patch::apply(&document, &ops, max_bytes, budget);
        // The buffer counts a value's length, so the value must not keep spare capacity.
        let value = self.parse(key, apply, budget, options).await?.into_boxed_slice();
        // Each `copy` can double the document.
        options.caller.charge_bytes(value.len().saturating_sub(paid) as u64, self.client.now());
        txn.buffer.put(key.clone(), value.into(), expires_at);
        Ok(())
    }

    /// Returns whether the field at `path` of `row`, which is the row of `key`, passes `test`.
    pub(super) async fn field_holds(
        &self,
        (key, row): (&Key, Option<TxnRow>),
        (path, test): (&str, &FieldTest),
        budget: &mut ParseBudget,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let (document, path, test) = (row.map(|row| row.value), path.to_owned(), test.clone());
        let holds =
            move |budget: &mut Budget| patch::holds(document.as_deref(), &path, &test, budget);
        self.parse(key, holds, budget, options).await
    }

    /// Runs `work` here, or again on another thread if it turns out to be costly.
    async fn parse<T: Send + 'static>(
        &self,
        key: &Key,
        work: impl Fn(&mut Budget) -> Result<T, PatchError> + Send + 'static,
        budget: &mut ParseBudget,
        options: &CallOptions,
    ) -> Result<T, ServiceError> {
        let mut result = work(&mut budget.inline);
        if matches!(result, Err(PatchError::TooCostly)) {
            let (mut left, memory) = (budget.offloaded, options.memory.clone());
            let job = move || {
                // A job keeps its data even if the client has gone.
                let _memory = memory;
                (work(&mut left), left)
            };
            (result, budget.offloaded) =
                self.parser.run(&self.client.env, options.deadline, job).await?;
        }
        result
            .map_err(|error| ServiceError::new(error.code(), format!("key {}: {error}", name(key))))
    }
}

/// Shows the user's part of a stored key in a message.
fn name(key: &Key) -> String {
    const MAX_CHARS: usize = 100;
    let text = String::from_utf8_lossy(key.get(PREFIX_LEN..).unwrap_or_default());
    let shown = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
    let cut = text.chars().nth(MAX_CHARS).map(|_| '…');
    text.chars().take(MAX_CHARS).map(shown).chain(cut).collect()
}
