//! Collects the facts for a survey. Each question fails alone.
use super::core::{Answer, Facts, GcFacts, JobFacts, NodeFacts, old_lock_limit};
use crate::json::describe_job::foreign;
use crate::json::jobs::JobOut;
use crate::state::HttpParts;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_actors::client::access::Caller;
use troupe_actors::client::background::gc::core::life_time;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_actors::runtime::observe::health::Sickness;
use troupe_actors::runtime::observe::pulse::Pulse;
use troupe_actors::runtime::observe::vitals::Vitals;
use troupe_actors::runtime::observe::{self, Query, Report};
use troupe_types::pd::homes::{GeoReply, GeoRequest, GeoView};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::version::Feature;
use troupe_types::{NodeId, StoreId, TraceTags, to_millis};

/// How long each question may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// Locks take two rounds of questions.
const PATIENCE_FOR_LOCKS: Duration = Duration::from_secs(3);
/// How long a node measures if nobody has asked for its figures recently.
const FIRST_WINDOW: Duration = Duration::from_secs(1);
const UNEXPECTED: &str = "the reply was of the wrong kind";

pub(super) async fn facts(parts: &HttpParts) -> Facts {
    let cluster = async {
        let PdReply::Cluster(view) = pd(parts, PdRequest::Cluster).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        Ok(*view)
    };
    let scores = async {
        let ScheduleReply::Scores(scores) = schedule(parts, ScheduleRequest::Scores).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        Ok(scores)
    };
    let majority = async {
        check_upgraded(parts)?;
        match schedule(parts, ScheduleRequest::WithoutMajority).await? {
            ScheduleReply::WithoutMajority(regions) => Ok(regions),
            _ => Err(UNEXPECTED.to_owned()),
        }
    };
    let locks = async {
        let max_ts = old_lock_limit(parts.service.cluster_time());
        let options = options(parts, PATIENCE_FOR_LOCKS);
        parts.service.old_locks(max_ts, &options).await.map_err(|error| error.detail)
    };
    let lags = async { parts.service.lags(&options(parts, PATIENCE)).await.map_err(detail) };
    let mut known = parts.service.nodes();
    if let Err(at) = known.binary_search_by_key(&parts.node.id, |node| node.id) {
        known.insert(at, parts.node.clone());
    }
    let nodes = join_all(known.into_iter().map(|info| node(parts, info)));
    let (cluster, scores, majority, lags, geo, gc, jobs, locks, nodes) = tokio::join!(
        cluster,
        scores,
        majority,
        lags,
        geo(parts),
        gc(parts),
        jobs(parts),
        locks,
        nodes
    );
    Facts {
        now: parts.service.cluster_time(),
        date: parts.env.clock.unix(),
        silent_after_ms: to_millis(parts.config.pd.store_silent_after),
        cluster,
        scores,
        majority,
        lags,
        geo,
        gc,
        jobs,
        locks,
        nodes,
    }
}

/// A survey is shared by all callers, so it runs with the node's own permissions.
fn options(parts: &HttpParts, patience: Duration) -> CallOptions {
    CallOptions {
        deadline: parts.env.now().after(patience),
        consistency: Consistency::Leader,
        tags: TraceTags::NONE,
        memory: parts.service.memory().own_share(),
        caller: Caller::Trusted,
    }
}

fn check_upgraded(parts: &HttpParts) -> Answer<()> {
    match parts.service.cluster_version().allows(Feature::Problems) {
        true => Ok(()),
        false => Err("this check starts once all nodes have been upgraded".to_owned()),
    }
}

/// Does not rely on `work` to keep its deadline.
async fn patiently<T>(parts: &HttpParts, work: impl Future<Output = Answer<T>>) -> Answer<T> {
    let late = || Err(format!("there was no reply within {} s", PATIENCE.as_secs()));
    parts.env.within(parts.env.now().after(PATIENCE), work).await.unwrap_or_else(late)
}

fn detail(error: ServiceError) -> String {
    error.detail
}

async fn pd(parts: &HttpParts, request: PdRequest) -> Answer<PdReply> {
    let deadline = parts.env.now().after(PATIENCE);
    patiently(parts, async { parts.service.pd(request, deadline).await.map_err(detail) }).await
}

async fn schedule(parts: &HttpParts, request: ScheduleRequest) -> Answer<ScheduleReply> {
    let PdReply::Schedule(reply) = pd(parts, request.into()).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    Ok(reply)
}

async fn geo(parts: &HttpParts) -> Answer<GeoView> {
    if !parts.service.cluster_version().allows(Feature::Homes) {
        return Ok(GeoView::default());
    }
    let PdReply::Geo(reply) = pd(parts, GeoRequest::View.into()).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    let GeoReply::View(view) = *reply else { return Err(UNEXPECTED.to_owned()) };
    Ok(view)
}

async fn gc(parts: &HttpParts) -> Answer<GcFacts> {
    let (PdReply::Gc(state), PdReply::GcRound(round), ScheduleReply::Settings(settings)) = tokio::try_join!(
        pd(parts, PdRequest::GcState),
        pd(parts, PdRequest::GcRound),
        schedule(parts, ScheduleRequest::Settings),
    )?
    else {
        return Err(UNEXPECTED.to_owned());
    };
    let config = &parts.config.gc;
    Ok(GcFacts {
        state,
        round,
        life_time_ms: to_millis(life_time(config.life_time, &settings)),
        interval_ms: to_millis(config.interval),
    })
}

async fn jobs(parts: &HttpParts) -> Answer<Vec<JobFacts>> {
    let options = options(parts, PATIENCE);
    let both = async {
        tokio::try_join!(parts.jobs.list(&options), parts.jobs.list_foreign(&options))
            .map_err(detail)
    };
    let ((own, others), now) = (patiently(parts, both).await?, parts.service.cluster_time());
    let own = own.into_iter().map(|job| JobOut::new(job, &parts.jobs, now));
    let facts = |JobOut { name, kind, state, node, error, .. }| JobFacts {
        name,
        kind,
        state,
        node: NodeId(node),
        error,
    };
    Ok(own.chain(others.into_iter().map(|job| foreign(job, now))).map(facts).collect())
}

async fn node(parts: &HttpParts, info: NodeInfo) -> NodeFacts {
    let figures = async {
        match pulse(parts, info.id).await? {
            Pulse { window_us: 0, .. } => {
                parts.env.spawner.sleep(FIRST_WINDOW).await;
                pulse(parts, info.id).await
            }
            measured => Ok(measured),
        }
    };
    let (pulse, vitals, relays, sick) =
        tokio::join!(figures, vitals(parts, info.id), relays(parts, info.id), sick(parts, info.id));
    NodeFacts { info, pulse, vitals, relays, sick }
}

async fn sick(parts: &HttpParts, node: NodeId) -> Answer<BTreeMap<StoreId, Sickness>> {
    if node != parts.node.id && !parts.service.cluster_version().allows(Feature::Health) {
        return Err("the node may run an older build".to_owned());
    }
    let Report::Health(notes) = ask(parts, node, Query::Health).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    Ok(notes.into_iter().filter_map(|(store, note)| Some((store, note.sickness?))).collect())
}

async fn pulse(parts: &HttpParts, node: NodeId) -> Answer<Pulse> {
    let Report::Pulse(pulse) = ask(parts, node, Query::Pulse { actors: 0 }).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    Ok(*pulse)
}

async fn vitals(parts: &HttpParts, node: NodeId) -> Answer<Vitals> {
    if node != parts.node.id {
        check_upgraded(parts)?;
    }
    let Report::Vitals(vitals) = ask(parts, node, Query::Vitals).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    Ok(vitals)
}

async fn relays(parts: &HttpParts, node: NodeId) -> Answer<BTreeMap<NodeId, NodeId>> {
    if !parts.service.cluster_version().allows(Feature::Relays) {
        return Ok(BTreeMap::new());
    }
    let Report::Relays(relays) = ask(parts, node, Query::Relays).await? else {
        return Err(UNEXPECTED.to_owned());
    };
    Ok(relays)
}

async fn ask(parts: &HttpParts, node: NodeId, query: Query) -> Answer<Report> {
    let report = async {
        if node == parts.node.id {
            let report = observe::ask(&parts.env, node, query).await;
            return report.ok_or_else(|| "the query crashed".to_owned());
        }
        let deadline = parts.env.now().after(PATIENCE);
        parts.service.inspect(node, query, deadline).await.map_err(|error| error.to_string())
    };
    patiently(parts, report).await
}
