//! `/v1/stream`: repeats GET requests for a client, and sends each response that has changed as a
//! server-sent event.
//!
//! A topic runs the same handler as its request, so a dashboard cannot disagree with the API. Topics
//! are fetched only as fast as the client reads, and no more once it has left.
use super::{
    HandlerResult, cluster, live, locks, node, operators, placement, ranges, regions, schedulers,
    txns,
};
use crate::error::{Effect, Problem};
use crate::gate::auth;
use crate::gate::call::Call;
use crate::json::reply::{Hex64, to_json};
use crate::json::strict::not_one_of;
use crate::operation::{Audience, Content, Operation, ParamType, READ, Reply, query};
use crate::state::HttpState;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::{Method, header};
use actix_web::{HttpResponse, web};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use troupe_actors::client::access::{Caller, Credential};
use troupe_types::{Code, RegionId};

// Earlier paths of items that have moved.
pub use crate::limits::{MAX_STREAMS, MAX_UNREAD_BYTES};

const MAX_TOPICS: usize = 24;
/// Lets the client notice a dead connection, and the node a client that has left.
const HEARTBEAT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);

pub const OPERATIONS: &[Operation] = &[Operation {
    path: "/v1/stream",
    name: "stream",
    tag: "node",
    summary: "Follow the responses of other requests",
    about: "Repeats GET requests every one to five seconds, and sends a server-sent event whenever a response \
            has changed. Its data is `{\"topic\":…,\"status\":…,\"body\":…}`. An event called `alive` follows \
            every two seconds. A node serves 16 streams at a time.",
    params: &[query(
        "topics",
        ParamType::Text,
        "Up to 24 paths below `/v1/` with their parameters, separated by commas: `nodes`, `nodes/history`, \
         `requests`, `log`, `actors/{id}`, `cluster`, `stores`, `regions`, `regions/hot`, `regions/history`, `regions/{id}`, \
         `problems`, `old-locks`, `heatmap`, `operators`, `schedulers`, `placement/rules`, `geo`, `homes`, `txns`, `deadlocks` or `contention`.",
    )],
    replies: &[Reply {
        status: 200,
        about: "Events, without end.",
        content: Content::Text("text/event-stream"),
    }],
    curl: "curl -N 'localhost:20180/v1/stream?topics=cluster,regions/hot%3Flimit=3'",
    audience: Audience::Monitors,
    route: || web::to(open),
    ..READ
}];

/// Takes the number in the path, if there is one.
pub(crate) type Handler = fn(Call, u64) -> LocalBoxFuture<'static, HandlerResult>;

/// The path of each topic, the seconds between two requests, and the handler.
pub(crate) const TOPICS: &[(&str, u64, Handler)] = &[
    ("nodes", 1, |call, _| live::nodes(call).boxed_local()),
    ("nodes/history", 5, |call, _| super::node_history::history(call).boxed_local()),
    ("requests", 2, |call, _| live::requests(call).boxed_local()),
    ("log", 1, |call, _| live::log(call).boxed_local()),
    ("actors/{id}", 1, |call, id| node::show(call, id).boxed_local()),
    ("cluster", 2, |call, _| cluster::cluster(call).boxed_local()),
    ("problems", 2, |call, _| super::problems::list(call).boxed_local()),
    ("old-locks", 3, |call, _| super::problems::old_locks(call).boxed_local()),
    ("stores", 2, |call, _| cluster::stores(call).boxed_local()),
    ("regions", 3, |call, _| regions::list(call).boxed_local()),
    ("regions/hot", 3, |call, _| regions::hot(call).boxed_local()),
    ("regions/history", 3, |call, _| ranges::history(call).boxed_local()),
    ("regions/{id}", 1, |call, id| regions::show(call, RegionId(id)).boxed_local()),
    ("heatmap", 5, |call, _| live::heatmap(call).boxed_local()),
    ("operators", 2, |call, _| operators::list(call).boxed_local()),
    ("schedulers", 2, |call, _| schedulers::list(call).boxed_local()),
    ("placement/rules", 5, |call, _| placement::list(call).boxed_local()),
    ("geo", 3, |call, _| super::geo::geo(call).boxed_local()),
    ("homes", 3, |call, _| super::geo::homes(call).boxed_local()),
    ("txns", 2, |call, _| txns::list(call).boxed_local()),
    ("deadlocks", 2, |call, _| locks::deadlocks(call).boxed_local()),
    ("contention", 2, |call, _| super::contention::list(call).boxed_local()),
];

/// A request to repeat.
struct Topic {
    state: web::Data<HttpState>,
    credential: Credential,
    /// As the client wrote it.
    text: String,
    id: u64,
    operation: &'static Operation,
    interval: Duration,
    handler: Handler,
    /// The stream keeps its place until its last request has finished, even if the client has left.
    _place: Rc<OwnedSemaphorePermit>,
}

impl Topic {
    fn parse(
        call: &Call,
        text: &str,
        place: &Rc<OwnedSemaphorePermit>,
    ) -> Result<Rc<Self>, Problem> {
        let path = text.split('?').next().unwrap_or_default();
        let numbered = path.rsplit_once('/').and_then(|(list, id)| Some((list, id.parse().ok()?)));
        let (pattern, id) =
            numbered.map_or((path.to_owned(), 0), |(list, id)| (format!("{list}/{{id}}"), id));
        let known = TOPICS.iter().find(|(name, ..)| *name == pattern);
        let Some((&(_, seconds, handler), operation)) = known
            .filter(|_| !path.contains('{'))
            .zip(super::find(&format!("/v1/{pattern}"), &Method::GET))
        else {
            let names: Vec<_> = TOPICS.iter().map(|(name, ..)| *name).collect();
            return Err(not_one_of("topics", path, &names));
        };
        let (state, credential) = (call.state.clone(), call.context.credential.clone());
        let (text, interval) = (text.to_owned(), Duration::from_secs(seconds));
        let topic = Self {
            state,
            credential,
            text,
            id,
            operation,
            interval,
            handler,
            _place: place.clone(),
        };
        topic.call()?;
        Ok(Rc::new(topic))
    }

    fn call(&self) -> Result<Call, Problem> {
        let query = self.text.split_once('?').map_or("", |(_, query)| query);
        Call::internal(&self.state, self.credential.clone(), (self.operation, query), TIMEOUT)
    }

    /// Runs the request, and reserves the memory for its response.
    async fn respond(&self) -> Result<(HttpResponse, OwnedSemaphorePermit), Problem> {
        // Checked each time, because a stream may outlast its token or its user's roles.
        auth::authorize(&self.state, &self.credential, self.operation)?;
        if let Caller::User(account) = auth::caller(&self.state, &self.credential)? {
            account.admit(self.state.parts.env.now())?;
        }
        let response = (self.handler)(self.call()?, self.id).await?;
        let bytes = match response.body().size() {
            BodySize::Sized(bytes) => u32::try_from(bytes).unwrap_or(u32::MAX),
            BodySize::None | BodySize::Stream => 0,
        };
        let busy =
            |_| Problem::new(Code::ServerBusy, "too many events are waiting for slow clients");
        Ok((response, self.state.stream_bytes.clone().try_acquire_many_owned(bytes).map_err(busy)?))
    }

    /// Returns the response as an event, and the memory that it holds until it is sent.
    async fn fetch(self: Rc<Self>) -> Option<(Bytes, Option<OwnedSemaphorePermit>)> {
        let (response, memory) = match self.respond().await {
            Ok((response, memory)) => (response, Some(memory)),
            Err(problem) => (problem.response(&Hex64(0).to_string(), Effect::ReadOnly), None),
        };
        let status = format!(",\"status\":{},\"body\":", response.status().as_u16());
        let body = actix_web::body::to_bytes(response.into_body()).await.ok()?;
        let topic = to_json(&self.text).ok()?;
        let parts = [
            b"data: {\"topic\":",
            topic.trim_ascii(),
            status.as_bytes(),
            body.trim_ascii(),
            b"}\n\n",
        ];
        Some((parts.concat().into(), memory))
    }

    fn changes(self: Rc<Self>) -> impl Stream<Item = Bytes> {
        let next = async |(topic, last): (Rc<Self>, Option<u32>)| loop {
            if last.is_some() {
                topic.state.parts.env.spawner.sleep(topic.interval).await;
            }
            // In a task of its own, so that a client that stops reading cannot hold on to a permit.
            let (event, _memory) = actix_web::rt::spawn(topic.clone().fetch()).await.ok()??;
            let checksum = Some(crc32c::crc32c(&event));
            if checksum != last {
                return Some((event, (topic, checksum)));
            }
        };
        stream::unfold((self, None), next)
    }
}

async fn open(call: Call) -> HandlerResult {
    let state = call.state.clone();
    let texts: Vec<&str> = call.query.get("topics").unwrap_or_default().split(',').collect();
    if texts.len() > MAX_TOPICS {
        return Err(Problem::new(
            Code::BadParameter,
            format!("a stream may have at most {MAX_TOPICS} topics"),
        ));
    }
    let place = state.streams.clone().try_acquire_owned();
    let place = Rc::new(place.map_err(|_| state.admission.refuse("streams", MAX_STREAMS as u64))?);
    let topics = texts.iter().map(|text| Topic::parse(&call, text, &place));
    let topics: Vec<_> = topics.collect::<Result<_, _>>()?;
    let env = state.parts.env.clone();
    let heartbeats = stream::repeat(Bytes::from_static(b"event: alive\ndata:\n\n"))
        .then(move |event| env.spawner.sleep(HEARTBEAT).map(|()| event));
    let changes = topics.into_iter().map(|topic| topic.changes().boxed_local());
    let events = stream::select_all(changes.chain([heartbeats.boxed_local()]));
    let (shared, credential) = (state.clone(), call.context.credential.clone());
    let connection = call.connection.clone();
    let events = events.take_while(move |_| {
        auth::follow(&shared, &credential, &connection);
        std::future::ready(auth::authorize(&shared, &credential, &OPERATIONS[0]).is_ok())
    });
    let until_stopped = events.take_until(async move {
        let _ = state.stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    });
    Ok(HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .streaming(until_stopped.map(Ok::<_, Infallible>)))
}
