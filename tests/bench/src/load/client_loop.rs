//! The request loop of one client.
use super::{Arrivals, Data, Measured, Phase, Window};
use crate::client::{Client, ClientError, Key};
use crate::data::Random;
use crate::mix::{Mix, Step};
use crate::options::{Space, TransferKind};
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Backoff after an error, to avoid flooding a server that rejects everything.
const BACKOFF: Duration = Duration::from_millis(5);

/// A client and the state its loop needs.
pub(super) struct ClientLoop {
    pub client: Client,
    pub space: Space,
    pub mix: Rc<RefCell<Mix>>,
    pub data: Arc<Data>,
    pub window: Arc<Window>,
    pub measured: Rc<RefCell<Measured>>,
    pub random: Random,
}

impl ClientLoop {
    /// Runs a closed loop: sends each request when the previous one completes.
    pub async fn closed(mut self) {
        while self.window.phase() < Phase::Draining {
            let started = self.data.now();
            let outcome = self.operate().await;
            let took = self.data.now() - started;
            let counts = self.window.phase() == Phase::Measuring;
            self.record(&outcome, counts.then_some(took));
            if outcome.is_err() {
                tokio::time::sleep(BACKOFF).await;
            }
        }
    }

    /// Runs an open loop: sends each request when it is due. Any delay counts towards its latency.
    pub async fn open(mut self, arrivals: Arc<Arrivals>) {
        while let Some(due) = arrivals.next().await {
            let outcome = self.operate().await;
            let took = self.data.now().saturating_sub(due);
            self.record(&outcome, self.window.contains(due).then_some(took));
            arrivals.answered();
        }
    }

    fn record(&self, outcome: &Result<(), ClientError>, took: Option<u64>) {
        let recorder = &mut self.measured.borrow_mut().recorder;
        // A request that was due in the window must not vanish by failing only after it.
        let counts = self.window.phase() == Phase::Measuring || outcome.is_err() && took.is_some();
        recorder.operations += u64::from(counts);
        match (outcome, took) {
            (Ok(()), Some(took)) => recorder.took(took),
            (Err(error), _) if counts => recorder.failed(|| error.to_string()),
            (Ok(()), None) | (Err(_), _) => {}
        }
    }

    async fn operate(&mut self) -> Result<(), ClientError> {
        let step = self.mix.borrow().next(&self.data.keys, &mut self.random);
        match step {
            Step::Get(key) => self.get(&key).await,
            Step::MultiGet(keys) => self.multi_get(&keys).await,
            Step::Put(number) => self.put(number).await,
            Step::ReadModifyWrite(number) => {
                self.get(&self.data.keys.get(number)).await?;
                self.put(number).await
            }
            Step::Insert => self.insert().await,
            Step::Scan { start, end, rows } => self.scan(&start, &end, rows).await,
            Step::Transfer(kind) => self.transfer(kind).await,
        }
    }

    async fn put(&mut self, number: u32) -> Result<(), ClientError> {
        let (data, space, write) = (&self.data, self.space, self.data.write_ids(1));
        let key = Key { space, bytes: &data.keys.get(number) };
        let receipt =
            self.measured.borrow_mut().books.values(space).begin(number, write, data.now());
        self.client.put(key, (&data.values, write, &mut self.random)).await?;
        self.measured.borrow_mut().books.values(space).acknowledged(receipt, data.now());
        Ok(())
    }

    async fn insert(&mut self) -> Result<(), ClientError> {
        let write = self.data.write_ids(1);
        let bytes = self.data.keys.fresh(write);
        let key = Key { space: self.space, bytes: &bytes };
        self.client.insert(key, (&self.data.values, write, &mut self.random)).await?;
        self.mix.borrow_mut().inserted.push(bytes);
        Ok(())
    }

    async fn scan(&mut self, start: &Bytes, end: &Bytes, rows: usize) -> Result<(), ClientError> {
        match self.client.scan(Key { space: self.space, bytes: start }, end, rows).await? {
            found if found == rows => Ok(()),
            found => {
                Err(ClientError::Failed(format!("a scan returned {found} rows instead of {rows}")))
            }
        }
    }

    async fn multi_get(&mut self, keys: &[Bytes]) -> Result<(), ClientError> {
        match self.client.multi_get(keys).await? {
            found if found == keys.len() => Ok(()),
            found => Err(ClientError::Failed(format!("found {found} of {} keys", keys.len()))),
        }
    }

    async fn transfer(&mut self, kind: TransferKind) -> Result<(), ClientError> {
        let accounts = &self.data.accounts;
        let transfer = accounts.transfer(kind.pairing, &mut self.random);
        self.measured.borrow_mut().books.begin(transfer);
        self.client.transfer(accounts, (transfer, kind)).await?;
        self.measured.borrow_mut().books.acknowledged(transfer);
        Ok(())
    }

    async fn get(&mut self, bytes: &Bytes) -> Result<(), ClientError> {
        match self.client.get(Key { space: self.space, bytes }).await? {
            Some(value) if value.len() == self.data.values.length() => Ok(()),
            Some(_) | None => Err(ClientError::Status {
                status: 200,
                body: "the value is missing or has the wrong length".to_owned(),
            }),
        }
    }
}
