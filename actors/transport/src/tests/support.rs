//! Tests of what leases need from the transport.
use super::*;
use troupe_types::Term;

pub(super) fn request() -> SupportRequest {
    let (length, misses) = (Duration::from_secs(3), vec![StoreId(8)]);
    SupportRequest { from: StoreId(5), length, hears_you: true, is_stalled: false, misses }
}

#[actix::test]
async fn support_is_given_only_within_the_cluster() {
    let net = Net::start();
    let answer = net.transport.ask_support(REMOTE, request(), net.deadline(5000)).await;
    let answer = answer.unwrap().unwrap();
    assert_eq!((answer.epoch, answer.misses), (SupportEpoch(5), vec![StoreId(8)]));

    let net = Net::with(ClusterId(78), CLUSTER, |_, _| {});
    let answer = net.transport.ask_support(REMOTE, request(), net.deadline(5000)).await;
    assert!(matches!(answer, Err(TransportError::Refused { .. })), "{answer:?}");
}

#[actix::test]
async fn probes_and_questions_about_health_share_a_stream_without_mixing_their_answers() {
    use troupe_runtime::observe::{Query, Report};
    let net = Net::start();
    let (node, deadline) = (NodeId(2), net.deadline(30_000));
    let pair = || {
        futures::future::join(
            net.transport.probe(node, None, deadline),
            net.transport.inspect(node, Query::Health, deadline),
        )
    };
    // Its caller gives up before the answer arrives.
    let _ = net.transport.probe(node, None, net.deadline(0)).await;
    for answers in futures::future::join_all((0..300).map(|_| pair())).await {
        assert!(matches!(answers, (Ok(()), Ok(Report::Health(_)))), "{answers:?}");
    }

    let net = Net::with(ClusterId(78), CLUSTER, |_, _| {});
    let answer = net.transport.probe(node, None, net.deadline(5000)).await;
    assert!(matches!(answer, Err(TransportError::Refused { .. })), "{answer:?}");
}

#[actix::test]
async fn a_huge_request_for_support_is_refused() {
    let (net, misses) = (Net::start(), vec![StoreId(8); 100_000]);
    let request = SupportRequest { misses, ..request() };
    assert!(net.transport.ask_support(REMOTE, request, net.deadline(5000)).await.is_err());
}

#[test]
fn a_note_travels_in_a_field_that_older_builds_skip() {
    let plain = envelope(CLUSTER, REMOTE, 1);
    let noted = RaftEnvelope { note: PledgeNote::Released(Term(9)), ..plain.clone() };
    let item = crate::wire::pack(noted.clone());
    assert_eq!(item.head, crate::wire::pack(plain).head);
    assert_eq!(crate::wire::unpack(item).unwrap(), noted);
}
