//! The bytes of responses. TiDB takes an empty one for the end of all responses.
use super::*;

#[test]
fn the_checksum_of_no_rows_has_its_zeros() {
    assert_eq!(run(105, Bytes::new(), Vec::new()).unwrap(), [0x08, 0, 0x10, 0, 0x18, 0]);
}
