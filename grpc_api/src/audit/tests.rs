//! Tests which parts of a path reach the audit log.
use super::shown_path;

#[test]
fn a_path_is_shown_up_to_its_first_unknown_part() {
    for (path, shown) in [
        ("/tikvpb.Tikv/UnsafeDestroyRange", "/tikvpb.Tikv/UnsafeDestroyRange"),
        ("/pd/api/v1/config/placement-rule", "/pd/api/v1/config/placement-rule"),
        ("/pd/api/v1/region/key/store", "/pd/api/v1/region/…"),
        ("/tikvpb.Tikv/secret", "/tikvpb.Tikv/…"),
        ("/secret/status", "/…"),
    ] {
        assert_eq!(shown_path(path), shown);
    }
}
