//! Tests of read rounds against Regions that reply as a Store does.
use super::{Group, MAX_CONCURRENT_COMMANDS, Quota, Round, Rounds};
use std::collections::VecDeque;
use troupe_types::command::SMALL_READ;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// Reads the longest prefix of `keys` whose values fit in `quota`.
fn answer(values: &[u64], mut keys: Vec<usize>, quota: Quota) -> Group<u64> {
    let mut left = quota.bytes;
    let fits = |key: &&usize| {
        let less = left.checked_sub(values[**key]);
        left = less.unwrap_or(left);
        less.is_some()
    };
    let count = keys.iter().take_while(fits).count();
    if count == 0 {
        return Group::too_long(values[keys[0]], keys);
    }
    let mut read = Group::unread(keys.split_off(count));
    read.is_full = !read.left.is_empty();
    keys.into_iter().for_each(|key| read.add(key, Some(values[key]), values[key]));
    read
}

/// Reads all `values` from Regions of `region` keys each. Returns the size of each large round.
fn run(values: &[u64], region: usize, room: u64) -> Option<Vec<u64>> {
    let (mut rounds, mut large) = (Rounds::new(values.len(), room), Vec::new());
    while let Some((keys, is_large)) = rounds.next_keys() {
        let mut regions: Vec<Vec<usize>> = vec![Vec::new(); values.len().div_ceil(region)];
        keys.into_iter().for_each(|key| regions[key / region].push(key));
        regions.retain(|keys| !keys.is_empty());
        let Round { groups, quota, bytes } = rounds.begin(VecDeque::from(regions), is_large);
        assert!(
            groups.len() <= MAX_CONCURRENT_COMMANDS && quota.bytes * groups.len() as u64 <= bytes
        );
        if is_large {
            large.push(bytes);
        }
        for group in groups {
            if !rounds.record(answer(values, group, quota)) {
                return None;
            }
        }
        assert!(rounds.bytes() <= room);
    }
    assert!(rounds.into_rows().into_iter().eq(values.iter().copied().map(Some)));
    Some(large)
}

#[test]
fn small_values_need_no_large_round() {
    assert_eq!(run(&[100; 1000], 100, 32 * MIB), Some(vec![]));
    assert_eq!(run(&[20 * KIB; 40], 1, 32 * MIB), Some(vec![]));
    assert_eq!(run(&[], 1, 32 * MIB), Some(vec![]));
}

/// Regression: every large round reserved memory for the largest possible read.
#[test]
fn a_large_round_requests_the_estimated_size_of_its_values() {
    assert_eq!(run(&[300 * KIB], 1, 32 * MIB), Some(vec![300 * KIB]));
    assert_eq!(run(&[MIB; 10], 4, 32 * MIB), Some(vec![10 * MIB, 2 * MIB]));
    assert_eq!(run(&[10, 300 * KIB, 10], 3, 32 * MIB), Some(vec![SMALL_READ, 600 * KIB]));
}

#[test]
fn reads_succeed_exactly_up_to_the_byte_budget() {
    for region in [1, 3, 50] {
        let mut values: Vec<u64> = (0..50).map(|i| (i * 37 % 11) * 20 * KIB).collect();
        let all = values.iter().sum();
        assert!(run(&values, region, all).is_some(), "{region}");
        values[7] += 1;
        assert_eq!(run(&values, region, all), None, "{region}");
    }
}
