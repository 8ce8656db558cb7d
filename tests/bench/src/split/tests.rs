//! Tests the choice of split keys.
use super::rounds;
use crate::data::Keys;
use bytes::Bytes;

#[test]
fn each_round_halves_every_region() {
    let keys = Keys::new("", 800);
    let rank = |key: &Bytes| (0..keys.count()).filter(|&index| keys.get(index) < *key).count();
    let rounds = rounds(&keys);
    let ranks: Vec<Vec<usize>> =
        rounds.iter().map(|keys| keys.iter().map(rank).collect()).collect();
    assert_eq!(ranks, [vec![400], vec![200, 600], vec![100, 300, 500, 700]]);
}
