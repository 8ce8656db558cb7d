//! Tests of the table of contended keys.
use super::*;

fn at(seconds: u64) -> (StoreId, Moment) {
    (StoreId(1), Moment(0).after(Duration::from_secs(seconds)))
}

#[test]
fn a_busy_key_stays_listed_among_many_others_until_it_is_quiet() {
    let log = ContentionLog::default();
    for other in 0..1000_u64 {
        log.add(at(4 + other / 500), &other.to_be_bytes(), Timestamp(1), None);
        if other % 10 == 0 {
            log.add(at(4 + other / 500), b"busy", Timestamp(other), Some(Duration::from_millis(5)));
        }
    }
    let Contention { window_us, keys } = log.report(at(7).1);
    assert_eq!((window_us, keys.len()), (7_000_000, 2 * KEYS_KEPT - 1));
    let busiest = keys.iter().max_by_key(|it| it.score()).unwrap();
    assert_eq!((&busiest.key[..], busiest.holder), (&b"busy"[..], Timestamp(990)));
    assert_eq!((busiest.waited_us, busiest.conflicts), (500_000, 0));
    assert_eq!(log.report(at(15).1).keys, []);
}
