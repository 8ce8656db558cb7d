//! Checks the outline against the log that it summarises.
use super::Outline;
use crate::region_peer::core::storage::entry_bytes;
use raft::eraftpb::Entry;
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;
use troupe_types::{LogIndex, Term};

const STEP: u64 = 200;
/// The index just before the first entry.
const START: u64 = 9;

/// Builds a random log whose tail is occasionally overwritten by a newer term. Returns the log, the
/// number of bytes overwritten and the outline.
fn random_log(rng: &mut dyn Rng) -> (Vec<Entry>, u64, Outline) {
    let mut outline = Outline::new(STEP);
    let mut log: Vec<Entry> = Vec::new();
    let (mut replaced, mut term) = (0, 5);
    for _ in 0..rng.between(1, 40) {
        if rng.between(0, 3) == 0 {
            term += 1;
            let kept = log.len().saturating_sub(rng.between(0, 4) as usize);
            replaced += log.drain(kept..).map(|gone| entry_bytes(&gone)).sum::<u64>();
        }
        let next = START + 1 + log.len() as u64;
        let data: bytes::Bytes = vec![0; rng.between(0, 150) as usize].into();
        let entry = |index| Entry { index, term, data: data.clone(), ..Entry::default() };
        let new: Vec<Entry> = (next..next + rng.between(1, 5)).map(entry).collect();
        outline.append(&new);
        log.extend(new);
    }
    (log, replaced, outline)
}

#[test]
fn terms_are_exact_and_sizes_are_approximate() {
    for seed in 0..500 {
        let rng = &mut *SeededRngs::new(seed).rng("outline");
        let (log, replaced, mut outline) = random_log(rng);
        let end = log.last().map_or(START, |last| last.index);
        let keep = rng.between(0, 3000);
        let cut = outline.keeping(keep, LogIndex(end)).get();
        let kept: u64 = log.iter().filter(|one| one.index > cut).map(entry_bytes).sum();
        assert!(cut == 0 || kept + replaced >= keep, "seed {seed}: {kept} of {keep} are kept");
        let largest = log.iter().map(entry_bytes).max().unwrap_or(0);
        let most = keep + 2 * (STEP + largest);
        assert!(kept <= most, "seed {seed}: kept {kept} bytes, expected at most {most}");
        outline.compact(LogIndex(cut));
        for entry in log.iter().filter(|one| one.index > cut) {
            let term = outline.term(LogIndex(entry.index));
            assert_eq!(term, Some(Term(entry.term)), "seed {seed}, entry {}", entry.index);
        }
    }
}
