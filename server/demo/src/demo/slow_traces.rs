//! The slow requests of a test, with their traces. Nodes keep those only in memory.
use super::banner;
use super::member::Member;
use serde_json::Value;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Only the slowest requests of each node get their trace.
const MAX_TRACES: usize = 10;

/// Each request as text, by its duration and id.
#[derive(Default)]
pub(crate) struct SlowTraces(RefCell<BTreeMap<(Reverse<u64>, String), String>>);

async fn get(member: &Member, path: &str) -> Option<String> {
    let response = banner::client(None).ok()?.get(format!("{}{path}", member.url)).send().await;
    response.ok()?.error_for_status().ok()?.text().await.ok()
}

impl SlowTraces {
    /// Adds the requests that `member` has served, if it responds.
    pub(crate) async fn gather_from(&self, member: &Member) {
        let list = get(member, "/v1/requests?timeout=200ms").await.unwrap_or_default();
        let list: Value = serde_json::from_str(&list).unwrap_or_default();
        let own = list["items"].as_array().into_iter().flatten();
        let key = |it: &Value| (Reverse(it["took_us"].as_u64().unwrap_or(0)), it["id"].to_string());
        let own = own.filter(|it| it["node"] == member.number).map(|it| (key(it), it));
        for (rank, (key, request)) in BTreeMap::from_iter(own).into_iter().enumerate() {
            let trace = match request["trace"].as_str().filter(|_| rank < MAX_TRACES) {
                Some(id) => {
                    get(member, &format!("/v1/traces/{id}?format=text&timeout=200ms")).await
                }
                None => None,
            };
            self.0.borrow_mut().insert(key, format!("\n{request}\n{}", trace.unwrap_or_default()));
        }
    }

    pub(super) fn as_text(&self) -> String {
        let all = self.0.borrow();
        format!(
            "Slow or failed requests: {}\n{}",
            all.len(),
            String::from_iter(all.values().cloned())
        )
    }
}
