//! Deliberate bugs that the simulator must catch: `make mutants`. A mutant that survives all its
//! seeds means that a fault, workload or checker is missing.
use crate::cluster::{KEY, SECOND, in_cluster, millis, plan, sleep};
use crate::known_bugs::{
    b04_reused_read_context as b04, b06_read_across_a_split as b06,
    b07_read_at_a_merged_source as b07, b08_overlapping_snapshots as b08,
    b10_step_undone_by_a_crash as b10,
};
use crate::{far, sick};
use std::time::Duration;
use tokio::time::Instant;
use troupe_storage::mutants::{Mutant, plant};
use troupe_tests::sim::faults::Kind;
use troupe_tests::sim::live;
use troupe_tests::sim::reshape::{Blow, Move, Reshaping};
use troupe_tests::sim::run::{RunOptions, catch_quietly, try_run};

/// The invariants that count, as worded in verdicts. Any other failure, such as a missed deadline,
/// does not count as catching the mutant.
const PROMISES: [&str; 21] = [
    live::PROMISE,
    troupe_tests::sim::jobs::PROMISE,
    troupe_tests::sim::watchers::PROMISE,
    "a failed write has no effect",
    "a deposed leader returned",
    "is not linearizable",
    "logs match",
    "one vote per term",
    "one leader per term",
    "replicas are equal",
    "timestamps grow",
    "entries with an old epoch took effect",
    "a replica to survive its undone split",
    "a frozen Region takes no write",
    "every key has one owner",
    "no replica halts without cause",
    "only injected faults cause panics",
    "transaction guarantees hold",
    "clients see no unexpected replies",
    "replicas catch up under write load",
    "a Store restarts after any crash",
];

/// The kind of scenario generated from a seed.
#[derive(Clone, Copy, Debug)]
enum World {
    /// Random faults, biased towards these kinds, on a fixed set of Regions.
    Random(&'static [Kind]),
    /// Splits and merges in quick succession, with no faults other than those aimed at them.
    Reshaped(Reshaping),
    /// A coordinator that is cut off for a long time, and few other faults.
    Stranded,
    /// Random faults, splits and merges, with watchers.
    Watched,
    /// Random faults, with jobs.
    Jobs,
    /// Random faults, with the history of raw keys and deletions of their ranges.
    RangeDeletions,
    /// A liveness run with this kind of fault.
    Live(live::Kind),
    /// One fixed interleaving, for a bug that nearly all others hide.
    Script(fn()),
}

/// The base for [`World::Reshaped`].
const BUSY: Reshaping =
    Reshaping { pause_ms: 300, rest_ms: 500, prelude: Duration::from_secs(25), ..Reshaping::NONE };

/// Returns a world in which `blows` are aimed at `moves` in the raw key space.
fn raw(moves: &'static [Move], blows: &'static [Blow]) -> World {
    World::Reshaped(Reshaping { raw: moves, blows, ..BUSY })
}

/// Runs a seed on its own thread, with or without a mutant. Returns the failure, if any.
fn run(world: World, mutant: Option<Mutant>, seed: u64) -> Option<String> {
    let running = std::thread::spawn(move || {
        plant(mutant);
        let usual = RunOptions {
            balances: false,
            strands: false,
            indexes: false,
            deletes_ranges: false,
            ..RunOptions::of_seed(seed)
        };
        let watched = RunOptions {
            watchers: 8,
            has_jobs: false,
            deletes_ranges: false,
            fault_phase: Duration::from_secs(12),
            ..RunOptions::watched(seed)
        };
        let options = match world {
            World::Random(likes) => RunOptions { likes, reshaping: Some(Reshaping::NONE), ..usual },
            World::Reshaped(plan) => {
                RunOptions { fault_phase: Duration::ZERO, reshaping: Some(plan), ..usual }
            }
            World::Stranded => {
                let (likes, reshaping) = (&[Kind::Heal], Some(Reshaping::NONE));
                RunOptions { likes, reshaping, strands: true, clients: 1, ..usual }
            }
            World::Watched => watched,
            World::Jobs => RunOptions { watchers: 1, ..RunOptions::watched(2 * seed) },
            World::RangeDeletions => RunOptions { watchers: 1, deletes_ranges: true, ..watched },
            World::Live(kind) => RunOptions::live(seed, live::Case::draw(seed, kind)),
            World::Script(script) => return catch_quietly(script).err(),
        };
        try_run(options).err().map(|violation| violation.verdict)
    });
    running.join().unwrap()
}

/// Returns the run's verdict if it violates one of [`PROMISES`].
fn broken(world: World, mutant: Option<Mutant>, seed: u64) -> Option<String> {
    run(world, mutant, seed)
        .filter(|verdict| PROMISES.iter().any(|promise| verdict.contains(promise)))
}

fn short(verdict: &str) -> String {
    const CHARS: usize = 400;
    let line = verdict.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().take(CHARS).collect()
}

/// Asserts that one of the first `within` seeds violates [`PROMISES`] with `mutant` but not without.
fn is_caught(mutant: Mutant, world: World, within: u64) {
    is_caught_from(1, mutant, world, within);
}

/// Starts at seed `first`, which caught a rare bug last time. That only saves time: after a change
/// to the simulator, it is as good a start as any.
fn is_caught_from(first: u64, mutant: Mutant, world: World, within: u64) {
    for seed in first..first + within {
        let Some(verdict) = broken(world, Some(mutant), seed) else { continue };
        println!("{mutant:?} is caught at seed {seed}: {}", short(&verdict));
        let without = broken(world, None, seed);
        assert_eq!(without, None, "seed {seed} also fails without {mutant:?}");
        return;
    }
    panic!("{mutant:?} survived {within} seeds");
}

/// Needs a read at a partitioned leader, in the second between its lease expiring and its stepping
/// down, of a key that another client has since overwritten.
#[test]
fn lease_unchecked_is_caught() {
    is_caught_from(
        32,
        Mutant::LeaseUnchecked,
        World::Random(&[Kind::ReceiveOnly, Kind::Isolate, Kind::Heal]),
        400,
    );
}

/// Needs a request to PD's partitioned leader, after its successor has issued a timestamp.
#[test]
fn pd_lease_unchecked_is_caught() {
    is_caught_from(22, Mutant::PdLeaseUnchecked, World::Random(&[Kind::Isolate, Kind::Heal]), 25);
}

/// Each write is committed a few milliseconds before enough disks have it. Slow disks widen the gap.
#[test]
fn ack_before_sync_is_caught() {
    is_caught(Mutant::AckBeforeSync, World::Random(&[]), 10);
}

/// As above.
#[test]
fn send_before_persist_is_caught() {
    is_caught(Mutant::SendBeforePersist, World::Random(&[]), 10);
}

/// Needs a delayed response to an earlier round to reach a deposed leader that still believes it leads.
#[test]
fn read_context_reused_is_caught() {
    is_caught(
        Mutant::ReadContextReused,
        World::Script(b04::a_deposed_leader_confirms_no_later_read),
        1,
    );
}

/// Needs a read between an election and the term's first commit.
#[test]
fn noop_skipped_is_caught() {
    is_caught_from(
        5,
        Mutant::NoopSkipped,
        World::Random(&[Kind::Transfer, Kind::Heal, Kind::SlowDisk]),
        150,
    );
}

/// Needs a new leader to take a write before it has applied its predecessor's split. The check of the
/// write's keys hides the rest.
#[test]
fn epoch_unchecked_is_caught() {
    is_caught(
        Mutant::EpochUnchecked,
        World::Script(b06::a_write_that_lands_behind_a_split_has_no_effect),
        1,
    );
}

/// The lost vote is visible on disk after any restart in the same term.
#[test]
fn vote_forgotten_is_caught() {
    is_caught(Mutant::VoteForgotten, World::Random(&[]), 10);
}

/// Needs a replica to crash and restart while a slow disk is still working for its previous
/// incarnation.
#[test]
fn fence_forgotten_is_caught() {
    is_caught(
        Mutant::FenceForgotten,
        World::Random(&[Kind::Panic, Kind::Heal, Kind::SlowDisk]),
        150,
    );
}

/// Needs this sequence: a coordinator takes its timestamp, a client reads at a later one, the leader
/// changes, and the coordinator's prewrite is the first to choose a commit timestamp on the new
/// leader. Slow coordinators (`sim/txn/slow.rs`) provoke it.
#[test]
fn max_ts_not_synced_is_caught() {
    is_caught(Mutant::MaxTsNotSynced, World::Random(&[Kind::Transfer, Kind::Heal]), 25);
}

/// Needs part of a transaction to arrive after its locks expired and another client rolled it back.
#[test]
fn rollback_unprotected_is_caught() {
    is_caught_from(
        7,
        Mutant::RollbackUnprotected,
        World::Random(&[Kind::Heal, Kind::NetConditions]),
        25,
    );
}

/// Needs a reader to push a transaction that has its commit timestamp but has not yet committed.
#[test]
fn commit_below_min_is_caught() {
    is_caught_from(
        4,
        Mutant::CommitBelowMin,
        World::Random(&[Kind::Heal, Kind::NetConditions]),
        25,
    );
}

/// Needs a leader to be deposed with several entries in flight, be re-elected before all of them are
/// overwritten, and commit new entries up to the last old index.
#[test]
fn fate_by_index_is_caught() {
    is_caught(Mutant::FateByIndex, World::Script(a_returning_leader_acknowledges_its_write), 1);
}

/// Random faults find this sequence in about one seed of a hundred.
fn a_returning_leader_acknowledges_its_write() {
    const STRANDED: u64 = 8;
    in_cluster(plan(1_001), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let old = cluster.wait_for_leader(region).await;
        let write = |value| {
            let cluster = cluster.clone();
            actix_rt::spawn(async move { cluster.write_at(old, region, (KEY, value)).await })
        };
        cluster.put(old, KEY, 1).await;
        cluster.cut_off(old);
        for value in 0..STRANDED {
            write(10 + value);
            sleep(millis(20)).await;
        }
        let new = cluster.wait_for_other_leader(region, old).await;
        cluster.world.net.heal();
        let deadline = Instant::now() + 30 * SECOND;
        while cluster.holder(region) != Some(old) {
            assert!(Instant::now() < deadline, "leadership did not return to node {old}");
            let _ = cluster.transfer(region, new, old).await;
            sleep(millis(100)).await;
        }

        let (first, probe) = (write(100), cluster.probe(old, region));
        cluster.until("the write to apply", SECOND, || probe.applied(KEY) == 100).await;
        for value in 0..STRANDED {
            write(200 + value);
            sleep(millis(20)).await;
        }
        let reply = first.await.unwrap();
        assert!(reply.is_ok(), "a failed write has no effect: {reply:?}");
    });
}

/// Needs a snapshot transfer to outlast the log truncation interval under load.
#[test]
fn snapshots_outrun_is_caught() {
    is_caught_from(7, Mutant::SnapshotsOutrun, World::Random(&[]), 50);
}

/// Needs a snapshot to lose a file before it is installed.
#[test]
fn files_unchecked_is_caught() {
    is_caught(Mutant::FilesUnchecked, World::Random(&[Kind::CorruptSnapshot, Kind::Heal]), 50);
}

/// Needs a pessimistic transaction to read a list without locking it, and another transaction to
/// append to the list first.
#[test]
fn reads_forgotten_is_caught() {
    is_caught_from(4, Mutant::ReadsForgotten, World::Random(&[Kind::Heal]), 25);
}

/// Needs a prewrite to be repeated after its commit, while another transaction holds the key.
#[test]
fn commit_overlooked_is_caught() {
    is_caught_from(4, Mutant::CommitOverlooked, World::Random(&[Kind::Heal]), 25);
}

/// Needs a coordinator to lose the reply to a prewrite, and to be cut off until the commit record
/// has been collected. About one seed of twenty gets that far.
#[test]
fn collected_means_rolled_back_is_caught() {
    is_caught_from(76, Mutant::CollectedMeansRolledBack, World::Stranded, 100);
}

/// Needs the oracle's clock to jump forward between two keepalives of a long lease.
#[test]
fn no_lease_grace_is_caught() {
    is_caught(
        Mutant::NoLeaseGrace,
        World::Script(crate::clocks::a_lease_keeps_its_length_when_all_clocks_jump),
        1,
    );
}

/// Needs an auditor to read one list without a lock and then lock others, while another transaction
/// appends to both.
#[test]
fn readers_unvalidated_is_caught() {
    is_caught_from(4, Mutant::ReadersUnvalidated, World::Random(&[Kind::Heal]), 25);
}

/// Needs the leader's apply thread to hang until the child has a leader elsewhere.
#[test]
fn lease_kept_in_split_is_caught() {
    is_caught(Mutant::LeaseKeptInSplit, raw(&[Move::SplitThenMerge], &[Blow::SlowApply]), 10);
}

/// Needs a client with the parent's route to read a key that the child has changed elsewhere. Random
/// faults find that in about one seed of twenty.
#[test]
fn version_unchecked_is_caught() {
    is_caught(
        Mutant::VersionUnchecked,
        World::Script(b06::a_follower_that_lags_behind_a_split_serves_no_key_of_the_child),
        1,
    );
}

/// Needs the source's leader to renew its lease between Freeze and Absorb.
#[test]
fn frozen_serves_is_caught() {
    is_caught(
        Mutant::FrozenServes,
        raw(&[Move::SplitThenMerge], &[Blow::SlowApply, Blow::Strand]),
        10,
    );
}

/// Needs a crash to undo a split after the child has voted.
#[test]
fn child_log_reset_is_caught() {
    is_caught(
        Mutant::ChildLogReset,
        raw(&[Move::SplitThenMerge], &[Blow::Crash, Blow::PowerCut]),
        10,
    );
}

/// Needs a crash to undo a step that the Store cannot learn of again from its leader.
#[test]
fn parent_commit_volatile_is_caught() {
    is_caught_from(
        7,
        Mutant::ParentCommitVolatile,
        raw(&[Move::SplitThenMerge], &[Blow::Crash, Blow::PowerCut]),
        10,
    );
}

/// An empty replica under a parent is usually harmless: its snapshots are refused, and it restarts
/// after the split. It costs a replica if a crash has undone the split.
#[test]
fn newcomer_under_parent_is_caught() {
    is_caught(
        Mutant::NewcomerUnderParent,
        World::Script(b10::a_message_for_a_child_waits_until_its_split_is_applied_again),
        1,
    );
}

/// No replica is created under another, so both snapshots must reach a Store that has neither Region.
#[test]
fn overlap_unchecked_is_caught() {
    is_caught(
        Mutant::OverlapUnchecked,
        World::Script(b08::overlapping_snapshots_in_one_batch_are_not_both_installed),
        1,
    );
}

/// Needs a Store to miss Freeze, and then to apply Absorb.
#[test]
fn seal_by_majority_is_caught() {
    is_caught(Mutant::SealByMajority, raw(&[Move::SplitThenMerge], &[Blow::Strand]), 10);
}

/// Needs a crash to undo Absorb.
#[test]
fn source_log_forgotten_early_is_caught() {
    is_caught(Mutant::SourceLogForgottenEarly, raw(&[Move::SplitThenMerge], &[Blow::Crash]), 10);
}

/// Any merge removes a source before its target has absorbed it.
#[test]
fn source_removed_early_is_caught() {
    is_caught(Mutant::SourceRemovedEarly, raw(&[Move::SplitThenMerge], &[]), 10);
}

/// Needs the source to apply Cancel before its target applies Absorb.
#[test]
fn cancel_after_seal_is_caught() {
    is_caught(Mutant::CancelAfterSeal, raw(&[Move::SplitThenMerge], &[]), 10);
}

/// Needs a write that names the frozen epoch. Clients rarely learn it, and other epochs are rejected.
#[test]
fn writes_behind_freeze_is_caught() {
    is_caught(Mutant::WritesBehindFreeze, World::Script(b07::a_sealed_source_takes_no_write), 1);
}

/// Needs a read at the source, and a prewrite at a target that is led elsewhere, right after Absorb.
#[test]
fn max_ts_kept_in_merge_is_caught() {
    is_caught(
        Mutant::MaxTsKeptInMerge,
        World::Reshaped(Reshaping {
            txn: &[Move::Split],
            under_commits: 100,
            blows: &[Blow::Transfer],
            ..BUSY
        }),
        10,
    );
}

/// Needs a locked key to be split off, written at the child, and merged back in the same term.
#[test]
fn memory_locks_kept_is_caught() {
    is_caught(
        Mutant::MemoryLocksKept,
        World::Reshaped(Reshaping { under_commits: 100, ..BUSY }),
        10,
    );
}

#[test]
fn a_resolved_mark_that_passes_a_lock_is_caught() {
    is_caught(Mutant::MarkIgnoresLocks, World::Watched, 20);
}

#[test]
fn a_resolved_mark_that_passes_a_raw_write_is_caught() {
    is_caught(Mutant::MarkIgnoresRawWrites, World::Watched, 20);
}

#[test]
fn a_change_lost_in_a_split_is_caught() {
    is_caught(Mutant::ChildChangesSkipped, World::Watched, 40);
}

#[test]
fn a_change_lost_in_a_snapshot_is_caught() {
    is_caught(Mutant::SnapshotIsNoGap, World::Script(crate::changes::watch_across_a_snapshot), 1);
}

/// Needs a deletion to run out of time between two pages of one Region.
#[test]
fn deleted_pages_uncounted_is_caught() {
    is_caught(Mutant::DeletedPagesUncounted, World::RangeDeletions, 20);
}

/// Needs two runs of a job to cut a batch differently.
#[test]
fn loser_continues_is_caught() {
    is_caught_from(21, Mutant::LoserContinues, World::Jobs, 100);
}

/// Needs a run to end while it retries a write.
#[test]
fn checkpoint_before_write_is_caught() {
    is_caught(Mutant::CheckpointBeforeWrite, World::Jobs, 20);
}

/// Needs a job to fall further behind than versions are kept.
#[test]
fn no_job_barrier_is_caught() {
    is_caught(Mutant::NoJobBarrier, World::Jobs, 20);
}

/// Needs a batch to arrive after a later one.
#[test]
fn standby_takes_repeats_is_caught() {
    is_caught(Mutant::StandbyTakesRepeats, World::Jobs, 20);
}

/// PD moves the other leaders off a sick Store, but not its own.
#[test]
fn sick_leader_stays_is_caught() {
    is_caught(Mutant::SickLeaderStays, World::Script(sick::a_node_is_starved_of_cpu), 1);
}

/// Needs one of the equally slow Stores to notice its delay before the others do.
#[test]
fn peers_ignored_is_caught() {
    let script = sick::no_leader_moves_when_all_disks_are_slow;
    is_caught(Mutant::PeersIgnored, World::Script(script), 1);
}

/// Needs PD to balance the leaders before it has noticed that a Store is dead.
#[test]
fn silent_store_leads_is_caught() {
    is_caught(Mutant::SilentStoreLeads, World::Script(sick::no_leader_is_sent_to_a_dead_node), 1);
}

/// Needs a route that a node has not used since the Region's leader fell silent.
#[test]
fn ailing_store_asked_is_caught() {
    is_caught(Mutant::AilingStoreAsked, World::Script(sick::a_node_is_paused_for_good), 1);
}

/// Needs a client at one end of a cut link, and a leader at the other.
#[test]
fn no_relay_is_caught() {
    is_caught(Mutant::NoRelay, World::Script(sick::both_ends_of_a_cut_link_serve), 1);
}

/// Needs links that are too bad for a node to fetch its peers' notes.
#[test]
fn no_probation_is_caught() {
    is_caught(Mutant::NoProbation, World::Live(live::Kind::LossyLinks), 100);
}

/// Needs a Store that nobody reads from when its disk fails.
#[test]
fn no_test_read_is_caught() {
    is_caught(Mutant::NoTestRead, World::Live(live::Kind::SlowReads), 100);
}

/// Needs heartbeats that arrive although support does not.
#[test]
fn deserted_leader_heard_is_caught() {
    is_caught(Mutant::DesertedLeaderHeard, World::Live(live::Kind::SlowLinks), 100);
}

#[test]
fn whole_request_repeated_is_caught() {
    let script = far::a_lost_reply_is_an_unknown_outcome_and_only_a_read_is_repeated;
    is_caught(Mutant::WholeRequestRepeated, World::Script(script), 1);
}

#[test]
fn follower_index_without_lease_is_caught() {
    let script = far::a_leader_that_is_cut_off_gives_no_index_to_a_follower_read;
    is_caught(Mutant::FollowerIndexWithoutLease, World::Script(script), 1);
}

#[test]
fn records_not_adopted_is_caught() {
    let script = crate::homes::a_record_outlasts_the_homes_that_come_and_go;
    is_caught(Mutant::RecordsNotAdopted, World::Script(script), 1);
}

#[test]
fn newer_commit_overlooked_is_caught() {
    let script = crate::lanes::a_request_sees_what_any_node_has_acknowledged;
    is_caught(Mutant::NewerCommitOverlooked, World::Script(script), 1);
}
