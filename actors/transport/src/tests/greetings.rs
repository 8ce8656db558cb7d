//! Tests of how nodes recognise each other when addresses and names change.
use super::*;
use crate::Doorkeeper;
use crate::dial::{Expect, dial_any};

/// Presents its word, and admits only those who present the same.
struct Password(&'static [u8]);

impl Doorkeeper for Password {
    fn lineage(&self) -> Bytes {
        Bytes::from_static(self.0)
    }

    fn admit(&self, _: &NodeInfo, _: &[StoreId], lineage: &[u8]) -> Result<(), String> {
        if lineage == self.0 { Ok(()) } else { Err("it is a stray".to_owned()) }
    }

    fn answer(&self, question: &[u8]) -> Bytes {
        [question, self.0].concat().into()
    }
}

fn address_of(directory: &SharedDirectory, id: u64) -> String {
    directory.load().nodes[&NodeId(id)].grpc_address.clone()
}

/// Starts two nodes that know only each other's former addresses.
fn both_moved() -> Net {
    let net =
        Net::between(identity(CLUSTER, node(1, "new:1"), 1), CLUSTER, [None, None], |_, _| {});
    net.directory.update(&[(node(2, "old:2"), vec![REMOTE])]);
    net.directory_there.update(&[(node(1, "old:1"), vec![StoreId(1)])]);
    net
}

#[actix::test]
async fn a_greeting_tells_both_nodes_where_the_other_is() {
    let net = both_moved();
    let greeted = net.transport.greet(&net.address, net.deadline(20_000)).await.unwrap().unwrap();
    assert_eq!((greeted.node.id, greeted.contacts), (NodeId(2), vec!["new:1".to_owned()]));
    assert_eq!(address_of(&net.directory, 2), net.address);

    net.connect().await;
    net.directory_there.update(&[(node(1, "old:1"), vec![StoreId(1)])]);
    assert_eq!(address_of(&net.directory_there, 1), "new:1", "PD's list has undone the move");
}

#[actix::test]
async fn neither_side_believes_a_node_that_its_doorkeeper_refuses() {
    for is_caller_strict in [true, false] {
        let net = both_moved();
        let (strict, directory) = match is_caller_strict {
            true => (&net.parts.identity, &net.directory),
            false => (&net.identity_there, &net.directory_there),
        };
        strict.set_doorkeeper(Arc::new(Password(b"word")));
        let known = directory.load();
        let refusal = net.transport.greet(&net.address, net.deadline(20_000)).await.unwrap_err();
        assert!(refusal.to_string().contains("it is a stray"), "{refusal}");
        assert_eq!(directory.load(), known);

        for identity in [&net.parts.identity, &net.identity_there] {
            identity.set_doorkeeper(Arc::new(Password(b"word")));
        }
        assert!(net.transport.greet(&net.address, net.deadline(20_000)).await.is_ok());
    }
}

#[actix::test]
async fn a_question_is_answered_across_clusters_and_introduces_no_one() {
    for cluster in [CLUSTER, ClusterId(78), ClusterId(0)] {
        let net = Net::with(cluster, CLUSTER, |_, _| {});
        net.identity_there.set_doorkeeper(Arc::new(Password(b"word")));
        let answer = net.transport.question(&net.address, "pass".into(), net.deadline(20_000));
        assert_eq!(answer.await, Ok(Bytes::from("password")));
        assert!(net.directory_there.load().nodes.is_empty());
    }
}

#[actix::test]
async fn stale_records_of_a_name_are_passed_over() {
    let (net, neighbour) = (Net::start(), Net::start());
    let foreign = Net::with(CLUSTER, ClusterId(78), |_, _| {});
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = |net: &Net| net.server.as_ref().unwrap().address;
    let mut records = vec![socket(&neighbour), socket(&foreign)];
    assert!(dial_any(&net.parts, &net.address, records.clone(), Expect::Advertiser).await.is_err());

    records.extend([silent.local_addr().unwrap(), socket(&net)]);
    let dialed = dial_any(&net.parts, &net.address, records, Expect::Advertiser).await.unwrap();
    assert_eq!(dialed.greeted.unwrap().node.grpc_address, net.address);
}

#[actix::test]
async fn a_link_sends_nothing_to_the_node_that_has_taken_over_its_address() {
    let net = Net::start();
    net.directory.introduce(node(9, &net.address), vec![StoreId(9)]);
    let call = net.call_store(StoreId(9), 2, 20_000).await;
    assert!(matches!(call, Err(TransportError::Unreachable { .. })), "{call:?}");
}

#[actix::test]
async fn a_link_stops_backing_off_when_its_node_calls() {
    let hour = Duration::from_secs(3600);
    let net = Net::with(CLUSTER, CLUSTER, |client, _| {
        (client.link.backoff_min, client.link.backoff_max) = (hour, hour);
    });
    net.directory.update(&[(node(2, ""), vec![REMOTE])]);
    assert!(net.call(2, 20_000).await.is_err());
    let _connected = net.directory.meet(node(2, &net.address), vec![REMOTE]);
    until("a message arrives", || {
        net.transport.send_raft(REMOTE, vec![envelope(CLUSTER, REMOTE, 1)], TraceTags::NONE);
        !net.there.raft.lock().unwrap().is_empty()
    })
    .await;
}
