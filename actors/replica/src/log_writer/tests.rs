//! Tests of how log writes are batched and acknowledged.
use super::core::{Append, Input, LogWriterCore, Output, ROUND_BYTES, Work};
use raft::eraftpb::{Entry, HardState};
use troupe_storage::raft_log::{LogBatch, RegionLogWrite};
use troupe_types::{Generation, LogIndex, RegionId, Term, TraceTags};

const A: RegionId = RegionId(1);
const B: RegionId = RegionId(2);

fn entries(indexes: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    indexes.map(|index| Entry { index, term, ..Entry::default() }).collect()
}

fn write(entries: Vec<Entry>) -> RegionLogWrite {
    RegionLogWrite { entries, ..RegionLogWrite::default() }
}

fn hard_state(term: u64) -> Option<HardState> {
    Some(HardState { term, ..HardState::default() })
}

fn append(region: RegionId, number: u64, write: RegionLogWrite) -> Input<u64> {
    let generation = Generation(3);
    Input::AppendEntries(Append { region, generation, number, write, tags: TraceTags::NONE })
}

fn acked(region: RegionId, number: u64) -> Output<u64> {
    Output::Persisted { region, generation: Generation(3), number, tags: TraceTags::NONE }
}

/// Feeds `inputs` to the core and returns its outputs.
fn steps(core: &mut LogWriterCore<u64>, inputs: Vec<Input<u64>>) -> Vec<Output<u64>> {
    let mut out = Vec::new();
    for input in inputs {
        core.step(input, &mut out);
    }
    out
}

fn batch(regions: Vec<(RegionId, RegionLogWrite)>) -> Output<u64> {
    Output::Write(Work { batch: LogBatch { regions }, ..Work::default() })
}

#[test]
fn writes_of_all_regions_that_arrive_together_share_a_batch() {
    let mut core = LogWriterCore::default();
    let inputs = vec![
        append(B, 1, write(entries(6..=6, 6))),
        append(A, 4, write(entries(9..=9, 7))),
        append(B, 2, write(entries(7..=8, 6))),
        Input::Flush,
    ];
    let expected = batch(vec![(A, write(entries(9..=9, 7))), (B, write(entries(6..=8, 6)))]);
    assert_eq!(steps(&mut core, inputs), [expected]);
    // A write that arrives during a sync waits for the next one.
    let during = vec![append(A, 5, write(entries(10..=10, 7))), Input::Flush];
    assert_eq!(steps(&mut core, during), []);
    assert_eq!(steps(&mut core, vec![Input::BatchDone]), [acked(A, 4), acked(B, 2)]);
    let expected = batch(vec![(A, write(entries(10..=10, 7)))]);
    assert_eq!(steps(&mut core, vec![Input::Flush]), [expected]);
    assert_eq!(steps(&mut core, vec![Input::BatchDone, Input::Flush]), [acked(A, 5)]);
}

/// Regression: after a stall the whole queue became one batch, which raft-engine rejects at 2 GiB.
#[test]
fn a_round_respects_its_byte_limit_and_preserves_order() {
    let half = bytes::Bytes::from(vec![0; ROUND_BYTES / 2 - 64]);
    let large = |region, number, index| {
        let entry = Entry { index, term: 6, data: half.clone(), ..Entry::default() };
        append(region, number, write(vec![entry]))
    };
    let mut core = LogWriterCore::default();
    let inputs = vec![
        large(A, 1, 6),
        large(B, 1, 6),
        large(A, 2, 7),
        append(B, 2, write(entries(7..=7, 6))),
        Input::FenceLog(B, 9),
        Input::Flush,
    ];
    let rounds = |out: &[Output<u64>]| match out {
        [.., Output::Write(work)] => {
            let writes = work.batch.regions.iter();
            writes.map(|(region, one)| (*region, one.entries[0].index)).collect::<Vec<_>>()
        }
        other => panic!("no round: {other:?}"),
    };
    assert_eq!(rounds(&steps(&mut core, inputs)), [(A, 6), (B, 6)]);
    let out = steps(&mut core, vec![Input::BatchDone]);
    assert_eq!(out, [acked(A, 1), acked(B, 1)], "the fence waits for queued writes");
    // A destroyed replica's log is deleted before a later round can write to it again.
    let out = steps(&mut core, vec![Input::ForgetLog(A), large(A, 3, 51), Input::Flush]);
    assert_eq!(rounds(&out), [(A, 51), (B, 7)]);
    let Some(Output::Write(work)) = out.last() else { panic!("{out:?}") };
    assert_eq!(work.forget, [A]);
    assert_eq!(steps(&mut core, vec![Input::BatchDone]).last(), Some(&Output::Fenced(9)));
}

#[test]
fn an_oversized_write_gets_its_own_round() {
    let data = bytes::Bytes::from(vec![0; ROUND_BYTES + 1]);
    let entry = Entry { index: 6, term: 6, data, ..Entry::default() };
    let mut core = LogWriterCore::default();
    let inputs = vec![
        append(A, 1, write(vec![entry])),
        append(B, 1, write(entries(6..=6, 6))),
        Input::Flush,
        Input::BatchDone,
    ];
    assert_eq!(steps(&mut core, inputs).last(), Some(&acked(A, 1)));
    assert_eq!(steps(&mut core, vec![Input::Flush]), [batch(vec![(B, write(entries(6..=6, 6)))])]);
}

/// Merging two writes from one Region has the same effect as writing them in order.
#[test]
fn writes_of_one_region_merge_as_if_written_in_turn() {
    let with_state =
        |write: RegionLogWrite, term| RegionLogWrite { hard_state: hard_state(term), ..write };
    let reset = |write: RegionLogWrite, index| RegionLogWrite {
        reset_to: Some((LogIndex(index), Term(9))),
        ..write
    };
    let mixed: Vec<Entry> = [entries(6..=7, 6), entries(8..=8, 7)].concat();
    let replaced: Vec<Entry> = entries(6..=6, 7);
    let table = [
        (write(entries(6..=7, 6)), write(entries(8..=8, 7)), write(mixed.clone())),
        // The later tail replaces what it overlaps.
        (write(entries(6..=9, 6)), write(entries(8..=8, 7)), write(mixed)),
        (write(entries(6..=9, 6)), write(replaced.clone()), write(replaced)),
        (with_state(write(vec![]), 6), with_state(write(vec![]), 7), with_state(write(vec![]), 7)),
        (with_state(write(vec![]), 6), write(vec![]), with_state(write(vec![]), 6)),
        // A reset drops earlier entries but keeps the earlier hard state.
        (
            with_state(write(entries(6..=9, 6)), 6),
            reset(write(entries(51..=52, 9)), 50),
            with_state(reset(write(entries(51..=52, 9)), 50), 6),
        ),
        // Entries written after a reset are kept.
        (
            reset(write(vec![]), 50),
            with_state(write(entries(51..=51, 9)), 9),
            with_state(reset(write(entries(51..=51, 9)), 50), 9),
        ),
        (reset(write(entries(51..=51, 9)), 50), reset(write(vec![]), 60), reset(write(vec![]), 60)),
    ];
    for (earlier, later, expected) in table {
        let mut core = LogWriterCore::default();
        let inputs = vec![append(A, 1, earlier), append(A, 2, later), Input::Flush];
        assert_eq!(steps(&mut core, inputs), [batch(vec![(A, expected)])]);
        assert_eq!(steps(&mut core, vec![Input::BatchDone]), [acked(A, 2)], "the highest number");
    }
}

#[test]
fn an_acknowledgement_carries_the_traces_of_all_merged_writes() {
    let mut core = LogWriterCore::default();
    for (number, trace) in [(1, 11), (2, 22)] {
        let Input::AppendEntries(one) = append(A, number, write(entries(6..=6, 6))) else { return };
        let one = Append { tags: TraceTags::start(trace), ..one };
        steps(&mut core, vec![Input::AppendEntries(one)]);
    }
    let out = steps(&mut core, vec![Input::Flush, Input::BatchDone]);
    let Some(Output::Persisted { tags, .. }) = out.last() else { panic!("{out:?}") };
    let mut traces: Vec<u64> = tags.tags().iter().map(|tag| tag.id).collect();
    traces.sort_unstable();
    assert_eq!(traces, [11, 22]);
}

#[test]
fn a_fence_waits_only_for_its_region() {
    let mut core = LogWriterCore::default();
    assert_eq!(steps(&mut core, vec![Input::FenceLog(A, 1)]), [Output::Fenced(1)]);
    steps(&mut core, vec![append(A, 1, write(entries(6..=6, 6)))]);
    let fences = vec![Input::FenceLog(A, 2), Input::FenceLog(B, 3)];
    assert_eq!(steps(&mut core, fences), [Output::Fenced(3)], "A is queued");
    assert_eq!(steps(&mut core, vec![Input::Flush]).len(), 1, "A is in flight");
    assert_eq!(steps(&mut core, vec![Input::BatchDone]), [acked(A, 1), Output::Fenced(2)]);
}

#[test]
fn a_full_disk_keeps_the_batch_and_the_order() {
    let mut core = LogWriterCore::default();
    let first = write(entries(6..=6, 6));
    steps(&mut core, vec![append(A, 1, first.clone()), Input::Flush]);
    let stalled = LogBatch { regions: vec![(A, first.clone())] };
    let out = steps(&mut core, vec![Input::DiskFull(stalled.clone())]);
    assert_eq!(out, [Output::RetryLater]);
    // Later writes do not overtake the stalled batch, and the fence keeps waiting.
    let second = append(A, 2, write(entries(7..=7, 6)));
    assert_eq!(steps(&mut core, vec![second, Input::Flush, Input::FenceLog(A, 9)]), []);
    assert_eq!(steps(&mut core, vec![Input::Retry]), [batch(vec![(A, first)])]);
    assert_eq!(steps(&mut core, vec![Input::DiskFull(stalled)]), [Output::RetryLater]);
    assert_eq!(steps(&mut core, vec![Input::Retry]).len(), 1);
    assert_eq!(steps(&mut core, vec![Input::Retry]), [], "one retry per failure");
    assert_eq!(steps(&mut core, vec![Input::BatchDone]), [acked(A, 1)]);
    let expected = batch(vec![(A, write(entries(7..=7, 6)))]);
    assert_eq!(steps(&mut core, vec![Input::Flush]), [expected]);
    assert_eq!(steps(&mut core, vec![Input::BatchDone]), [acked(A, 2), Output::Fenced(9)]);
}

#[test]
fn the_furthest_compaction_wins() {
    let mut core = LogWriterCore::default();
    let inputs = vec![
        Input::CompactLog(A, (LogIndex(9), Term(6))),
        Input::CompactLog(A, (LogIndex(7), Term(6))),
        Input::CompactLog(B, (LogIndex(5), Term(6))),
        Input::Flush,
    ];
    let compact = vec![(A, (LogIndex(9), Term(6))), (B, (LogIndex(5), Term(6)))];
    assert_eq!(steps(&mut core, inputs), [Output::Write(Work { compact, ..Work::default() })]);
    assert_eq!(steps(&mut core, vec![Input::BatchDone, Input::Flush]), []);
}

/// Regression: deletions run first in a round, so a write queued by a destroyed replica ran after
/// its log was deleted and recreated the log permanently.
#[test]
fn a_forgotten_region_is_not_written_again() {
    let mut core = LogWriterCore::default();
    let inputs = vec![
        append(A, 1, write(entries(6..=6, 6))),
        append(B, 1, write(entries(6..=6, 6))),
        Input::CompactLog(A, (LogIndex(5), Term(6))),
        Input::ForgetLog(A),
        // A later replica of the same Region.
        append(A, 2, write(entries(51..=51, 9))),
        Input::Flush,
    ];
    let regions = vec![(A, write(entries(51..=51, 9))), (B, write(entries(6..=6, 6)))];
    let work = Work { batch: LogBatch { regions }, compact: Vec::new(), forget: vec![A] };
    assert_eq!(steps(&mut core, inputs), [Output::Write(work)]);
}

#[test]
fn a_cut_waits_for_a_queued_reset_and_a_fence_waits_for_the_cut() {
    let (mut core, point) = (LogWriterCore::default(), (LogIndex(9), Term(6)));
    let reset = RegionLogWrite { reset_to: Some(point), ..RegionLogWrite::default() };
    let inputs = vec![append(A, 1, reset.clone()), Input::CompactLog(A, point), Input::Flush];
    assert_eq!(steps(&mut core, inputs), [batch(vec![(A, reset)])]);
    let cut = Output::Write(Work { compact: vec![(A, point)], ..Work::default() });
    let inputs = vec![Input::FenceLog(A, 7), Input::BatchDone, Input::Flush];
    assert_eq!(steps(&mut core, inputs), [acked(A, 1), cut]);
    assert_eq!(steps(&mut core, vec![Input::BatchDone]), [Output::Fenced(7)]);
}
