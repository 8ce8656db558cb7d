//! Tests how a load is divided. Whole loads are tested in the simulator.
use super::*;

#[test]
fn a_batch_just_over_the_size_of_a_piece_is_not_halved() {
    let row = IngestRow::put("key".into(), vec![0; 1 << 20].into());
    let shares =
        |count| Vec::from_iter(divide(&vec![row.clone(); count]).into_iter().map(|it| it.len()));
    assert_eq!([1, 4, 6, 16].map(shares), [vec![1], vec![4], vec![3, 3], vec![4; 4]]);
}
