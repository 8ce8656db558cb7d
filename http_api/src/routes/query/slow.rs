//! `/v1/query/slow`: keeps the text of slow queries, and shows it to those who may read their range.
use crate::error::status_of;
use crate::gate::RequestContext;
use crate::gate::call::Call;
use crate::json::query::{SlowQueriesOut, SlowQueryOut};
use crate::json::reply::Hex64;
use crate::json::txn::when::WallTime;
use crate::routes::live::ask_page;
use crate::routes::{HandlerResult, json_offloaded};
use crate::state::HttpState;
use std::cmp::Reverse;
use troupe_actors::runtime::observe::queries::{MAX_TEXT_BYTES, QUERIES_KEPT, SlowQuery};
use troupe_actors::runtime::observe::requests::RequestRecord;
use troupe_actors::runtime::observe::{Query, Report};
use troupe_actors::runtime::trace::micros;
use troupe_types::KeyRange;
use troupe_types::NodeId;
use troupe_types::access::{Level, Need};
use troupe_types::version::Feature;

/// The start of a request's body. It is a copy, so that a large body is freed once it is decoded.
pub(super) struct QueryText {
    start: Vec<u8>,
    is_cut: bool,
}

impl QueryText {
    pub(super) fn of(body: &[u8]) -> Self {
        let start = body[..body.len().min(MAX_TEXT_BYTES)].to_vec();
        Self { start, is_cut: body.len() > MAX_TEXT_BYTES }
    }

    /// Applies the slow log's rule to the query over `range`, which has just produced `result`.
    pub(super) fn keep_if_slow(
        self,
        state: &HttpState,
        context: &RequestContext,
        range: KeyRange,
        result: &HandlerResult,
    ) {
        let parts = &state.parts;
        let took = parts.env.now().since(context.started);
        let status = result.as_ref().map_or_else(|it| status_of(it.code), |it| it.status());
        if took < parts.config.http.slow_request && !status.is_server_error() {
            return;
        }
        let request = RequestRecord {
            id: context.id,
            at: parts.env.clock.unix(),
            operation: "query".to_owned(),
            status: status.as_u16(),
            took_us: micros(took),
            trace: context.trace.borrow().as_ref().map(|(trace, _)| trace.id()),
            delay: None,
        };
        // The cut may have split a character.
        let text = self.start.utf8_chunks().next().map_or("", |it| it.valid()).to_owned();
        parts.env.observer.queries.add(SlowQuery { request, range, text, is_cut: self.is_cut });
    }
}

pub(super) async fn list(call: Call) -> HandlerResult {
    let (parts, service) = (&call.state.parts, call.service());
    let (mut found, mut silent) = (Vec::new(), Vec::new());
    if service.cluster_version().allows(Feature::SlowQueries) {
        for (node, report) in ask_page(&call, Query::SlowQueries).await? {
            match report {
                Ok(Report::SlowQueries(all)) => {
                    found.extend(all.into_iter().map(|it| (node.id, it)))
                }
                Ok(_) | Err(_) => silent.push(node.id.get()),
            }
        }
    } else {
        let own = parts.node.id;
        found.extend(parts.env.observer.queries.list().into_iter().map(|it| (own, it)));
        silent.extend(service.nodes().iter().filter(|it| it.id != own).map(|it| it.id.get()));
    }
    found.sort_by_key(|(_, query)| Reverse(query.request.at));
    found.truncate(QUERIES_KEPT);
    let caller = call.caller();
    let items = Vec::from_iter(found.into_iter().map(|(node, query)| {
        let may_read = caller.allows(Need::Range(Level::Read, &query.range));
        describe(node, query, may_read)
    }));
    json_offloaded(&call, move || SlowQueriesOut { items, silent }).await
}

fn describe(node: NodeId, query: SlowQuery, shows_text: bool) -> SlowQueryOut {
    let SlowQuery { request, text, is_cut, .. } = query;
    SlowQueryOut {
        id: Hex64(request.id),
        node: node.get(),
        at: WallTime(request.at),
        status: request.status,
        took_us: request.took_us,
        trace: request.trace.map(Hex64),
        text: shows_text.then_some(text),
        truncated: shows_text && is_cut,
    }
}
