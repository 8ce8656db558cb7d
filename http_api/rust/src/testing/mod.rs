//! A real cluster for one test, which the test can break. `docs/using/faults.md` is the manual.
//!
//! It runs the program `troupe`, from `TROUPE_BIN` or `PATH`, and ends with the test even if that is killed.
mod fault;

pub use fault::Fault;

use crate::http::{ApiRequest, Method};
use crate::{Builder, Client, Error, Result};
use serde_json::Value;
use std::env;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// How long nodes may take to become ready, and a fault to take effect.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// The id of a fault, for [`Cluster::undo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultId(u64);

/// Nodes on free ports, numbered from 1. Dropping it stops them and deletes their data. If the test has
/// failed, it leaves their logs and slow traces in a directory, whose name it prints.
#[derive(Debug)]
pub struct Cluster {
    demo: Child,
    urls: Vec<String>,
    has_failed: bool,
}

impl Cluster {
    /// Starts three nodes, and waits until they are ready.
    pub async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    /// Like [`Cluster::start`], with further arguments for `troupe demo`, such as `["--nodes", "5"]`.
    pub async fn start_with(arguments: &[&str]) -> Result<Self> {
        let program = env::var_os("TROUPE_BIN").unwrap_or_else(|| "troupe".into());
        let mut command = Command::new(&program);
        command.args(["demo", "--for-test"]).args(arguments);
        // It must survive a signal to the test's group, so that it can delete its data.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut demo =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().map_err(|it| {
                let program = program.display();
                Error::Invalid(format!("cannot run {program}: {it}; install it, or set TROUPE_BIN"))
            })?;
        let output = demo.stdout.take().expect("invariant: the output is piped");
        let mut cluster = Self { demo, urls: Vec::new(), has_failed: false };
        let line = tokio::task::spawn_blocking(|| BufReader::new(output).lines().next()?.ok());
        let line = line.await.ok().flatten().unwrap_or_default();
        let description: Value = serde_json::from_str(&line).map_err(|_| {
            Error::Invalid("`troupe demo` has not started; it has printed why".to_owned())
        })?;
        let nodes = description["nodes"].as_array().into_iter().flatten();
        cluster.urls.extend(nodes.filter_map(|it| Some(it["http"].as_str()?.to_owned())));
        Ok(cluster)
    }

    /// Runs a test that returns its errors. A panic leaves the logs by itself, but an error only this way.
    pub async fn run<T, E>(
        mut self,
        test: impl AsyncFnOnce(&Self) -> Result<T, E>,
    ) -> Result<T, E> {
        test(&self).await.inspect_err(|_| self.has_failed = true)
    }

    /// Returns the nodes' HTTP addresses, in the order of their numbers.
    #[must_use]
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Returns a client for all nodes.
    pub fn client(&self) -> Result<Client> {
        self.builder().build()
    }

    /// Starts setting up a client for all nodes.
    pub fn builder(&self) -> Builder {
        Builder::new(self.urls.join(","))
    }

    /// Breaks something, and returns once the fault is in effect. The last node that runs goes down a moment later.
    pub async fn inject(&self, fault: Fault) -> Result<FaultId> {
        let request = ApiRequest::post("/v1/faults", fault.body.clone());
        let id = self.send(&request, fault.body["node"].as_u64()).await?["id"].as_u64();
        id.map(FaultId).ok_or_else(|| Error::Decode("the fault has no id".to_owned()))
    }

    /// Ends a fault, unless it has ended by itself.
    pub async fn undo(&self, FaultId(id): FaultId) -> Result<()> {
        match self.send(&ApiRequest::new(Method::DELETE, format!("/v1/faults/{id}")), None).await {
            Err(error) if error.code() != Some(crate::Code::NotFound) => Err(error),
            _ => Ok(()),
        }
    }

    /// Ends all faults, and waits until every node is ready.
    pub async fn heal(&self) -> Result<()> {
        self.send(&ApiRequest::new(Method::DELETE, "/v1/faults"), None).await?;
        for url in &self.urls {
            until(&format!("{url} is ready"), async || {
                Ok(responds(url, "/readyz").await.then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Returns the number of the node that leads `key`. If that node does not respond, waits for another.
    pub async fn leader_of(&self, key: &str) -> Result<u32> {
        let (client, request) =
            (self.client()?, ApiRequest::get("/v1/regions").with_query("key", key));
        let leader = async || {
            let regions: Value = client.request(&request).await?;
            // Each node has one Store, and they get their ids in the same order.
            let store = &regions["items"][0]["leader"]["store"];
            match (1_u32..).zip(&self.urls).find(|(number, _)| *store == *number) {
                Some((number, url)) if responds(url, "/livez").await => Ok(Some(number)),
                _ => Ok(None),
            }
        };
        until("the key has a leader", leader).await
    }

    /// Sends `request` to a node that responds. `victim` comes last, as it would respond before its fault.
    async fn send(&self, request: &ApiRequest, victim: Option<u64>) -> Result<Value> {
        let mut nodes = Vec::from_iter((1..).zip(&self.urls));
        nodes.sort_by_key(|(number, _)| Some(*number) == victim);
        let find = async || {
            for (_, url) in &nodes {
                // A node that has been started by hand offers no faults.
                if responds(url, "/v1/faults").await {
                    return Ok(Some(url.as_str()));
                }
            }
            Ok(None)
        };
        let node = Builder::new(until("a node responds", find).await?);
        node.timeout(PATIENCE).attempt_timeout(PATIENCE).build()?.request(request).await
    }
}

async fn responds(url: &str, path: &str) -> bool {
    let Ok(Ok(client)) = crate::http::http_client(None).map(|it| it.build()) else { return false };
    let response = client.get(format!("{url}{path}")).timeout(Duration::from_millis(500)).send();
    response.await.is_ok_and(|it| it.status().is_success())
}

async fn until<T>(what: &str, find: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let found = async {
        loop {
            match find().await? {
                Some(found) => return Ok(found),
                None => tokio::time::sleep(POLL).await,
            }
        }
    };
    let late = || Error::Invalid(format!("timed out waiting until {what}"));
    tokio::time::timeout(PATIENCE, found).await.map_err(|_| late())?
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(mut input) = self.demo.stdin.take()
            && (self.has_failed || std::thread::panicking())
        {
            let parent = env::var_os("TROUPE_TEST_LOGS").map_or_else(env::temp_dir, PathBuf::from);
            let folder = parent.join(format!("troupe-test-{}", self.demo.id()));
            if writeln!(input, "{}", folder.display()).is_ok() {
                eprintln!("the cluster's logs and slow traces are in {}", folder.display());
            }
        }
        let _ = self.demo.wait();
    }
}
