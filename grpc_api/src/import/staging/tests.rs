//! Tests of the room that staged uploads may take.
use super::*;

#[test]
fn uploads_leave_room_for_their_rows_and_the_reserve() {
    let check = |reserve, staged, own| {
        check_room((1000, 100), reserve, staged, own).map_err(|error| error.code)
    };
    assert_eq!(check(10, 80, 80), Ok(()));
    assert_eq!(check(10, 81, 81), Err(Code::DiskFull));
    assert_eq!(check(10, 81, 40), Err(Code::ServerBusy));
    // The reserve is at most 2% of the disk.
    assert_eq!(check(5000, 60, 60), Ok(()));
}
