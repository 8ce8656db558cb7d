//! `troupe demo --for-test`: a cluster that lives as long as its input is open, and so ends with a test
//! that is killed. The harnesses in Python and Rust build on it.
use super::processes::Demo;
use super::{DemoError, banner};
use serde_json::Value;
use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::Path;
use tokio::sync::oneshot;

/// They come before the user's own settings.
pub(super) const SETTINGS: [&str; 4] = [
    // Their ports follow from the gRPC port, so they might be another test's.
    "cluster.tikv-listeners=",
    // Gives every slow request a trace.
    "actors.trace-sample=1",
    // The first election is most of the time that a cluster takes to start.
    "raft.election-ticks=6",
    "raft.lease=400ms",
];
const MAX_TRACES: usize = 20;

/// Waits for the input's first line or its end. A line names the directory for a failed test's evidence.
pub(super) async fn until_finished(demo: &Demo<'_>) -> Result<(), DemoError> {
    let (sender, line) = oneshot::channel();
    // A task of the runtime would keep the process from ending after a signal.
    std::thread::spawn(move || sender.send(io::stdin().lines().next().and_then(Result::ok)));
    let Some(folder) = line.await.ok().flatten().filter(|it| !it.is_empty()) else { return Ok(()) };
    let saved = save(demo, Path::new(&folder)).await;
    saved.map_err(|source| DemoError::Files { path: folder.into(), source })
}

async fn save(demo: &Demo<'_>, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    if let Some(control) = &demo.control {
        fs::write(folder.join("timeline.txt"), control.timeline_as_text())?;
        // The spans of a trace are spread over the nodes.
        control.end_all().await;
    }
    fs::write(folder.join("slow-traces.txt"), slow_traces(demo).await)?;
    for (number, log) in demo.members.iter().filter_map(|it| Some((it.number, it.log.as_ref()?))) {
        fs::copy(log, folder.join(format!("node-{number}.log")))?;
    }
    Ok(())
}

async fn slow_traces(demo: &Demo<'_>) -> String {
    let Some((url, list)) = slow_requests(demo).await else {
        return "No node has listed the slow requests.\n".to_owned();
    };
    let mut requests = list["items"].as_array().cloned().unwrap_or_default();
    requests.sort_by_key(|it| std::cmp::Reverse(it["took_us"].as_u64()));
    let mut text = format!("Slow or failed requests: {}\n", requests.len());
    for (rank, request) in requests.iter().enumerate() {
        let _ = writeln!(text, "\n{request}");
        if let Some(id) = request["trace"].as_str().filter(|_| rank < MAX_TRACES) {
            let trace = get(demo, format!("{url}/v1/traces/{id}?format=text")).await;
            text += trace.as_deref().unwrap_or("Its trace is gone.\n");
        }
    }
    text
}

/// Returns the first node that lists them, and its list.
async fn slow_requests<'a>(demo: &'a Demo<'_>) -> Option<(&'a str, Value)> {
    for member in demo.members.iter() {
        if let Some(list) = get(demo, format!("{}/v1/requests?timeout=1s", member.url)).await {
            return Some((&member.url, serde_json::from_str(&list).ok()?));
        }
    }
    None
}

async fn get(demo: &Demo<'_>, url: String) -> Option<String> {
    let response = banner::client(demo.certs).ok()?.get(url).send().await.ok()?;
    response.error_for_status().ok()?.text().await.ok()
}
