//! Tests what a tape keeps, and its limits.
use super::*;

#[test]
fn a_tape_reaches_back_to_the_checkpoint_before_the_last() {
    let mut tape = Tape::new(Arc::default(), 1000);
    let mut play = |checkpoint: u8| {
        assert!(tape.checkpoint(&checkpoint) && tape.append(0, &(checkpoint + 1)));
        let Replayable { checkpoint, events } = tape.content();
        (checkpoint.to_vec(), events.to_vec())
    };
    assert_eq!(play(10), (vec![10], vec![11]));
    assert_eq!(play(20), (vec![10], vec![11, 21]));
    assert_eq!(play(30), (vec![20], vec![21, 31]));
}

#[test]
fn tapes_share_a_limit_and_return_their_memory() {
    let total = Arc::new(AtomicUsize::new(0));
    let (new, state) = (|| Tape::new(total.clone(), 1000), Bytes::from(vec![0; 600]));
    let mut first = new();
    assert!(first.checkpoint(&state));
    assert!(!new().checkpoint(&state));
    drop(first);
    assert!(new().checkpoint(&state));
    assert_eq!(total.load(Ordering::Relaxed), 0);
}

#[test]
fn an_event_that_is_larger_than_a_part_is_refused() {
    let mut tape = Tape::new(Arc::default(), usize::MAX);
    assert!(tape.checkpoint(&1_u8));
    assert!(!tape.append(MAX_PART_BYTES, &2_u8));
}
