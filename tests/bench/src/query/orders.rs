//! The documents, and the aggregate over them: the count and total price of the delivered orders in
//! each country. Pure.
use crate::data::Random;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;

pub const PREFIX: &str = "order/";
const COUNTRIES: [&str; 30] = [
    "AR", "AT", "AU", "BE", "BR", "CA", "CH", "CN", "CZ", "DE", "DK", "EG", "ES", "FI", "FR", "GB",
    "ID", "IE", "IN", "IT", "JP", "KR", "MX", "NG", "NL", "NO", "PL", "SE", "US", "ZA",
];
/// Half of the orders pass the filter.
const STATUSES: [&str; 6] = ["delivered", "delivered", "delivered", "paid", "shipped", "returned"];

/// The number of orders and their total price in cents, by country.
pub type Totals = HashMap<String, (u64, u64)>;

/// The fields that the aggregate reads.
#[derive(Deserialize)]
pub struct Order<'a> {
    country: &'a str,
    status: &'a str,
    price: f64,
}

impl Order<'_> {
    /// Counts this order if it passes the filter.
    pub fn add_to(&self, totals: &mut Totals) {
        if self.status != "delivered" {
            return;
        }
        let (count, sum) = match totals.get_mut(self.country) {
            Some(total) => total,
            None => totals.entry(self.country.to_owned()).or_default(),
        };
        *count += 1;
        *sum += cents(self.price);
    }
}

/// Returns the aggregate as a body for `/v1/query`.
pub fn plan(cache: bool) -> Value {
    json!({
        "from": { "prefix": PREFIX },
        "where": "json.status == 'delivered'",
        "group_by": "json.country",
        "agg": [{ "count": {} }, { "sum": "json.price" }],
        "cache": cache,
    })
}

/// Returns an order's key. Keys sort by `id`.
pub fn key(id: u32) -> String {
    format!("{PREFIX}{id:08}")
}

/// Returns an order as JSON text, which depends only on `id`.
pub fn document(id: u32) -> String {
    let mut random = Random::new(id.into());
    let mut below = |limit: usize| random.below(limit as u32) as usize;
    let (customer, sku, quantity) = (below(200_000), below(50_000), 1 + below(9));
    let (country, status) = (COUNTRIES[below(COUNTRIES.len())], STATUSES[below(STATUSES.len())]);
    let price = format!("{}.{:02}", 1 + below(500), below(100));
    let day = format!("2026-{:02}-{:02}", 1 + below(12), 1 + below(28));
    let time = format!("{:02}:{:02}:{:02}", below(24), below(60), below(60));
    format!(
        "{{\"id\":{id},\"customer\":\"user{customer}@example.com\",\"country\":\"{country}\",\
         \"sku\":\"SKU-{sku:05}\",\"quantity\":{quantity},\"price\":{price},\
         \"placed_at\":\"{day}T{time}Z\",\"status\":\"{status}\"}}"
    )
}

/// Computes the aggregate over the first `count` orders.
pub fn expected(count: u32) -> Totals {
    let mut totals = Totals::new();
    for text in (0..count).map(document) {
        let order: Order = serde_json::from_str(&text).expect("invariant: a document is an order");
        order.add_to(&mut totals);
    }
    totals
}

/// Converts an amount with two decimal places. Exact for up to 15 digits.
pub fn cents(amount: f64) -> u64 {
    (amount * 100.0).round() as u64
}
