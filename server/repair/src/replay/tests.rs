//! Replays what a real node leaves on disk after a crash or quarantine.
use super::{Report, report};
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use troupe_actors::replica::region_peer::PeerMessage;
use troupe_actors::replica::store::StoreMessage;
use troupe_actors::runtime::cell::ReplyTo;
use troupe_config::{Config, Layers};
use troupe_node::boot::{self, BootConfig, Listeners, Server};
use troupe_types::SYSTEM_REGION;

async fn start(data: &Path) -> Server {
    let bind = || TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut config, mut layers) = (Config::default().fast_clock(), Layers::new());
    let listeners = Listeners { http: bind(), grpc: bind() };
    config.node.data = vec![data.into()];
    config.node.http_address = listeners.http.local_addr().unwrap().to_string();
    config.node.grpc_address = listeners.grpc.local_addr().unwrap().to_string();
    layers.profile("test", &config);
    let env = boot::environment(&config);
    Server::start(env, BootConfig::load(layers, None).unwrap(), listeners).await.unwrap()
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
    let server = start(data.path()).await;
    let store = server.node().stores.iter().next().unwrap().clone();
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
