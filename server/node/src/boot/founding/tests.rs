//! Tests of when an empty node creates a cluster.
use super::{Answer, Decision, NewNode, decide};

fn node(http: &str, creator: &str) -> NewNode {
    NewNode { http: http.to_owned(), creator: creator.to_owned() }
}

fn new(http: &str, creator: &str) -> Answer {
    Answer::New(node(http, creator))
}

fn silent() -> Answer {
    Answer::Unknown("timed out".to_owned())
}

/// Returns what `a` does if `b` is new, and the addresses of `c` give these answers.
fn first_hears(from_c: Vec<Answer>) -> Decision {
    decide(&node("a", "a"), &[("b", vec![new("b", "a")]), ("c", from_c)])
}

fn wait(why: &str) -> Decision {
    Decision::Wait(why.to_owned())
}

#[test]
fn the_first_node_creates_the_cluster_once_all_others_are_new() {
    assert_eq!(first_hears(vec![new("c", "a")]), Decision::Create);
    assert_eq!(first_hears(vec![silent(), new("c", "a")]), Decision::Create);
    assert_eq!(decide(&node("a", "a"), &[]), Decision::Create);
}

#[test]
fn a_silent_node_may_be_a_member() {
    assert_eq!(first_hears(vec![silent()]), wait("c: timed out"));
    assert_eq!(first_hears(Vec::new()), wait("c: it has no address"));
}

#[test]
fn one_member_outweighs_any_number_of_new_nodes() {
    assert_eq!(first_hears(vec![Answer::Member]), Decision::Join);
    assert_eq!(first_hears(vec![new("c", "a"), Answer::Member]), Decision::Join);
    let heard = [("a", vec![silent()]), ("c", vec![Answer::Member])];
    assert_eq!(decide(&node("b", "a"), &heard), Decision::Join);
}

#[test]
fn a_stale_name_does_not_let_one_node_answer_for_another() {
    assert_eq!(first_hears(vec![new("b", "a")]), wait("c: it advertises b"));
}

#[test]
fn only_the_node_that_all_lists_begin_with_creates_the_cluster() {
    assert_eq!(first_hears(vec![new("c", "c")]), wait("c: its --join begins with c"));
    let heard = [("a", vec![new("a", "a")]), ("c", vec![new("c", "a")])];
    assert_eq!(decide(&node("b", "a"), &heard), wait("a has not created it yet"));
}
