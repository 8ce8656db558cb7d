//! Bank transfers and garbage collection under splits, leader changes and a killed node.
use super::*;
use std::collections::BTreeSet;
use std::io::Write;
use tikv_client::Result;

/// How far the safe point lags. It is longer than a lock's time to live, so readers resolve locks too.
const HISTORY_MS: i64 = 4000;

/// Moves 1 between two accounts, and writes a receipt.
async fn pay(txn: &mut Transaction, number: usize) -> Result<()> {
    for (account, change) in [(number % 10, -1), ((number + 1 + number % 7) % 10, 1)] {
        let account = format!("bank/{account}");
        let balance = text(txn.get_for_update(account.clone()).await?.unwrap());
        txn.put(account, (balance.parse::<i64>().unwrap() + change).to_string()).await?;
    }
    txn.put(format!("bank0/{number}"), "paid").await
}

/// Each worker takes turns with all four commit protocols.
async fn transfer(client: &TransactionClient, number: usize) -> Result<()> {
    let mode = if number % 8 < 4 { optimistic() } else { pessimistic() };
    let options = if number % 4 < 2 { mode } else { mode.use_async_commit() };
    let mut txn = client.begin_with_options(options).await?;
    if let Err(error) = pay(&mut txn, number).await {
        return txn.rollback().await.and(Err(error));
    }
    let result = txn.commit().await;
    // After any other error, the transaction may have committed.
    if format!("{result:?}").contains("conflict: Some") {
        txn.rollback().await?;
    }
    result.map(drop)
}

async fn audit(client: &TransactionClient) -> Result<()> {
    let mut now = client.snapshot(client.current_timestamp().await?, optimistic());
    let accounts = now.scan(under("bank"), 99).await?;
    let balances: Vec<i64> = accounts.map(|pair| text(pair.1).parse().unwrap()).collect();
    assert_eq!((balances.len(), balances.iter().sum()), (10, 1000), "{balances:?}");
    Ok(())
}

async fn collect_garbage(client: &TransactionClient) -> Result<bool> {
    let mut safe_point = client.current_timestamp().await?;
    safe_point.physical -= HISTORY_MS;
    client.gc(safe_point).await
}

#[tokio::test]
async fn transfers_keep_the_total() {
    let client = txn_client().await;
    for account in 0..10 {
        write(&client, &[&format!("bank/{account}")], "100").await;
    }
    let progress = std::fs::File::create("kv.progress").unwrap();
    let faults = tokio::spawn(act("faults kv bank/"));
    let work = async |first: usize| {
        let mut receipts = Vec::new();
        for number in (first..).step_by(2).take_while(|_| !faults.is_finished()) {
            let round = async {
                transfer(&client, number).await?;
                receipts.push(number);
                audit(&client).await
            };
            match round.await {
                Ok(()) => (&progress).write_all(b".").unwrap(),
                Err(error) => {
                    println!("transfer {number}: {:.300}", error.to_string());
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        receipts
    };
    let collect = async {
        while !faults.is_finished() {
            if let Err(error) = collect_garbage(&client).await {
                println!("GC: {:.300}", error.to_string());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let (even, odd, ()) = tokio::join!(work(0), work(1), collect);
    faults.await.unwrap();
    assert!(
        eventually(async || collect_garbage(&client).await).await,
        "the safe point has not advanced"
    );
    let protocols = BTreeSet::from_iter(even.iter().chain(&odd).map(|number| number % 8 / 2));
    assert_eq!(protocols.len(), 4, "only these protocols have committed: {protocols:?}");
    eventually(async || audit(&client).await).await;
    let receipts = Vec::from_iter(even.iter().chain(&odd).map(|number| format!("bank0/{number}")));
    let found = snapshot(&client).await.batch_get(receipts.clone()).await.unwrap().count();
    assert_eq!(found, receipts.len());
}
