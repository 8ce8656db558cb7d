//! Checks the segments against a plain file, under any mix of rewrites, restarts and failed writes.
use super::*;
use crate::encryption::tests::{encrypted_folder, new_data_key};
use proptest::prelude::*;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;

/// A file that remembers each block of keystream that it has seen.
struct Observed<'a> {
    file: File,
    seen: &'a RefCell<HashSet<[u8; 15]>>,
    fails: &'a Cell<bool>,
}

impl Write for Observed<'_> {
    fn write(&mut self, data: &[u8]) -> Result<usize> {
        if self.file.stream_position()? >= HEADER_BYTES as u64 {
            for block in data.as_chunks::<16>().0 {
                let is_new = self.seen.borrow_mut().insert(*block.last_chunk().unwrap());
                assert!(is_new, "a keystream was used twice");
            }
        }
        if self.fails.get() {
            self.file.write_all(&data[..data.len() / 2])?;
            return Err(ErrorKind::StorageFull.into());
        }
        self.file.write(data)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

impl Seek for Observed<'_> {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.file.seek(to)
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(usize),
    FailToWrite(usize),
    GoBack(usize),
    Restart,
    Rotate,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..5_usize).prop_map(Step::Write),
        1 => (1..5_usize).prop_map(Step::FailToWrite),
        2 => (1..8_usize).prop_map(Step::GoBack),
        1 => Just(Step::Restart),
        1 => Just(Step::Rotate),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..Default::default() })]

    #[test]
    fn no_keystream_is_used_twice_and_all_is_read_back(steps in prop::collection::vec(step(), 1..40)) {
        let (encryption, dir) = encrypted_folder();
        let (path, seen, fails) = (dir.path().join("log"), RefCell::default(), Cell::new(false));
        let open = || File::options().read(true).write(true).create(true).truncate(false).open(&path).unwrap();
        let start = || {
            let file = Observed { file: open(), seen: &seen, fails: &fails };
            Segments::load(&path, &encryption).unwrap().content(file).unwrap()
        };
        let (mut writer, mut model) = (start(), Vec::new());
        for (number, step) in (1..).zip(steps) {
            // Only the first byte of a block is content, so the others show the keystream.
            let blocks = |count| [&[number][..], &[0; 15]].concat().repeat(count);
            fails.set(matches!(step, Step::FailToWrite(_)));
            match step {
                Step::Write(count) => {
                    writer.write_all(&blocks(count)).unwrap();
                    model.extend(blocks(count));
                }
                Step::FailToWrite(count) => prop_assert!(writer.write_all(&blocks(count)).is_err()),
                Step::GoBack(count) => model.truncate(model.len().saturating_sub(16 * count)),
                Step::Restart => writer = start(),
                Step::Rotate => new_data_key(&encryption),
            }
            writer.seek(SeekFrom::Start(model.len() as u64)).unwrap();
            for segments in [writer.segments.clone(), Segments::load(&path, &encryption).unwrap()] {
                let (mut reader, from) = (segments.content(open()).unwrap(), model.len() / 3);
                reader.seek(SeekFrom::Start(from as u64)).unwrap();
                prop_assert_eq!(read_head(reader, model.len() - from).unwrap(), &model[from..]);
            }
        }
    }
}

/// A power failure may keep the first sector of a recycled file's new header, and the rest of the old one.
#[test]
fn the_slots_of_an_earlier_header_are_ignored() {
    let (encryption, dir) = encrypted_folder();
    let path = dir.path().join("log");
    let write = |offset| {
        let file = File::options().write(true).create(true).truncate(false).open(&path).unwrap();
        let mut content = Segments::load(&path, &encryption).unwrap().content(file).unwrap();
        content.seek(SeekFrom::Start(offset)).and_then(|_| content.write_all(b"text")).unwrap();
        std::fs::read(&path).unwrap()
    };
    write(0);
    let (old, mut new) = (write(2), write(0));
    new[MARK_BYTES + SLOT_BYTES..HEADER_BYTES]
        .copy_from_slice(&old[MARK_BYTES + SLOT_BYTES..HEADER_BYTES]);
    std::fs::write(&path, new).unwrap();
    let content = Segments::load(&path, &encryption).unwrap().content(File::open(&path).unwrap());
    assert_eq!(read_head(content.unwrap(), 4).unwrap(), b"text");
}
