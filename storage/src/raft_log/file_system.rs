//! The Raft log's file system layer, which counts I/O and aborts the process when a sync fails.
//!
//! When a sync fails, raft-engine panics in the write group's leader but returns `Ok` to the other
//! writers, so unwinding would acknowledge lost entries. A failed sync therefore aborts inside
//! [`Handle::sync`], before raft-engine sees the error. It is never retried, because the kernel may
//! have dropped the dirty pages.
//!
//! The only failure passed on is a full disk. An error containing `nospace` makes raft-engine undo
//! the write and retry once in a new file. If even that file's header does not fit, raft-engine
//! abandons it and continues with the old file. Recovery would then treat the abandoned file as the
//! last one and report the old file's trailing zeros, which are normal in a last file, as
//! corruption. A file without a header is therefore removed immediately.
//!
//! This layer also prevents recovery from truncating synced data (see [`super::synced`]), and from
//! keeping a torn write (see [`super::torn`]). Encryption lies below all of that (see [`encrypted`]).
use super::synced::{SyncedEnds, place_of};
use super::torn::first_torn_block;
use crate::encryption::Encryption;
use crate::error::{SEE_DAMAGED, is_disk_full};
use crate::failure::abort_process;
use descriptor::Descriptor;
use encrypted::{Content, Segments};
use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};
use std::io::{Error, ErrorKind, Read, Result, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

mod descriptor;
mod encrypted;

type InnerHandle = <DefaultFileSystem as FileSystem>::Handle;
type InnerReader = <DefaultFileSystem as FileSystem>::Reader;
type InnerWriter = <DefaultFileSystem as FileSystem>::Writer;

/// I/O counters and fault injection for one Raft log. Shared with tests.
#[derive(Debug, Default)]
pub struct DiskWatch {
    syncs: AtomicU64,
    bytes_written: AtomicU64,
    bytes_read: AtomicU64,
    fail_sync: AtomicBool,
    fail_next_sync: AtomicBool,
    fail_write: AtomicBool,
    disk_full: AtomicBool,
}

impl DiskWatch {
    /// Returns the number of fdatasync calls so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes written to the file system so far.
    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes read from the file system so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// Makes all subsequent syncs fail, which aborts the process.
    pub fn fail_syncs(&self) {
        self.fail_sync.store(true, Ordering::SeqCst);
    }

    /// Makes only the next sync fail, which aborts the process.
    pub fn fail_next_sync(&self) {
        self.fail_next_sync.store(true, Ordering::SeqCst);
    }

    fn fails_this_sync(&self) -> bool {
        self.fail_next_sync.swap(false, Ordering::SeqCst) || self.fail_sync.load(Ordering::SeqCst)
    }

    /// Makes all subsequent writes fail, which aborts the process.
    pub fn fail_writes(&self) {
        self.fail_write.store(true, Ordering::SeqCst);
    }

    /// Sets whether writes fail as if the disk were full.
    pub fn set_disk_full(&self, full: bool) {
        self.disk_full.store(full, Ordering::SeqCst);
    }
}

/// A raft-engine file system that aborts on a failed sync, or on a write error other than a full disk.
pub struct AbortingFileSystem {
    inner: DefaultFileSystem,
    watch: Arc<DiskWatch>,
    synced: Arc<SyncedEnds>,
    encryption: Encryption,
    /// True until the log is open. After that, raft-engine opens a file only to recycle it.
    is_recovering: AtomicBool,
}

impl AbortingFileSystem {
    /// Creates the file system for the log in `dir`, reporting to `watch`.
    ///
    /// # Errors
    /// Fails if the `SYNCED` file cannot be opened.
    pub fn new(dir: &Path, watch: Arc<DiskWatch>) -> Result<Self> {
        let (synced, encryption) = (Arc::new(SyncedEnds::open(dir)?), Encryption::default());
        Ok(Self { inner: DefaultFileSystem, watch, synced, encryption, is_recovering: true.into() })
    }

    /// Makes it encrypt new files, and plain ones when it opens them, if `encryption` is on.
    #[must_use]
    pub(super) fn with_encryption(self, encryption: &Encryption) -> Self {
        Self { encryption: encryption.clone(), ..self }
    }

    /// Call once raft-engine has opened the log.
    pub(super) fn end_recovery(&self) {
        self.is_recovering.store(false, Ordering::SeqCst);
    }

    pub(super) fn synced(&self) -> Arc<SyncedEnds> {
        self.synced.clone()
    }

    fn wrap(
        &self,
        inner: InnerHandle,
        segments: Segments,
        path: &Path,
        permission: Permission,
    ) -> WatchedHandle {
        let (watch, synced) = (Arc::clone(&self.watch), Arc::clone(&self.synced));
        let file = WatchedFile { path: path.to_path_buf(), watch, synced, end: Arc::default() };
        WatchedHandle { descriptor: Descriptor::new(inner), segments, file, permission }
    }
}

impl FileSystem for AbortingFileSystem {
    type Handle = WatchedHandle;
    type Reader = WatchedReader;
    type Writer = WatchedWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<Self::Handle> {
        self.synced.forget(path.as_ref());
        let inner = self.inner.create(&path)?;
        Ok(self.wrap(
            inner,
            Segments::empty(&self.encryption),
            path.as_ref(),
            Permission::ReadWrite,
        ))
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<Self::Handle> {
        // Any other file is a spare one, which raft-engine is about to delete.
        let segments = match place_of(path.as_ref()) {
            Some(_) => Segments::load(path.as_ref(), &self.encryption)?,
            None => Segments::empty(&self.encryption),
        };
        let inner = self.inner.open(&path, permission)?;
        let handle = self.wrap(inner, segments, path.as_ref(), permission);
        handle.file.check_end(handle.file_size()?)?;
        if permission == Permission::ReadWrite {
            if self.is_recovering.load(Ordering::SeqCst) {
                handle.drop_torn_write()?;
            }
            // This is the log's newest file. Its contents are treated as durable, but a killed
            // process may have left unsynced writes in it. Older files were synced when closed.
            handle.sync()?;
        }
        Ok(handle)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        self.synced.release(path.as_ref())?;
        self.inner.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, src_path: P, dst_path: P) -> Result<()> {
        self.synced.release(src_path.as_ref())?;
        self.synced.forget(dst_path.as_ref());
        self.inner.rename(src_path, dst_path)
    }

    fn new_reader(&self, handle: Arc<Self::Handle>) -> Result<Self::Reader> {
        let inner = handle.segments.content(self.inner.new_reader(handle.inner()?)?)?;
        Ok(WatchedReader { inner, watch: Arc::clone(&handle.file.watch) })
    }

    fn new_writer(&self, handle: Arc<Self::Handle>) -> Result<Self::Writer> {
        let inner = handle.segments.content(self.inner.new_writer(handle.inner()?)?)?;
        Ok(WatchedWriter { inner, file: handle.file.clone(), position: 0 })
    }
}

#[derive(Clone)]
struct WatchedFile {
    path: PathBuf,
    watch: Arc<DiskWatch>,
    synced: Arc<SyncedEnds>,
    /// End offset of the last write, or 0 if nothing was written since the file was opened.
    end: Arc<AtomicU64>,
}

impl WatchedFile {
    fn abort_process(&self, what: &str, error: &Error) -> ! {
        abort_process(&format!("{what} of {} failed: {error}", self.path.display()))
    }

    /// Fails if the file is known to have been synced beyond `end`.
    fn check_end(&self, end: usize) -> Result<()> {
        let synced = self.synced.end_of(&self.path);
        if end as u64 >= synced {
            return Ok(());
        }
        let detail = format!(
            "raft log file {} is damaged at byte {end}, but {synced} bytes had been synced: confirmed entries \
             or votes are lost; replace this Store. {SEE_DAMAGED}",
            self.path.display()
        );
        Err(Error::new(ErrorKind::InvalidData, detail))
    }

    /// Removes the file and syncs its directory.
    fn remove(&self) {
        let folder = self.path.parent().unwrap_or(Path::new("."));
        let removed =
            std::fs::remove_file(&self.path).and_then(|()| std::fs::File::open(folder)?.sync_all());
        if let Err(error) = removed {
            self.abort_process("removal", &error);
        }
    }
}

/// An open file of the Raft log.
pub struct WatchedHandle {
    descriptor: Descriptor,
    segments: Segments,
    file: WatchedFile,
    permission: Permission,
}

impl WatchedHandle {
    fn inner(&self) -> Result<Arc<InnerHandle>> {
        self.descriptor.get(&self.file.path, self.permission)
    }

    /// Truncates the file at the first block with damaged entries that is not known to be synced.
    fn drop_torn_write(&self) -> Result<()> {
        let WatchedFile { path, synced, .. } = &self.file;
        let mut content = self.segments.content(std::fs::File::open(path)?)?;
        let torn = first_torn_block(&mut content, synced.end_of(path))?;
        let Some(offset) = torn else { return Ok(()) };
        tracing::warn!(path = %path.display(), offset, "dropping a torn write from the Raft log");
        self.truncate(offset as usize)
    }
}

impl Handle for WatchedHandle {
    fn truncate(&self, offset: usize) -> Result<()> {
        // During recovery, raft-engine truncates corrupt tails even in files other than the last.
        // Those entries were durable, so truncating would lose them.
        if self.permission == Permission::ReadOnly {
            let path = self.file.path.display();
            return Err(Error::new(
                ErrorKind::InvalidData,
                format!("{path} is damaged at byte {offset} and later files follow it"),
            ));
        }
        self.file.check_end(offset)?;
        self.inner()?
            .truncate(self.segments.header_bytes() + offset)
            .or_else(|error| self.file.abort_process("truncation", &error))
    }

    fn file_size(&self) -> Result<usize> {
        Ok(self.inner()?.file_size()?.saturating_sub(self.segments.header_bytes()))
    }

    fn sync(&self) -> Result<()> {
        let end = self.file.end.load(Ordering::SeqCst);
        let result = if self.file.watch.fails_this_sync() {
            Err(Error::other("injected failure"))
        } else {
            self.inner().and_then(|file| file.sync())
        };
        match result {
            Ok(()) => {
                self.file.watch.syncs.fetch_add(1, Ordering::Relaxed);
                if end > 0 {
                    self.file.synced.note(&self.file.path, end);
                }
                Ok(())
            }
            Err(error) => self.file.abort_process("sync", &error),
        }
    }
}

/// Reads a file of the Raft log.
pub struct WatchedReader {
    inner: Content<InnerReader>,
    watch: Arc<DiskWatch>,
}

impl Read for WatchedReader {
    fn read(&mut self, buf: &mut [u8]) -> Result<usize> {
        let read = self.inner.read(buf)?;
        self.watch.bytes_read.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

impl Seek for WatchedReader {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.inner.seek(to)
    }
}

/// Writes a file of the Raft log.
pub struct WatchedWriter {
    inner: Content<InnerWriter>,
    file: WatchedFile,
    /// Offset of the next write. 0 means that the file has no header yet.
    position: u64,
}

impl Write for WatchedWriter {
    fn write(&mut self, buf: &[u8]) -> Result<usize> {
        let watch = &self.file.watch;
        let result = if watch.disk_full.load(Ordering::SeqCst) {
            Err(Error::from(ErrorKind::StorageFull))
        } else if watch.fail_write.load(Ordering::SeqCst) {
            Err(Error::other("injected failure"))
        } else {
            self.inner.write(buf)
        };
        match result {
            Ok(written) => {
                watch.bytes_written.fetch_add(written as u64, Ordering::Relaxed);
                self.position += written as u64;
                self.file.end.store(self.position, Ordering::SeqCst);
                Ok(written)
            }
            Err(error) if is_disk_full(&error) => {
                if self.position == 0 {
                    self.file.remove();
                }
                Err(Error::new(error.kind(), "nospace"))
            }
            Err(error) => self.file.abort_process("write", &error),
        }
    }

    fn flush(&mut self) -> Result<()> {
        self.inner.flush()
    }
}

impl Seek for WatchedWriter {
    fn seek(&mut self, to: SeekFrom) -> Result<u64> {
        self.position = self.inner.seek(to)?;
        self.file.end.store(self.position, Ordering::SeqCst);
        Ok(self.position)
    }
}

impl WriteExt for WatchedWriter {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        self.inner.truncate(offset).or_else(|error| self.file.abort_process("truncation", &error))
    }

    fn allocate(&mut self, offset: usize, size: usize) -> Result<()> {
        // This is only an optimisation: raft-engine logs a failure and continues.
        self.inner.allocate(offset, size)
    }
}

#[cfg(test)]
mod tests;
