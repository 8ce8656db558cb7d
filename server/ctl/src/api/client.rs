//! Sets up the Rust client's connection from the command line, and words its failures for a terminal.
use super::{ApiRequest, Problem};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use serde_json::Value;
use std::io;
use std::path::Path;
use std::sync::Arc;
use troupe::http::{Cause, Connection, Failure, GaveUp, Notice, Patience, Settings};
use troupe_terminal::CliError;
use troupe_terminal::cli::ClientArgs;

/// A client that can send requests to any of a cluster's nodes.
pub struct Client {
    connection: Arc<Connection>,
    has_several_nodes: bool,
}

/// A successful response, read in full.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status, below 400.
    pub status: u16,
    pub body: Bytes,
}

impl Reply {
    /// Parses the body as JSON.
    pub fn json(&self) -> Result<Value, CliError> {
        serde_json::from_slice(&self.body).map_err(|error| CliError::BadResponse(error.to_string()))
    }
}

impl Client {
    /// Creates a client for the nodes given on the command line.
    pub fn new(args: &ClientArgs) -> Result<Self, CliError> {
        let connection = Connection::new(Settings {
            urls: args.urls.clone(),
            token: args.token.clone(),
            certs: args.certs.clone(),
            certs_option: "--certs",
            patience: Patience::OneRound { timeout: args.timeout },
            on_notice: Arc::new(print_notice),
        });
        let connection = Arc::new(connection.map_err(CliError::Usage)?);
        Ok(Self { connection, has_several_nodes: args.urls.len() > 1 })
    }

    /// Like [`Self::new`], for requests that any node answers alike. Of several nodes, it starts with the one
    /// that answers first, and keeps that connection.
    pub async fn nearest(args: &ClientArgs) -> Result<Self, CliError> {
        let client = Self::new(args)?;
        client.connection.choose_nearest().await;
        Ok(client)
    }

    /// Makes the next request try another node first.
    pub fn skip_node(&self) {
        self.connection.skip_node();
    }

    /// Sends a request and reads the whole response.
    ///
    /// # Errors
    /// Fails if the connection fails or the server returns a problem.
    pub async fn send(&self, request: &ApiRequest) -> Result<Reply, CliError> {
        let reply = self.connection.send(request).await.map_err(|it| self.gave_up(request, it))?;
        Ok(Reply { status: reply.status, body: reply.body })
    }

    /// Sends a request and streams the response body.
    ///
    /// # Errors
    /// Fails as [`Client::send`] does. The stream yields an error if the connection breaks.
    pub async fn stream<'a>(
        &'a self,
        request: &'a ApiRequest,
    ) -> Result<impl Stream<Item = Result<Bytes, CliError>> + 'a, CliError> {
        let chunks =
            self.connection.stream(request).await.map_err(|it| self.gave_up(request, it))?;
        Ok(chunks.map_err(|failure| self.error(request, failure)))
    }

    /// Streams the lines of a watch. Once it has started, it resumes after any transient failure.
    pub(crate) fn follow(
        &self,
        request: &ApiRequest,
    ) -> impl Stream<Item = Result<Bytes, CliError>> {
        self.connection.clone().follow(request.clone()).map_err(|it| self.gave_up(request, it))
    }

    fn gave_up(&self, request: &ApiRequest, gave_up: GaveUp) -> CliError {
        let last = self.error(request, gave_up.last);
        match gave_up.unsettled {
            Some(earlier) => {
                CliError::Undecided(format!("{}\n{last}", self.error(request, *earlier)))
            }
            None => last,
        }
    }

    fn error(&self, request: &ApiRequest, Failure { node, cause }: Failure) -> CliError {
        let unsent = |what, reason| CliError::Transport { what, reason, outcome_unknown: false };
        match cause {
            Cause::Refused(problem) => {
                let node = self.has_several_nodes.then_some(node);
                CliError::Problem(Box::new(Problem { node, ..(*problem).into() }))
            }
            Cause::NoReply(reason) => CliError::Transport {
                what: format!("{} {}", request.method, request.url(&node)),
                reason,
                outcome_unknown: request.is_write(),
            },
            Cause::Insecure(reason) => {
                unsent(format!("cannot connect securely to {node} (see --certs)"), reason)
            }
            Cause::Unreachable(reason) | Cause::Malformed(reason) => {
                let hint = match node.starts_with("https:") {
                    _ if self.has_several_nodes => "",
                    true => " (see --url)",
                    false => " (see --url, or start one with `troupe demo`)",
                };
                unsent(format!("cannot reach a node at {node}{hint}"), reason)
            }
            Cause::Unreadable { name, reason } => {
                CliError::io(format!("cannot read {name}"), io::Error::other(reason))
            }
        }
    }
}

/// Prepares an HTTP client, with TLS if there is a directory of `certs`.
pub fn http_client(certs: Option<&Path>) -> Result<reqwest::ClientBuilder, CliError> {
    troupe::http::http_client(certs).map_err(|error| CliError::Usage(error.to_string()))
}

fn print_notice(notice: Notice<'_>) {
    match notice {
        Notice::Retrying { failure, next } => {
            eprintln!("troupe: {}; trying {next}", brief(failure))
        }
        Notice::Reconnecting { failure } => eprintln!("troupe: {}; reconnecting", brief(failure)),
        Notice::Traced { url } => eprintln!("trace: {url}"),
        _ => {}
    }
}

/// Summarises a failure in one line.
fn brief(Failure { node, cause }: &Failure) -> String {
    let what = match cause {
        Cause::Refused(problem) => Problem::from((**problem).clone()).to_string(),
        Cause::Unreachable(reason) | Cause::Insecure(reason) | Cause::NoReply(reason) => {
            reason.clone()
        }
        Cause::Malformed(_) | Cause::Unreadable { .. } => cause.to_string(),
    };
    format!("{node}: {}", what.lines().next().unwrap_or_default())
}

#[cfg(test)]
mod tests;
