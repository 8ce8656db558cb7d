//! Tests the turns of bulk writes.
use super::*;
use troupe_types::PeerId;

fn at(ms: u64) -> Moment {
    Moment(0).after(Duration::from_millis(ms))
}

fn peers() -> [Peer; 4] {
    let role = |id| if id == 4 { PeerRole::Learner } else { PeerRole::Voter };
    [1, 2, 3, 4].map(|id| Peer { id: PeerId(id), store: StoreId(id), role: role(id) })
}

#[test]
fn writes_take_their_share_of_the_time() {
    let writes_in_ten_seconds = |share| {
        let (mut pacer, mut total) = (Pacer::default(), 0);
        for ms in (0..10_000).step_by(50) {
            let begun = (0..20).filter(|_| pacer.try_begin(at(ms), share)).count();
            (0..begun).for_each(|_| pacer.end(at(ms), at(ms + 50)));
            total += begun;
        }
        total
    };
    let shares = [Share::NONE, Share(100), Share::SERIAL, Share(3000), Share::UNLIMITED];
    assert_eq!(shares.map(writes_in_ten_seconds), [0, 20, 200, 600, 4000]);
}

#[test]
fn only_a_slow_leader_or_majority_throttles_a_region() {
    let is_stopped = |slow: &[u64]| {
        let mut pacer = Pacer::default();
        for id in slow {
            pacer.heard(at(0), StoreId(*id), Some(Pace { engine: Share::NONE, ..Pace::FULL }));
        }
        pacer.pace(&peers(), Some(peers()[0])) != Pace::FULL
    };
    assert_eq!([&[2][..], &[2, 4], &[2, 3], &[1]].map(is_stopped), [false, false, true, true]);
}

#[test]
fn a_silent_store_is_rarely_asked_and_an_old_report_is_forgotten() {
    let (mut pacer, peers) = (Pacer::default(), &peers()[..2]);
    assert_eq!([0, 1].map(|ms| pacer.take_due(at(ms), peers).len()), [2, 0]);
    pacer.heard(at(1), StoreId(1), Some(Pace { clients: Share(70), ..Pace::FULL }));
    pacer.heard(at(250), StoreId(2), None);
    assert_eq!(pacer.take_due(at(2000), peers), [StoreId(1)]);
    assert_eq!(pacer.pace(peers, None).share(), Share(70));
    assert_eq!(pacer.take_due(at(4000), peers).len(), 2);
    assert_eq!(pacer.pace(peers, None).clients, Share::UNLIMITED);
}

#[test]
fn pacing_leaves_a_call_time_for_its_writes() {
    let left = (0..16).fold(Duration::from_secs(30), |left, _| left - patience(left));
    assert!(left > Duration::from_secs(5), "{left:?}");
}

#[test]
fn a_paced_turn_writes_less_but_enough_for_a_file() {
    let bytes = |engine, clients| turn_bytes(Pace { engine, clients });
    assert_eq!(bytes(Share::UNLIMITED, Share(250)), 1 << 20);
    assert_eq!(bytes(Share::SERIAL, Share::UNLIMITED), 1 << 20);
    assert_eq!(bytes(Share::UNLIMITED, Share::UNLIMITED), usize::MAX);
}
