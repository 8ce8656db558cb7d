//! Tests of what a recording keeps of an entry.
use super::*;
use raft::eraftpb::EntryType::{EntryConfChangeV2, EntryNormal};

#[test]
fn only_large_writes_are_left_out() {
    for (entry_type, length, replayed) in
        [(EntryNormal, 1024, 7), (EntryNormal, 1025, 0), (EntryConfChangeV2, 1025, 7)]
    {
        let message = |byte| {
            let data = vec![byte; length].into();
            let entry = Entry { entry_type, index: 5, data, ..Entry::default() };
            Message { commit: 4, entries: vec![entry].into(), ..Message::default() }
        };
        assert_eq!(Message::from_plain(message(7).to_plain()), Some(message(replayed)));
    }
}
