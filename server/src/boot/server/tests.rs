//! Tests of real nodes: what they leave on disk after a crash or quarantine, and how they find their cluster.
use super::*;
use crate::debug::replay::{Report, report};
use std::path::Path;
use troupe_actors::replica::region_peer::PeerMessage;
use troupe_actors::replica::store::StoreMessage;
use troupe_actors::runtime::cell::ReplyTo;
use troupe_config::Layers;
use troupe_types::SYSTEM_REGION;

/// Returns the node, and its HTTP and gRPC addresses.
async fn start(data: &Path, join: &[&str]) -> (Server, [String; 2]) {
    let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut config, mut layers) = (Config::default().fast_clock(), Layers::new());
    let listeners = Listeners { http: bind(), grpc: bind() };
    config.node.data = vec![data.into()];
    config.node.http_address = listeners.http.local_addr().unwrap().to_string();
    config.node.grpc_address = listeners.grpc.local_addr().unwrap().to_string();
    config.cluster.join = join.iter().map(ToString::to_string).collect();
    layers.profile("test", &config);
    let env = crate::boot::environment(&config);
    let server = Server::start(env, BootConfig::load(layers, None).unwrap(), listeners).await;
    (server.unwrap(), [config.node.http_address, config.node.grpc_address])
}

async fn until<T>(find: impl Fn() -> Option<T>) -> T {
    for _ in 0..3000 {
        match find() {
            Some(found) => return found,
            None => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
    panic!("timed out")
}

fn replayed(data: &Path, suffix: &str) -> Option<Report> {
    let mut files = std::fs::read_dir(data.join("recordings")).ok()?.map(|it| it.unwrap().path());
    let file = files.find(|it| it.to_string_lossy().ends_with(suffix))?;
    Some(report(&std::fs::read(file).unwrap(), false).unwrap())
}

#[actix_web::test]
async fn a_crash_and_a_quarantine_leave_recordings_that_replay() {
    let data = tempfile::tempdir().unwrap();
    let (server, _) = start(data.path(), &[]).await;
    let store = server.node.stores.iter().next().unwrap().clone();
    let leader = || store.router.get(SYSTEM_REGION).filter(|it| it.view.leads(store.env.now()));

    let twice = PeerMessage::EntriesPersisted { number: 1 };
    assert!(until(leader).await.mailbox.tell(twice).is_ok());
    let crash = until(|| replayed(data.path(), "store-1-region-1-crash.rec")).await;
    let verdict = crash.verdict.unwrap_err();
    assert!(verdict.ends_with("panics, as recorded: a write became durable twice"), "{verdict}");
    assert!(crash.text.ends_with("EntriesPersisted #1\n"), "{}", crash.text);

    let (peer, reason, reply) =
        (until(leader).await.peer.id, "wrong".to_owned(), ReplyTo::channel().0);
    let order = StoreMessage::QuarantineReplica { region: SYSTEM_REGION, peer, reason, reply };
    assert!(store.mailbox.tell(order).is_ok());
    let quarantine = until(|| replayed(data.path(), "quarantine.rec")).await;
    assert_eq!(quarantine.verdict.unwrap(), "All steps match the recording.");
    server.stop(Duration::from_secs(1)).await;
}

/// Regression: `--join` was ignored if `nodes.json` listed any other node.
#[actix_web::test]
async fn a_node_whose_peers_have_moved_finds_them_through_its_seeds() {
    let data = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (first, [http, grpc]) = start(data[0].path(), &[]).await;
    // Its tasks must end as they do with a process, or it would keep its address.
    let (folder, seed, address) = (data[1].path().to_owned(), http.clone(), grpc.clone());
    let first_run = async move || {
        let (second, _) = start(&folder, &[&seed]).await;
        let (path, power) = (folder.join("nodes.json"), second.node.env.power.clone());
        let nodes =
            until(|| std::fs::read_to_string(&path).ok().filter(|it| it.contains(&address))).await;
        second.stop(Duration::from_secs(1)).await;
        power.cut();
        nodes
    };
    let thread = std::thread::spawn(move || actix_rt::System::new().block_on(first_run()));
    let nodes = tokio::task::spawn_blocking(move || thread.join().unwrap()).await.unwrap();

    // This process still has the database locked, so the node restarts from a copy.
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-rT").args([data[1].path(), data[2].path()]).status().unwrap().success());
    let path = data[2].path().join("nodes.json");
    std::fs::write(&path, nodes.replace(&grpc, "127.0.0.1:1").replace(&http, "127.0.0.1:2"))
        .unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (second, _) =
        start(data[2].path(), &[&silent.local_addr().unwrap().to_string(), &http]).await;
    until(|| std::fs::read_to_string(&path).ok().filter(|it| it.contains(&grpc))).await;
    second.stop(Duration::from_secs(1)).await;
    first.stop(Duration::from_secs(1)).await;
}
