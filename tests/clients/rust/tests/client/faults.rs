//! Bank transfers under splits, leader changes and a killed node.
use super::*;
use std::io::Write;
use tikv_client::Result;

/// Moves 1 between two accounts, and writes a receipt.
async fn transfer(client: &TransactionClient, number: usize) -> Result<()> {
    let options = if number % 4 < 2 { optimistic() } else { optimistic().use_async_commit() };
    let mut txn = client.begin_with_options(options).await?;
    for (account, change) in [(number % 10, -1), ((number + 1 + number % 7) % 10, 1)] {
        let account = format!("bank/{account}");
        let balance: i64 = text(txn.get(account.clone()).await?.unwrap()).parse().unwrap();
        txn.put(account, (balance + change).to_string()).await?;
    }
    txn.put(format!("bank0/{number}"), "paid").await?;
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
                receipts.push(format!("bank0/{number}"));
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
    let (even, odd) = tokio::join!(work(0), work(1));
    faults.await.unwrap();
    eventually(async || audit(&client).await).await;
    let receipts = [even, odd].concat();
    let found = snapshot(&client).await.batch_get(receipts.clone()).await.unwrap().count();
    assert_eq!(found, receipts.len());
}
