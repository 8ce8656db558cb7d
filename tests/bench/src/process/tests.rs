//! Tests for parsing kernel statistics and sampling the current process.
use super::{OWN_TICKS, Usage, field, parse_stolen, sectors_written, ticks_at};

#[test]
fn cpu_time_is_parsed_after_a_name_with_spaces_and_parentheses() {
    let stat = "17 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 250 75 0 0 20 0 9 0 1 2 3";
    assert_eq!(ticks_at(stat, OWN_TICKS), Some((250, 75)));
    assert_eq!(ticks_at("17 no name", OWN_TICKS), None);
}

#[test]
fn fields_are_found_by_their_whole_name() {
    let text = "nonvoluntary_ctxt_switches:\t3\nvoluntary_ctxt_switches:\t40\nVmRSS:\t  12 kB\n";
    assert_eq!(field(text, "voluntary_ctxt_switches:"), Some(40));
    assert_eq!(field(text, "VmRSS:"), Some(12));
    assert_eq!(field(text, "VmSwap:"), None);
}

#[test]
fn usage_is_sampled_and_only_counters_are_subtracted() {
    let now = Usage::of(std::process::id()).expect("this process is running");
    assert!(now.memory_bytes > 1 << 20 && now.context_switches > 0, "{now:?}");
    let before = Usage { user_us: 5, system_us: 1, ..Usage::default() };
    let after = Usage { user_us: 9, system_us: 3, memory_bytes: 7, ..Usage::default() };
    let since = Usage { user_us: 4, system_us: 2, memory_bytes: 7, ..Usage::default() };
    assert_eq!(after.since(before), since);
}

#[test]
fn sectors_written_is_the_seventh_field_of_disk_stat() {
    let stat = "  100  1  2000  30    400  5  60007  80  0  90  110  0  0  0  0  0  0\n";
    assert_eq!(sectors_written(stat), Some(60_007));
    assert_eq!(sectors_written("1 2 3"), None);
}

#[test]
fn stolen_time_is_the_eighth_field_and_guest_time_is_not_counted_twice() {
    assert_eq!(parse_stolen("cpu  10 0 20 50 0 0 0 20 5 0\ncpu0 1 2"), Some((20, 100)));
    assert_eq!(parse_stolen("cpu  10 0 20 50"), None);
}
