//! Preloads a cluster's keys before the measurements. Afterwards, verifies a sample of the values
//! and every account balance.
use super::accounts::OPENING_BALANCE;
use super::books::Books;
use super::client::{Channels, Client, ClientError, Key};
use super::data::{Random, Values};
use super::load::{Data, LoadSetup};
use super::options::Space;
use bytes::Bytes;
use futures::future::try_join_all;
use std::cell::RefCell;
use std::time::Duration;
use troupe_server::CliError;

/// Pairs per request.
const BATCH: u32 = 64;
/// Number of concurrent requests.
const WRITERS: u32 = 16;
/// Attempts per batch. A cluster that has just started may still be electing leaders.
const MAX_ATTEMPTS: u32 = 50;
const BACKOFF: Duration = Duration::from_millis(200);

/// Writes all keys of a space.
///
/// # Errors
/// Fails if every attempt to write a batch fails.
pub async fn preload(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &mut Books,
) -> Result<(), CliError> {
    let channels = Channels::open(setup.protocol, &setup.addresses, setup.addresses.len());
    let channels = channels.await.map_err(failed)?;
    let books = RefCell::new(books);
    let writers =
        (0..WRITERS).map(|writer| write_share(setup, (data, space), &books, (&channels, writer)));
    try_join_all(writers).await.map_err(failed).map(drop)
}

fn failed(error: ClientError) -> CliError {
    CliError::Failed(format!("cannot preload the keys: {error}"))
}

async fn write_share(
    setup: &LoadSetup,
    (data, space): (&Data, Space),
    books: &RefCell<&mut Books>,
    (channels, writer): (&Channels, u32),
) -> Result<(), ClientError> {
    let mut client =
        channels.client(writer as usize, (&setup.addresses, &None), setup.tls.as_ref()).await?;
    let mut random = Random::new(setup.seed ^ u64::from(writer));
    let count = data.keys.count();
    for start in (writer * BATCH..count).step_by((WRITERS * BATCH) as usize) {
        let keys = start..count.min(start + BATCH);
        match space {
            Space::Raw | Space::Kv => {
                write_values(&mut client, (data, space), books, (keys, &mut random)).await?;
            }
            Space::Accounts => {
                let opening = OPENING_BALANCE.to_string().into_bytes();
                let key = |number| data.accounts.keys().get(number).clone();
                let pairs: Vec<_> = keys.map(|number| (key(number), opening.clone())).collect();
                put_with_retries(&mut client, space, &pairs).await?;
            }
        }
    }
    Ok(())
}

async fn write_values(
    client: &mut Client,
    (data, space): (&Data, Space),
    books: &RefCell<&mut Books>,
    (keys, random): (std::ops::Range<u32>, &mut Random),
) -> Result<(), ClientError> {
    let batch: Vec<(u32, u64)> = keys.map(|key| (key, data.write_number())).collect();
    let mut pairs: Vec<(Bytes, Vec<u8>)> = Vec::with_capacity(batch.len());
    for &(key, write) in &batch {
        pairs.push((data.keys.get(key).clone(), data.values.make(write, random)));
        books.borrow_mut().values(space).begin(key, write, data.now());
    }
    put_with_retries(client, space, &pairs).await?;
    for (key, write) in batch {
        books.borrow_mut().values(space).acknowledged(key, write, data.now());
    }
    Ok(())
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
            let mut wrong = 0;
            let (mut random, servers) = (Random::new(setup.seed), clients.len());
            for round in 0..count {
                let number = random.below(data.keys.count());
                let key = Key { space, bytes: data.keys.get(number) };
                let client = &mut clients[round as usize % servers];
                let value = client.get(key).await.map_err(read_failed)?;
                let stamp = value.as_deref().map(|v| Values::stamp(v).unwrap_or(u64::MAX));
                wrong += u32::from(!books.values(space).allows(number, stamp));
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
            (start..keys.count().min(start + BATCH)).map(|i| keys.get(i).clone()).collect();
        let client = (start / BATCH) as usize % clients.len();
        balances.extend(clients[client].balances(&part).await?);
    }
    Ok(balances)
}
