//! The shop of `docs/tutorials/shop.md`, as a program. Run it once against a fresh cluster:
//!
//!     cargo run --package troupe --example shop
//!
//! It reads the nodes' addresses from `TROUPE_URL`, and by default uses the first node of a demo.
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::io::Write;
use troupe::{
    Builder, Change, Client, Code, Condition, Index, Is, Query, Scan, Step, Take, Txn, Watch,
};

#[derive(Serialize, Deserialize)]
struct Product {
    name: String,
    price: i64,
    stock: i64,
}

#[derive(Serialize)]
struct Customer<'a> {
    name: &'a str,
    email: &'a str,
}

type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main]
async fn main() -> Outcome {
    run(&Builder::from_env().build()?, &mut std::io::stdout()).await
}

/// Opens the shop, sells two lamps and ships them. It reports to `out`.
pub async fn run(db: &Client, out: &mut impl Write) -> Outcome {
    stock_products(db, out).await?;
    sign_up_customers(db, out).await?;

    db.put("balance/ada", "100").await?;
    for order in 1..=3 {
        let answer = if buy(db, order, "ada", "lamp").await? { "paid" } else { "declined" };
        writeln!(out, "order {order}: {answer}")?;
    }

    let mut shipments = db.watch(Watch::prefix("shipped/")).await?;
    while ship_next_order(db).await? {
        let event = shipments.try_next().await?.ok_or("the watch has ended")?;
        writeln!(out, "{:?} {}", event.kind, event.key.escape_ascii())?;
    }

    refund(db, "ada", 10).await?;
    let mut balances = db.scan(Scan::prefix("balance/"));
    while let Some(row) = balances.try_next().await? {
        writeln!(out, "{} = {}", row.key.escape_ascii(), row.text()?)?;
    }
    Ok(())
}

async fn stock_products(db: &Client, out: &mut impl Write) -> Outcome {
    db.put_json("product/pen", &Product { name: "Pen".into(), price: 3, stock: 10 }).await?;
    db.put_json("product/lamp", &Product { name: "Lamp".into(), price: 40, stock: 5 }).await?;

    let pen: Product = db.patch("product/pen", [Change::replace("/price", 4)]).await?.json()?;
    writeln!(out, "{} now costs {}", pen.name, pen.price)?;

    let cheap = Query::prefix("product/").filter("json.price < 10");
    let rows = db.query::<(String, i64)>(cheap.select(["json.name", "json.price"]));
    let cheap: Vec<_> = rows.try_collect().await?;
    Ok(writeln!(out, "under 10: {cheap:?}")?)
}

async fn sign_up_customers(db: &Client, out: &mut impl Write) -> Outcome {
    db.create_index("by-email", &Index::on("customer/", ["json.email"]).unique()).await?;
    for name in ["ada", "eve"] {
        let customer = Customer { name, email: "ada@example.com" };
        match db.put_json(format!("customer/{name}"), &customer).await {
            Ok(_) => writeln!(out, "{name} has signed up")?,
            Err(error) if error.code() == Some(Code::AlreadyExists) => {
                writeln!(out, "{name} needs another address")?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Returns whether the customer has paid. Calling it again with the same `order` charges nothing more.
async fn buy(db: &Client, order: u64, customer: &str, product: &str) -> troupe::Result<bool> {
    let (balance, item) = (format!("balance/{customer}"), format!("product/{product}"));
    let Some(row) = db.get(&item).await? else { return Ok(false) };
    let Product { price, .. } = row.json()?;

    let purchase = Txn::new()
        .when(Condition::number(&balance, Is::AtLeast, price))
        .when(Condition::field(&item, "/stock", Is::AtLeast, 1))
        .then(Step::add(&balance, -price))
        .then(Step::add("balance/shop", price))
        .then(Step::patch(&item, [Change::increment("/stock", -1)]))
        .then(Step::insert(format!("order/{order}"), format!("a {product} for {customer}")));
    let done = db.with_idempotency_key(format!("order-{order}")).txn(&purchase).await?;
    Ok(done.succeeded)
}

/// Returns whether there was an order. If the worker crashes, the order returns to the queue.
async fn ship_next_order(db: &Client) -> troupe::Result<bool> {
    let next = Take::prefix("order/");
    let shipped = db.process(&next, |txn, orders| async move {
        for order in orders {
            let number = &order.key["order/".len()..];
            txn.put([b"shipped/", number].concat(), &order.value).await?;
        }
        Ok::<_, troupe::Error>(())
    });
    Ok(shipped.await?.is_some())
}

/// Gives a customer a share of the shop's takings, which the program has to read first.
async fn refund(db: &Client, customer: &str, percent: i64) -> troupe::Result<i64> {
    db.transact(|txn| async move {
        let takings = txn.get_for_update("balance/shop").await?;
        let share = takings.map_or(Ok(0), |row| row.parse::<i64>())? * percent / 100;
        txn.add("balance/shop", -share).await?;
        txn.add(format!("balance/{customer}"), share).await?;
        Ok(share)
    })
    .await
}
