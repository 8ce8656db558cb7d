//! `--create-if-new`: lets all nodes start with the same `--join`, whether or not their cluster exists.
//!
//! Silence cannot show that there is no cluster, because its members may be down. So a node with
//! empty directories waits, and meanwhile tells everyone who asks that it is new:
//!
//! | what it hears from the others in `--join` | what it does |
//! |---|---|
//! | one is a member | joins |
//! | all are new, and it is the first in their lists and its own | creates the cluster |
//! | anything else | waits |
//!
//! A second cluster can therefore arise only once every node in the list has lost its data.
use super::{BootConfig, BootError, seeds};
use crate::files::directory_file;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use troupe_actors::transport::tls::{Port, Stream, Tls};
use troupe_types::Code;

const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONNECTIONS: usize = 128;

/// What a waiting node says about itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct NewNode {
    /// Its advertised address. A stale record in DNS can lead to another node than the one asked for.
    http: String,
    /// The first address in its `--join`. Nodes with different lists must not each create a cluster.
    creator: String,
}

/// The answer from one of a name's addresses.
#[derive(Clone, Debug)]
enum Answer {
    Member,
    New(NewNode),
    Unknown(String),
}

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    Join,
    Create,
    Wait(String),
}

/// `heard` has the answers of every other address in `--join`.
fn decide(me: &NewNode, heard: &[(&str, Vec<Answer>)]) -> Decision {
    if heard.iter().flat_map(|(_, answers)| answers).any(|it| matches!(it, Answer::Member)) {
        return Decision::Join;
    }
    if me.http != me.creator {
        let doubt = heard.iter().find(|(seed, _)| *seed == me.creator).and_then(|it| doubt(me, it));
        return Decision::Wait(doubt.unwrap_or(format!("{} has not created it yet", me.creator)));
    }
    heard.iter().find_map(|it| doubt(me, it)).map_or(Decision::Create, Decision::Wait)
}

/// Returns why `seed` may not be a new node of the same cluster.
fn doubt(me: &NewNode, (seed, answers): &(&str, Vec<Answer>)) -> Option<String> {
    let mut why = "it has no address".to_owned();
    for answer in answers {
        why = match answer {
            Answer::New(node) if node.http != *seed => format!("it advertises {}", node.http),
            Answer::New(node) if node.creator != me.creator => {
                format!("its --join begins with {}", node.creator)
            }
            Answer::New(_) => return None,
            Answer::Member => "it is a member".to_owned(),
            Answer::Unknown(why) => why.clone(),
        };
    }
    Some(format!("{seed}: {why}"))
}

impl BootConfig {
    /// Waits, without a limit, until this node knows whether to join a cluster or to create one.
    /// Afterwards, `may_create` says which. Meanwhile, it answers on the `http` port.
    pub(super) async fn wait_for_cluster(
        self,
        http: &std::net::TcpListener,
    ) -> Result<Self, BootError> {
        // 0.1.0 did not mark a member's directory, but only a member has a list of nodes.
        let knows_nodes = self.config.node.data.iter().any(|it| directory_file(it).exists());
        let is_undecided = self.may_create && !self.may_be_member() && !knows_nodes;
        let Some(creator) = self.config.cluster.join.first().filter(|_| is_undecided).cloned()
        else {
            return Ok(Self { may_create: false, ..self });
        };
        let me = NewNode { http: self.config.node.reachable_http().to_owned(), creator };
        let listener = http.set_nonblocking(true).and_then(|()| http.try_clone());
        let listener = listener.and_then(TcpListener::from_std).map_err(BootError::Network)?;
        let may_create = tokio::select! {
            may_create = self.ask_until_decided(&me) => may_create,
            never = keep_answering(listener, self.tls.as_ref(), &me) => match never {},
        };
        Ok(Self { may_create, ..self })
    }

    async fn ask_until_decided(&self, me: &NewNode) -> bool {
        let mut logged = String::new();
        loop {
            let others = self.config.cluster.join.iter().filter(|seed| **seed != me.http);
            let asked = others.map(async |seed| (seed.as_str(), self.ask_if_new(seed).await));
            match decide(me, &join_all(asked).await) {
                Decision::Join => {
                    tracing::info!("a node in --join has a cluster, so this one joins");
                    return false;
                }
                Decision::Create => {
                    tracing::info!("all nodes in --join are new, so this one creates the cluster");
                    return true;
                }
                Decision::Wait(why) if why == logged => {}
                Decision::Wait(why) => {
                    tracing::info!(why, "this node is empty, and waits for its cluster");
                    logged = why;
                }
            }
            sleep(ROUND_INTERVAL).await;
        }
    }

    async fn ask_if_new(&self, seed: &str) -> Vec<Answer> {
        let answer = |response: Result<(StatusCode, Value), seeds::NoAnswer>| match response {
            Ok((status, _)) if status.is_success() => Answer::Member,
            Ok((status, problem)) => match NewNode::deserialize(&problem["new_node"]) {
                Ok(node) => Answer::New(node),
                Err(_) => Answer::Unknown(format!("{status}: {}", problem["detail"])),
            },
            Err(error) => Answer::Unknown(error.why),
        };
        // A member answers this without PD.
        seeds::ask_each_address(self, seed, "/v1/version").await.into_iter().map(answer).collect()
    }
}

/// Refuses every request, so that probes and clients take the node for one that is not ready.
async fn keep_answering(
    listener: TcpListener,
    tls: Option<&Tls>,
    me: &NewNode,
) -> std::convert::Infallible {
    let problem = json!({
        "status": StatusCode::SERVICE_UNAVAILABLE.as_u16(),
        "code": Code::NotReady.as_str(),
        "detail": "this node is empty, and waits for its cluster; its log says why",
        "retryable": true,
        "outcome": "not_applied",
        "new_node": me,
    });
    let (problem, mut open) = (problem.to_string(), FuturesUnordered::new());
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < MAX_CONNECTIONS => match accepted {
                Ok((socket, _)) => open.push(timeout(CONNECTION_TIMEOUT, refuse(socket, tls, &problem))),
                Err(_) => sleep(ROUND_INTERVAL).await,
            },
            Some(_) = open.next() => {}
        }
    }
}

async fn refuse(socket: TcpStream, tls: Option<&Tls>, problem: &str) -> io::Result<()> {
    let stream: Stream = match tls {
        Some(tls) => tls.accept(socket, Port::Clients).await?,
        None => socket.into(),
    };
    let respond = service_fn(|_| {
        let response = Response::builder().status(StatusCode::SERVICE_UNAVAILABLE);
        let response = response.header(CONTENT_TYPE, "application/problem+json");
        std::future::ready(response.body(problem.to_owned()))
    });
    let mut builder = http1::Builder::new();
    let connection = builder.keep_alive(false).serve_connection(TokioIo::new(stream), respond);
    connection.await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
