//! Writes files into a gzipped archive in the ustar format.
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::{self, Write};
use troupe_terminal::clock::unix_seconds;

const BLOCK: usize = 512;
/// The directory that holds all files.
const FOLDER: &str = "troupe-bundle";

/// An archive, or the first error in writing it.
pub(super) struct Tar<W: Write>(io::Result<GzEncoder<W>>);

impl<W: Write> Tar<W> {
    pub(super) fn new(output: W) -> Self {
        Self(Ok(GzEncoder::new(output, Compression::default())))
    }

    /// `name` has at most 100 bytes. [`Tar::finish`] reports any error.
    pub(super) fn add(&mut self, name: &str, contents: &[u8]) {
        let Ok(output) = &mut self.0 else { return };
        let padding = &[0; BLOCK][..contents.len().next_multiple_of(BLOCK) - contents.len()];
        let header = header(name, contents.len());
        let parts = [&header[..], contents, padding];
        if let Err(error) = parts.iter().try_for_each(|part| output.write_all(part)) {
            self.0 = Err(error);
        }
    }

    pub(super) fn finish(self) -> io::Result<W> {
        let mut output = self.0?;
        output.write_all(&[0; 2 * BLOCK])?;
        output.finish()
    }
}

fn header(name: &str, size: usize) -> [u8; BLOCK] {
    let (size, time) = (format!("{size:011o}"), format!("{:011o}", unix_seconds() as u64));
    // By offset: the name, mode, owner, group, size, time, checksum, type, format and directory.
    let fields = [
        (0, name),
        (100, "0000644"),
        (108, "0000000"),
        (116, "0000000"),
        (124, size.as_str()),
        (136, time.as_str()),
        (148, "        "),
        (156, "0"),
        (257, "ustar\x0000"),
        (345, FOLDER),
    ];
    let mut header = [0; BLOCK];
    for (at, text) in fields {
        header[at..at + text.len()].copy_from_slice(text.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    header
}
