//! Preloads a cluster's keys before the measurements. Afterwards, verifies a sample of the values
//! and every account balance.
use super::accounts::OPENING_BALANCE;
use super::books::Books;
use super::client::{Channels, Client, ClientError, Key, Protocol};
use super::data::{Random, Values};
use super::load::{Data, LoadSetup};
use super::options::Space;
use bytes::Bytes;
use futures::future::try_join_all;
use std::cell::RefCell;
use std::slice::Chunks;
use std::time::Duration;
use troupe_terminal::CliError;

/// Pairs per request.
const BATCH: u32 = 64;
const SORTED_BATCH_BYTES: usize = 256 << 10;
/// Number of concurrent requests.
const WRITERS: usize = 16;
/// Attempts per batch. A cluster that has just started may still be electing leaders.
const MAX_ATTEMPTS: u32 = 50;
const BACKOFF: Duration = Duration::from_millis(200);

/// Writes all keys of a space, in random order.
///
/// # Errors
/// Fails if every attempt to write a batch fails.
pub async fn preload(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &mut Books,
) -> Result<(), CliError> {
    let indexes = Vec::from_iter(0..data.keys.count());
    write_batches(setup, (data, space), books, indexes.chunks(BATCH as usize)).await
}

/// Like [`preload`], but in key order and in larger batches, which is many times faster.
pub async fn preload_sorted(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &mut Books,
) -> Result<(), CliError> {
    let order = if space == Space::Accounts { data.accounts.keys() } else { &data.keys }.order();
    // etcd accepts at most 128 puts in a transaction.
    let most = if setup.protocol == Protocol::Grpc { 128 } else { 1024 };
    let batch = (SORTED_BATCH_BYTES / data.values.length()).clamp(1, most);
    write_batches(setup, (data, space), books, order.chunks(batch)).await
}

async fn write_batches(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &mut Books,
    batches: Chunks<'_, u32>,
) -> Result<(), CliError> {
    let channels = Channels::open(setup.protocol, &setup.addresses, setup.addresses.len());
    let channels = channels.await.map_err(failed)?;
    let first_id = data.write_ids(data.keys.count());
    let pair = |index: u32, random: &mut Random| match space {
        Space::Raw | Space::Kv => {
            (data.keys.get(index), data.values.make(first_id + u64::from(index), random))
        }
        Space::Accounts => (data.accounts.keys().get(index), OPENING_BALANCE.to_string().into()),
    };
    // Shared, so that the writers stay close together and sorted keys arrive nearly in order.
    let batches = RefCell::new(batches);
    let write_share = async |writer: usize| {
        let mut client =
            channels.client(writer, (&setup.addresses, &None), setup.tls.as_ref()).await?;
        let mut random = Random::new(setup.seed ^ writer as u64);
        for batch in std::iter::from_fn(|| batches.borrow_mut().next()) {
            let pairs = Vec::from_iter(batch.iter().map(|index| pair(*index, &mut random)));
            put_with_retries(&mut client, space, &pairs).await?;
        }
        Ok(())
    };
    try_join_all((0..WRITERS).map(|writer| write_share(writer))).await.map_err(failed)?;
    if space != Space::Accounts {
        books.values(space).preloaded(first_id);
    }
    Ok(())
}

fn failed(error: ClientError) -> CliError {
    CliError::Failed(format!("cannot preload the keys: {error}"))
}

async fn put_with_retries(
    client: &mut Client,
    space: Space,
    pairs: &[(Bytes, Vec<u8>)],
) -> Result<(), ClientError> {
    for _ in 1..MAX_ATTEMPTS {
        if client.put_all(space, pairs).await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(BACKOFF).await;
    }
    client.put_all(space, pairs).await
}

/// Reads back `count` random values, or every account, spreading the reads over all servers.
/// Returns how many keys were read and how many contradict the acknowledged writes or transfers.
pub async fn verify(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    (books, count): (&mut Books, u32),
) -> Result<(u32, u32), CliError> {
    let mut clients = clients(setup).await.map_err(read_failed)?;
    match space {
        Space::Raw | Space::Kv => {
            let ledger = books.values(space);
            let (mut wrong, allows) = (0, ledger.checker());
            let (mut random, servers) = (Random::new(setup.seed), clients.len());
            for round in 0..count {
                // Among millions of keys, a random one is unlikely to have been overwritten.
                let written = ledger.written_key(&mut random).filter(|_| round % 2 == 0);
                let number = written.unwrap_or_else(|| random.below(data.keys.count()));
                let key = Key { space, bytes: &data.keys.get(number) };
                let client = &mut clients[round as usize % servers];
                let value = client.get(key).await.map_err(read_failed)?;
                let stamp = value.as_deref().map(|v| Values::stamp(v).unwrap_or(u64::MAX));
                wrong += u32::from(!allows(number, stamp));
            }
            Ok((count, wrong))
        }
        Space::Accounts => {
            let balances = balances(&mut clients, data).await.map_err(read_failed)?;
            Ok((data.accounts.keys().count(), books.wrong_balances(&balances)))
        }
    }
}

fn read_failed(error: ClientError) -> CliError {
    CliError::Failed(format!("cannot read the keys back: {error}"))
}

/// Connects one client to each server.
async fn clients(setup: &LoadSetup) -> Result<Vec<Client>, ClientError> {
    let channels = Channels::open(setup.protocol, &setup.addresses, setup.addresses.len()).await?;
    let mut clients = Vec::new();
    for number in 0..setup.addresses.len() {
        clients.push(channels.client(number, (&setup.addresses, &None), setup.tls.as_ref()).await?);
    }
    Ok(clients)
}

async fn balances(clients: &mut [Client], data: &Data) -> Result<Vec<Option<i64>>, ClientError> {
    let keys = data.accounts.keys();
    let mut balances = Vec::with_capacity(keys.count() as usize);
    for start in (0..keys.count()).step_by(BATCH as usize) {
        let part: Vec<Bytes> =
            (start..keys.count().min(start + BATCH)).map(|i| keys.get(i)).collect();
        let client = (start / BATCH) as usize % clients.len();
        balances.extend(clients[client].balances(&part).await?);
    }
    assert_eq!(balances.len(), keys.count() as usize, "expected one balance per account");
    Ok(balances)
}
