//! `troupe demo --for-test`: a cluster that lives as long as its input and its parent, and so ends with a
//! test that is killed. The harnesses in Python and Rust build on it.
use super::DemoError;
use super::processes::Demo;
use std::fs;
use std::io;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::time::Duration;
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

/// Waits for the input's first line or its end. A line names the directory for a failed test's evidence.
pub(super) async fn until_finished(demo: &Demo<'_>) -> Result<(), DemoError> {
    let (sender, line) = oneshot::channel();
    // A task of the runtime would keep the process from ending after a signal.
    std::thread::spawn(move || sender.send(io::stdin().lines().next().and_then(Result::ok)));
    let line = tokio::select! {
        biased;
        line = line => line.ok().flatten(),
        () = until_orphaned() => None,
    };
    let Some(folder) = line.filter(|it| !it.is_empty()) else { return Ok(()) };
    let saved = save(demo, Path::new(&folder)).await;
    saved.map_err(|source| DemoError::Files { path: folder.into(), source })
}

/// A process that the test has forked keeps the input open.
async fn until_orphaned() {
    let parent = parent_id();
    while parent_id() == parent {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn save(demo: &Demo<'_>, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    if let Some(control) = &demo.control {
        fs::write(folder.join("timeline.txt"), control.timeline_as_text())?;
        // The spans of a trace are spread over the nodes.
        control.end_all().await;
    }
    for member in demo.members.iter() {
        demo.traces.gather_from(member).await;
    }
    fs::write(folder.join("slow-traces.txt"), demo.traces.as_text())?;
    for (number, log) in demo.members.iter().filter_map(|it| Some((it.number, it.log.as_ref()?))) {
        fs::copy(log, folder.join(format!("node-{number}.log")))?;
    }
    Ok(())
}
