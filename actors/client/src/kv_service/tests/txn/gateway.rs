//! Interactive transactions through a node that does not own them.
use super::large::{MIB, keys_of, large_rows, open_transaction};
use super::*;
use crate::txn_session::Sessions;
use troupe_types::pd::NodeInfo;
use troupe_types::txn::session::{SessionReply, SessionRequest, TxnId, TxnOpResult, TxnSettings};

/// Creates a service on a different node from `owner`.
fn gateway(owner: Arc<Sessions>) -> KvService {
    let fake = Fake::one_region();
    fake.0.lock().unwrap().owner = Some(owner);
    let directory = SharedDirectory::default();
    let text = String::new;
    let node =
        NodeInfo { id: NodeId(2), grpc_address: text(), http_address: text(), version: text() };
    directory.update(&[(node, vec![OWNER])]);
    KvService::new(ServiceParts { directory, ..fake.parts() })
}

/// A Store that is not on the gateway's node.
const OWNER: StoreId = StoreId(2);

/// Regression: the gateway held rows beyond its memory limit, because the results of completed steps
/// must be returned.
#[actix::test]
async fn step_results_reserve_memory_on_the_gateway_too() {
    let world = World::new();
    let names = large_rows(&world).await;
    let (sessions, id) = open_transaction(&world.service(), OWNER, TxnSettings::default()).await;
    let gateway = gateway(sessions);
    let read = async |id: TxnId, ms| {
        let (o, ops) = (options(&gateway, ms), vec![keys_of(&names, false)]);
        let reply = gateway.session(SessionRequest::Ops { id, ops }, &o).await;
        reply.map(|reply| (reply, o.memory.bytes()))
    };
    let others = gateway.memory().share();
    others.hold(256 << 20);
    assert_eq!(read(id, 500).await.unwrap_err().code, Code::ServerBusy);
    drop(others);
    let (reply, held) = read(id, 5000).await.unwrap();
    let SessionReply::Results(results) = reply else { panic!("{reply:?}") };
    let TxnOpResult::Rows { rows, .. } = &results[0] else { panic!("{results:?}") };
    assert!(rows.len() >= 8 && held >= (rows.len() * MIB) as u64, "{held} bytes");
}
