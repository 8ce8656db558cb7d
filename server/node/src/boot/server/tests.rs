//! Tests of how real nodes find their cluster.
use super::*;
use std::path::Path;
use troupe_config::Layers;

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
