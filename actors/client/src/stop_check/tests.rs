//! Tests which states of a Region keep node 1 from stopping.
use super::*;
use troupe_types::PeerRole::{DemotingVoter, IncomingVoter};
use troupe_types::{PeerRole, RegionId};

/// Parses voters such as `1 2 3b`: a Store, then letters for its standing and role.
fn group(region: u64, voters: &str) -> Group {
    let voter = |text: &str| {
        let standings =
            [('u', Standing::Unconfirmed), ('b', Standing::Behind), ('s', Standing::Stuck)];
        let standing = standings.into_iter().find(|(letter, _)| text.contains(*letter));
        let role =
            [('+', IncomingVoter), ('-', DemotingVoter)].into_iter().find(|it| text.contains(it.0));
        Voter {
            store: StoreId(text[..1].parse().unwrap()),
            role: role.map_or(PeerRole::Voter, |it| it.1),
            standing: standing.map_or(Standing::Current, |it| it.1),
        }
    };
    Group {
        voters: voters.split(' ').map(voter).collect(),
        regions: SomeRegions::one(RegionId(region)),
    }
}

/// Stores 1 and 6 are on node 1, and Store 8 is sick, and Store 9 has been removed.
fn findings(groups: Vec<Group>, absent: &[(u64, Cause)]) -> Findings {
    let nodes = (1..=8).map(|id| (StoreId(id), NodeId(if id == 6 { 1 } else { id }))).collect();
    let absent = absent.iter().map(|(store, cause)| (StoreId(*store), *cause)).collect();
    Findings { nodes, absent, sick: [StoreId(8)].into(), groups, ..Findings::default() }
}

/// Regression test: the answer was yes, and writes then failed with `DISK_FULL`.
#[test]
fn a_current_voter_on_a_full_disk_counts_only_for_the_placement_driver() {
    let is_safe = |region, full| {
        let findings = findings(vec![group(region, "1 2 3")], &[]);
        Findings { full: [StoreId(full)].into(), ..findings }.judge(NodeId(1)).is_safe()
    };
    assert_eq!([is_safe(7, 3), is_safe(7, 1), is_safe(1, 3)], [false, true, true]);
}

#[test]
fn a_node_is_needed_unless_a_current_majority_stays() {
    use Outlook::{CatchingUp, Lasting, Settling};
    let cases: &[(&str, Option<(u64, Cause)>, _)] = &[
        ("1 2 3", None, None),
        ("1b 2 3", None, None),
        ("1 2 3", Some((1, Cause::Stopping)), None),
        ("1 2 3 4 5b", None, None),
        ("2 3b 4b", None, None),
        ("1 2 3b", None, Some(CatchingUp)),
        ("6 2 3b", None, Some(CatchingUp)),
        ("1 2 3 4 5b", Some((4, Cause::Down)), Some(CatchingUp)),
        ("1 2 3u", None, Some(Settling)),
        ("1 2 3s", None, Some(Lasting)),
        ("1 2 8", None, Some(Lasting)),
        ("1 2 8b", None, Some(CatchingUp)),
        ("1 8 3b", None, Some(CatchingUp)),
        ("1 2 9", None, Some(Lasting)),
        ("1 2 3b", Some((3, Cause::Down)), Some(Lasting)),
        ("1 2 3b", Some((2, Cause::Stopping)), Some(Lasting)),
        ("1 2 3", Some((2, Cause::Stalled)), Some(Lasting)),
        ("1", None, Some(Lasting)),
        ("1 2", None, Some(Lasting)),
        ("1 6 2", None, Some(Lasting)),
        ("1 2 3- 4+", None, None),
        ("1 2 3- 4+b", None, Some(CatchingUp)),
        ("1 2 3-b 4+", None, Some(CatchingUp)),
    ];
    for (voters, absent, expected) in cases {
        let check = findings(vec![group(7, voters)], absent.as_slice()).judge(NodeId(1));
        assert_eq!((!check.is_safe()).then_some(check.outlook), *expected, "{voters} {absent:?}");
    }
}

#[test]
fn reasons_name_regions_and_nodes_with_the_placement_driver_first() {
    let groups = vec![group(9, "1"), group(8, "1 2 3b"), group(7, "6 4 3b"), group(1, "1 3b 5")];
    let check = findings(groups, &[(5, Cause::Down)]).judge(NodeId(1));
    let reasons: Vec<String> = check.obstacles.iter().map(Obstacle::to_string).collect();
    let expected = [
        "The Placement Driver would have no majority: Store 3 on node 3 is still catching up, and Store 5 on \
         node 5 does not respond.",
        "Region 7 and 1 more would have no majority: Store 3 on node 3 is still catching up.",
        "Region 9 would have no majority: too few voters are on other nodes.",
    ];
    assert_eq!(
        (reasons, check.outlook),
        (expected.map(String::from).to_vec(), Outlook::CatchingUp)
    );
}

#[test]
fn a_gap_makes_the_answer_unknown_and_is_worth_a_wait_only_while_all_others_run() {
    for (absent, outlook) in [(1, Outlook::Settling), (2, Outlook::Lasting)] {
        let findings = findings(vec![group(7, "1 3 4")], &[(absent, Cause::Stopping)]);
        let check = Findings { gap: Some("No leader".to_owned()), ..findings }.judge(NodeId(1));
        assert_eq!((check.is_safe(), check.obstacles.len(), check.outlook), (false, 0, outlook));
    }
}
