//! Reads a watch, and resumes it on any node after the last event that it has delivered.
use super::connection::{Connection, Notice, next_chunk, with_grace};
use super::failure::{Cause, Failure, GaveUp, Problem};
use super::lines::Lines;
use super::request::ApiRequest;
use super::retry::{Backoff, Patience};
use bytes::Bytes;
use futures::Stream;
use reqwest::Response;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::Code;

const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// By default, a node sends something every ten seconds.
const MAX_SILENCE: Duration = Duration::from_secs(35);

impl Connection {
    /// Streams the lines of a request for `/v1/watch`. A line that reports an error becomes that error.
    ///
    /// After an event with an id, the watch resumes after transient failures: for ever with
    /// [`Patience::OneRound`], and otherwise for `timeout`. With the latter, the request must ask for
    /// `progress` more often than `attempt_timeout`.
    pub fn follow(
        self: Arc<Self>,
        request: ApiRequest,
    ) -> impl Stream<Item = Result<Bytes, GaveUp>> + Send {
        // Unlike an age in `from`, this means the same place on every connection.
        let position = request.headers.iter().find(|(name, _)| name == LAST_ID);
        let position = position.map(|(_, id)| id.clone());
        let follower = Follower { connection: self, request, position, open: None, outage: None };
        futures::stream::try_unfold(follower, |mut follower| async move {
            Ok(follower.next_line().await?.map(|line| (line, follower)))
        })
    }
}

/// The header that says where a watch starts.
pub(crate) const LAST_ID: &str = "Last-Event-ID";

struct Follower {
    connection: Arc<Connection>,
    request: ApiRequest,
    /// The id of the last event.
    position: Option<String>,
    open: Option<(usize, Response, Lines)>,
    /// Runs from the first failure until the position moves again.
    outage: Option<Backoff>,
}

#[derive(Deserialize)]
struct Line {
    id: Option<String>,
    error: Option<Value>,
}

impl Follower {
    async fn next_line(&mut self) -> Result<Option<Bytes>, GaveUp> {
        loop {
            let failure = match self.read().await {
                Ok(line) => return Ok(line),
                Err(failure) => failure,
            };
            let Some(pause) = self.pause(&failure.cause) else {
                return Err(GaveUp { last: failure, unsettled: None, is_in_doubt: false });
            };
            self.connection.notify(Notice::Reconnecting { failure: &failure });
            tokio::time::sleep(pause).await;
        }
    }

    fn pause(&mut self, cause: &Cause) -> Option<Duration> {
        // The changes that the watch has missed are gone on every node.
        let is_behind = cause.code() == Some(Code::SnapshotGone);
        if self.position.is_none() || is_behind || !cause.is_transient() {
            return None;
        }
        match self.connection.patience {
            // Nothing else would end the retries of a fault such as corruption.
            Patience::OneRound { .. } if cause.problem().is_some_and(|it| it.status == 500) => None,
            Patience::OneRound { .. } => Some(RECONNECT_PAUSE),
            Patience::Until { timeout, .. } => {
                self.outage.get_or_insert_with(|| Backoff::new(timeout)).pause(cause)
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Failure> {
        let silence = match self.connection.patience {
            Patience::OneRound { .. } => MAX_SILENCE,
            Patience::Until { attempt_timeout, .. } => with_grace(attempt_timeout),
        };
        let (index, mut response, mut lines) = match self.open.take() {
            Some(open) => open,
            None => self.reopen(silence).await?,
        };
        match self.read_line(&mut response, &mut lines, silence).await {
            Ok(line) => {
                self.open = Some((index, response, lines));
                Ok(line)
            }
            Err(cause) => {
                self.connection.nodes.leave(index);
                Err(Failure { node: self.connection.nodes.urls[index].clone(), cause })
            }
        }
    }

    async fn reopen(&mut self, silence: Duration) -> Result<(usize, Response, Lines), Failure> {
        self.request.headers.retain(|(name, _)| name != LAST_ID);
        self.request.headers.extend(self.position.clone().map(|id| (LAST_ID.to_owned(), id)));
        let opened = self.connection.open(&self.request, silence).await;
        // Whatever keeps this node from serving the watch, such as a limit, may not hold for the next.
        let opened = opened.inspect_err(|_| self.connection.skip_node());
        let (index, response) = opened.map_err(|gave_up| gave_up.last)?;
        Ok((index, response, Lines::default()))
    }

    async fn read_line(
        &mut self,
        response: &mut Response,
        lines: &mut Lines,
        silence: Duration,
    ) -> Result<Option<Bytes>, Cause> {
        let text = loop {
            if let Some(text) = lines.pop() {
                break text;
            }
            match next_chunk(response, silence).await? {
                Some(chunk) => lines.push(&chunk).map_err(|it| Cause::NoReply(it.to_string()))?,
                None if self.request.query.iter().any(|(name, _)| name == "until") => {
                    return Ok(None);
                }
                None => return Err(Cause::NoReply("the stream has ended".to_owned())),
            }
        };
        // The caller parses the line too, and reports one that is malformed.
        match serde_json::from_slice(&text) {
            Ok(Line { error: Some(error), .. }) => {
                return Err(Cause::Refused(Box::new(Problem::from_line(&error))));
            }
            Ok(Line { id: id @ Some(_), .. }) if id != self.position => {
                (self.position, self.outage) = (id, None);
            }
            Ok(_) | Err(_) => {}
        }
        Ok(Some(text))
    }
}
