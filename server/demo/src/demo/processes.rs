//! Runs nodes as child processes. A dead node is not restarted automatically; the control file has
//! the command to restart it.
use super::plan::{NodePlan, is_for_one_node};
use super::{DemoError, DemoOptions, banner};
use crate::sys::signal_process;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use troupe_node::boot::{STOP_TIMEOUT, shutdown_signal};

struct Process {
    number: u32,
    url: String,
    grpc: String,
    /// The addresses of the further ports for TiKV's clients, by name.
    listeners: BTreeMap<&'static str, Option<String>>,
    data: PathBuf,
    command: Vec<String>,
    child: Child,
}

/// Runs all nodes until this process receives a stop signal.
pub(super) fn run(
    options: &DemoOptions,
    plans: Vec<NodePlan>,
    certs: Option<&Path>,
) -> Result<(), DemoError> {
    let system = actix_rt::System::new();
    let mut processes = Vec::new();
    let result = system.block_on(async {
        // In this order, the signal handlers exist before the first node does.
        tokio::select! {
            biased;
            () = shutdown_signal() => Ok(()),
            result = supervise(options, plans, certs, &mut processes) => result,
        }
    });
    stop(&system, &mut processes);
    result
}

/// Starts the nodes, adds them to `processes`, and watches them. Returns only if they fail to start.
async fn supervise(
    options: &DemoOptions,
    plans: Vec<NodePlan>,
    certs: Option<&Path>,
    processes: &mut Vec<Process>,
) -> Result<(), DemoError> {
    let first = plans[0].config.clone();
    let folder = plans.first().and_then(|plan| plan.folder.parent().map(Path::to_owned));
    let urls: Vec<String> = plans.iter().map(NodePlan::url).collect();
    for (plan, url) in plans.into_iter().zip(&urls) {
        processes.push(start(plan)?);
        // Start the nodes one at a time, so that ids are assigned in order.
        banner::until_listening(url, certs).await?;
    }
    if let Some(path) = &options.control_file {
        write_control_file(path, processes)?;
    }
    banner::until_ready(&urls, certs).await?;
    banner::print(&urls, &first, folder.as_deref(), certs);
    println!("Kill a node:");
    for process in processes.iter() {
        println!("  kill -9 {}   (node {})", process.child.id(), process.number);
    }
    reap(processes).await;
    Ok(())
}

/// Reaps and reports nodes that exit. Never completes.
async fn reap(processes: &mut [Process]) {
    let mut reported = vec![false; processes.len()];
    loop {
        for (process, reported) in processes.iter_mut().zip(&mut reported) {
            if let (false, Ok(Some(status))) = (*reported, process.child.try_wait()) {
                *reported = true;
                eprintln!("node {} exited: {status}", process.number);
                eprintln!("  restart it with: {}", process.command.join(" "));
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn start(plan: NodePlan) -> Result<Process, DemoError> {
    let url = plan.url();
    let NodePlan { number, folder, config, http, grpc } = plan;
    let failed = |why: String| DemoError::Node { node: number, why };
    let folder = std::fs::canonicalize(&folder)
        .map_err(|source| DemoError::Files { path: folder.clone(), source })?;
    let mut config = config;
    let data = folder.join("data");
    config.node.data = vec![data.clone()];
    let file = folder.join("troupe.toml");
    std::fs::write(&file, config.to_toml())
        .map_err(|source| DemoError::Files { path: file.clone(), source })?;
    let log = folder.join("log.txt");
    let log = File::options()
        .create(true)
        .append(true)
        .open(&log)
        .map_err(|source| DemoError::Files { path: log, source })?;
    let program = std::env::current_exe().map_err(|error| failed(error.to_string()))?;
    let command = vec![
        program.display().to_string(),
        "start".to_owned(),
        "--config".to_owned(),
        file.display().to_string(),
    ];
    // The ports were held so that no two nodes get the same one. The child binds them itself.
    drop((http, grpc));
    let errors = log.try_clone().map_err(|error| failed(error.to_string()))?;
    let mut child = Command::new(&program);
    #[cfg(target_os = "linux")]
    crate::sys::die_with_parent(&mut child);
    for (name, _) in std::env::vars().filter(|(name, _)| is_for_one_node(name)) {
        child.env_remove(name);
    }
    let child = child
        .args(&command[1..])
        .args(config.cluster.join.is_empty().then_some("--new-cluster"))
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(errors)
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let grpc = config.node.grpc_address;
    let listeners =
        config.cluster.tikv_listeners.iter().map(|it| (it.name(), it.address(&grpc))).collect();
    Ok(Process { number, url, grpc, listeners, data, command, child })
}

fn write_control_file(path: &Path, processes: &[Process]) -> Result<(), DemoError> {
    let node = |process: &Process| {
        json!({
            "id": process.number,
            "pid": process.child.id(),
            "http": process.url,
            "grpc": process.grpc,
            "listeners": process.listeners,
            "data": process.data,
            "command": process.command,
        })
    };
    let nodes: Vec<_> = processes.iter().map(node).collect();
    let text = json!({ "nodes": nodes }).to_string();
    // Write to a temporary file and rename it, so that scripts never read a partial file.
    let temp_path = path.with_extension("new");
    std::fs::write(&temp_path, text)
        .and_then(|()| std::fs::rename(&temp_path, path))
        .map_err(|source| DemoError::Files { path: path.to_owned(), source })
}

/// Sends SIGTERM to all nodes, and kills any that do not exit in time.
fn stop(system: &actix_rt::SystemRunner, processes: &mut [Process]) {
    for process in processes.iter_mut() {
        if let Ok(None) = process.child.try_wait() {
            signal_process(process.child.id(), libc::SIGTERM);
        }
    }
    let ended = async {
        for process in processes.iter_mut() {
            while let Ok(None) = process.child.try_wait() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    };
    let in_time =
        system.block_on(async { tokio::time::timeout(STOP_TIMEOUT, ended).await.is_ok() });
    if !in_time {
        for process in processes.iter_mut() {
            let _ = process.child.kill();
            let _ = process.child.wait();
        }
    }
}
