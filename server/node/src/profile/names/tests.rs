//! Tests of the names in a profile.
use super::label;

/// Regression: a heap profile blamed `to_vec` instead of its caller.
#[test]
fn the_standard_library_is_hidden_even_without_line_tables() {
    assert_eq!(label("<T as alloc::slice::ConvertVec>::to_vec", None), None);
    assert!(label("<T as serde::Serialize>::serialize", None).is_some());
}
