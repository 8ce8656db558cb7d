//! Removes one rule of the protocol at a time, and expects the adversary or a script to notice.
use super::links::a_leader_that_gets_no_answers_is_replaced;
use super::scripts::*;
use troupe_storage::mutants::{Mutant, plant};
use troupe_tests::leases::lasting;
use troupe_tests::leases::random::{self, Kind};
use troupe_tests::sim::run::catch_quietly;

/// Returns the message that `test` fails with while `mutant` is planted.
fn failure(mutant: Mutant, test: impl FnOnce()) -> Option<String> {
    plant(Some(mutant));
    let result = catch_quietly(test);
    plant(None);
    result.err()
}

/// Returns the seed that last caught a rare mutant. Trying it first only saves time.
fn lucky_seed(mutant: Mutant) -> Option<u64> {
    use Mutant::*;
    Some(match mutant {
        CampaignDoesNotFree => 281,
        EpochNotRaised => 213,
        LeaseReturns => 912,
        NoRelease => 206,
        NoSilence => 671,
        PledgeByStore => 444,
        PledgeOfOldTerm => 117,
        PledgedVotes => 861,
        WithdrawalNotSynced => 463,
        _ => return None,
    })
}

/// Returns whether no seed of `run` makes `mutant` fail with a message that starts with `expected`.
fn survives(mutant: Mutant, run: impl Fn(u64), expected: &str) -> bool {
    let is_caught =
        |seed: &u64| failure(mutant, || run(*seed)).is_some_and(|it| it.starts_with(expected));
    let seed = lucky_seed(mutant).into_iter().chain(1..=super::SEEDS).find(is_caught);
    println!("{mutant:?} is caught at seed {seed:?}");
    seed.is_none()
}

#[test]
fn random_faults_find_stale_reads() {
    use Mutant::*;
    let mutants = [
        CountedFromReceipt,
        NoClockMargin,
        EpochNotRaised,
        OldEpochGranted,
        PromiseForgotten,
        LengthNotStored,
        SupportIsEnough,
        PledgeNotSynced,
        PledgedVotes,
        PledgedCampaigns,
        NoopSkipped,
        TransferKeepsLease,
        LeaseReturns,
        VotedMeansLed,
        BothLeases,
        WithdrawalNotSynced,
    ];
    let survivors =
        mutants.into_iter().filter(|it| survives(*it, |seed| random::run(seed, &[]), "stale read"));
    assert_eq!(survivors.collect::<Vec<_>>(), []);
}

/// These need several faults in a row, which is rare unless a run has few kinds.
#[test]
fn random_faults_of_chosen_kinds_find_more() {
    use {Kind::*, Mutant::*};
    let (stale, stuck) = ("stale read", "no progress");
    let hunts: [(Mutant, &[Kind], &str); 7] = [
        (PledgeOfOldTerm, &[CutAppends, Transfer, RepeatMessages, RepeatMessages, Isolate], stale),
        (PledgeByStore, &[CutSupport, ReplaceReplica, Isolate], stale),
        (LeaseOutlivesMembers, &[SwapMembers, Network, Isolate, Heal], stale),
        (NoSilence, &[Restart, Network, Write], stale),
        (PledgeUnasked, &[Restart, Network, CutSupport, Isolate], stale),
        (NoReminder, &[], stuck),
        (LaggardForgotten, &[], stuck),
    ];
    let survivors =
        hunts.into_iter().filter(|it| survives(it.0, |seed| random::run(seed, it.1), it.2));
    assert_eq!(survivors.map(|it| it.0).collect::<Vec<_>>(), []);
}

#[test]
fn lasting_faults_find_what_costs_availability() {
    use Mutant::*;
    let (stuck, woken) = ("no progress", "needless wake");
    let hunts = [
        (PledgeWithoutSupport, stuck),
        (CampaignDoesNotFree, stuck),
        (NoRelease, stuck),
        (HungDiskLeads, stuck),
        (DeafLeaderSupported, stuck),
        (LapsedLeaderSleeps, stuck),
        (WithdrawnEarly, woken),
        (MissedAlone, woken),
        (NoOrder, stuck),
    ];
    let survivors = hunts.into_iter().filter(|it| survives(it.0, lasting::run, it.1));
    assert_eq!(survivors.map(|it| it.0).collect::<Vec<_>>(), []);
}

#[test]
fn scripts_find_the_others() {
    use Mutant::*;
    let (stale, stuck, costly) = ("stale read", "no progress", "assertion");
    let scripts: [(Mutant, fn(), &str); 23] = [
        (WithdrawalNotSynced, a_withdrawal_that_a_crash_may_undo_frees_no_vote, stale),
        (PledgeOfOldTerm, a_late_pledge_of_an_earlier_term_does_not_count, stale),
        (PledgeByStore, a_new_replica_does_not_inherit_the_pledge_of_its_predecessor, stale),
        (PledgeUnasked, nobody_pledges_to_a_leader_with_a_timed_lease, stale),
        (NoSilence, a_restart_does_not_cut_a_timed_lease_short, stale),
        (ClockReadBefore, a_pause_during_a_read_ends_the_lease, stale),
        (PledgeEndsWithTerm, a_pledge_outlives_a_rise_of_the_term, stale),
        (LateVoteRequestFrees, a_late_vote_request_of_the_leader_frees_nobody, stale),
        (ReleaseWithoutTerm, a_late_release_of_an_earlier_term_frees_nobody, stale),
        (HalfOfJoint, a_joint_configuration_needs_both_halves_for_a_lease, stale),
        (LeaseOutlivesMembers, former_voters_do_not_count_towards_a_lease, stale),
        (CampaignDoesNotFree, the_campaign_of_a_former_leader_frees_its_voters, stuck),
        (NoRelease, a_leader_that_steps_down_releases_its_voters, stuck),
        (NoReminder, a_follower_that_forgot_the_commit_index_asks_for_it, stuck),
        (HungDiskLeads, a_leader_with_a_stuck_disk_is_replaced, stuck),
        (DeafLeaderSupported, a_leader_that_gets_no_answers_is_replaced, stuck),
        (
            LapsedLeaderSleeps,
            a_leader_without_a_majority_frees_the_voter_that_it_still_reaches,
            stuck,
        ),
        (LaggardForgotten, a_follower_that_was_cut_off_catches_up, stuck),
        (WithdrawnEarly, one_cut_link_wakes_nobody, costly),
        (MissedAlone, one_cut_link_wakes_nobody, costly),
        (SuccessorAwaited, voters_campaign_soon_if_their_leader_lets_go_without_a_successor, ""),
        (SuccessorDisturbed, a_transfer_on_slow_disks_takes_one_election, ""),
        (NoOrder, a_dead_leader_is_replaced_in_one_election, ""),
    ];
    let passes = |(mutant, script, expected): &(Mutant, fn(), &str)| {
        let failure = failure(*mutant, script);
        println!("{mutant:?}: {failure:?}");
        !failure.is_some_and(|it| it.starts_with(expected))
    };
    assert_eq!(scripts.into_iter().filter(passes).map(|it| it.0).collect::<Vec<_>>(), []);
}
