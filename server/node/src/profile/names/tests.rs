//! Tests of the names in a profile.
use super::label;

/// Regression: a heap profile blamed `to_vec` instead of its caller.
#[test]
fn the_standard_library_is_hidden_even_without_line_tables() {
    assert_eq!(label("<T as alloc::slice::ConvertVec>::to_vec", None), None);
    assert_eq!(label("<u8 as <[_]>::to_vec_in::ConvertVec>::to_vec::<Global>", None), None);
    assert!(label("<T as serde::Serialize>::serialize", None).is_some());
}

#[test]
fn a_function_with_a_file_is_named_without_its_types() {
    for name in ["step<a::B>", "<a::B<fn() -> u8>>::step::<c::D>"] {
        let found = label(name, Some("actors/replica/src/core.rs".as_ref()));
        assert_eq!(found.as_deref(), Some("step (replica/src/core.rs)"));
    }
}
