//! Numbered files in a folder or an object store.
//!
//! A file is created once and never replaced. So if two runs of a job overlap, each batch has one winner.
use crate::buckets::unavailable;
use crate::format::MAX_FILE_BYTES;
use crate::names::below;
use crate::{Outside, Result, fail, staging};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, TryStreamExt, future};
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::{Code, UnixMillis};

/// The name of a file has ten digits.
const MAX_FILES: u64 = 10_000_000_000;

pub(crate) struct Location {
    pub name: String,
    pub store: Arc<dyn ObjectStore>,
    folder: Path,
    extension: &'static str,
    /// Saves writing each file twice.
    lacks_links: AtomicBool,
}

impl Location {
    /// Opens a URL or a folder.
    pub(crate) fn open(name: &str, outside: &dyn Outside, extension: &'static str) -> Result<Self> {
        let name = name.strip_suffix('/').unwrap_or(name);
        let (store, folder) = outside.store(name)?;
        Ok(Self::new(name.to_owned(), store.into(), folder, extension))
    }

    /// Opens the directory that holds this node's folders.
    pub(crate) fn directory(outside: &dyn Outside, extension: &'static str) -> Result<Self> {
        Ok(Self::new(String::new(), outside.directory()?.into(), Path::default(), extension))
    }

    fn new(
        name: String,
        store: Arc<dyn ObjectStore>,
        folder: Path,
        extension: &'static str,
    ) -> Self {
        Self { name, store, folder, extension, lacks_links: false.into() }
    }

    /// Opens a folder below this one.
    pub(crate) fn child(&self, path: &str) -> Self {
        let name = format!("{}/{path}", self.name).trim_start_matches('/').to_owned();
        Self::new(name, self.store.clone(), below(&self.folder, path), self.extension)
    }

    pub(crate) async fn children(&self) -> Result<Vec<Self>> {
        let listing = self.store.list_with_delimiter(Some(&self.folder)).await;
        let folders = listing.map_err(|error| unavailable(&self.name, &error))?.common_prefixes;
        Ok(folders.iter().filter_map(|it| Some(self.child(it.filename()?))).collect())
    }

    pub(crate) fn file_name(&self, number: u64) -> String {
        format!("{number:010}.{}", self.extension)
    }

    fn path(&self, number: u64) -> Path {
        below(&self.folder, &self.file_name(number))
    }

    fn staging(&self) -> Path {
        below(&self.folder, ".staging")
    }

    /// Consoles and tools mark a folder with an object of its name, or with an empty one inside it.
    fn is_content(&self, file: &ObjectMeta) -> bool {
        let is_marker = file.location == self.folder
            || (file.size == 0 && file.location.extension() != Some(self.extension));
        !is_marker && !file.location.prefix_matches(&self.staging())
    }

    pub(crate) async fn check_empty(&self) -> Result<()> {
        match self
            .store
            .list(Some(&self.folder))
            .try_filter(|file| future::ready(self.is_content(file)))
            .try_next()
            .await
            .map_err(|error| unavailable(&self.name, &error))?
        {
            Some(_) => fail(
                Code::JobConflict,
                format!("{} is not empty; choose a new location", self.name),
            ),
            None => Ok(()),
        }
    }

    /// Returns the numbers of the files in `listing`.
    fn numbers(
        &self,
        listing: BoxStream<'static, object_store::Result<ObjectMeta>>,
    ) -> impl Stream<Item = Result<u64>> {
        let number = |file: ObjectMeta| {
            let number =
                file.location.filename().and_then(|name| name.split('.').next()?.parse().ok());
            future::ok(number.filter(|number| self.path(*number) == file.location))
        };
        listing.try_filter_map(number).map_err(|error| unavailable(&self.name, &error))
    }

    /// Returns when a file was written, if it exists.
    pub(crate) async fn written_at(&self, number: u64) -> Result<Option<UnixMillis>> {
        match self.store.head(&self.path(number)).await {
            Ok(file) => {
                Ok(Some(UnixMillis(file.last_modified.timestamp_millis().max(0).cast_unsigned())))
            }
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(unavailable(&self.name, &error)),
        }
    }

    async fn exists(&self, number: u64) -> Result<bool> {
        Ok(self.written_at(number).await?.is_some())
    }

    /// Returns the highest number of any file. Listing all files of a large backup would take minutes.
    pub(crate) async fn last(&self) -> Result<Option<u64>> {
        let (mut present, mut absent) = (0, 1);
        while absent < MAX_FILES && self.exists(absent).await? {
            (present, absent) = (absent, absent * 2);
        }
        while present + 1 < absent {
            let middle = present.midpoint(absent);
            *(if self.exists(middle).await? { &mut present } else { &mut absent }) = middle;
        }
        // The search stops early if it meets a gap.
        let later = self.store.list_with_offset(Some(&self.folder), &self.path(present));
        let last = self.numbers(later).try_fold(present, |a, b| future::ok(a.max(b))).await?;
        Ok((last > 0 || self.exists(0).await?).then_some(last))
    }

    /// Returns the numbers of all files in order.
    pub(crate) async fn all_numbers(&self) -> Result<Vec<u64>> {
        let mut numbers: Vec<u64> =
            self.numbers(self.store.list(Some(&self.folder))).try_collect().await?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns the lowest number that has no file. This lists all files.
    pub(crate) async fn first_missing(&self) -> Result<u64> {
        let numbers = self.all_numbers().await?;
        Ok(numbers.iter().zip(0..).take_while(|(number, place)| *number == place).count() as u64)
    }

    /// Creates a file durably. Returns `false` if it exists.
    pub(crate) async fn create(&self, number: u64, content: Bytes) -> Result<bool> {
        let path = self.path(number);
        if !self.lacks_links.load(Ordering::Relaxed) {
            match self.store.put_opts(&path, content.clone().into(), PutMode::Create.into()).await {
                Ok(_) => return Ok(true),
                Err(Error::AlreadyExists { .. }) => return Ok(false),
                Err(error) if staging::lacks_links(&error) => {}
                Err(error) => return Err(unavailable(&self.name, &error)),
            }
        }
        let created = staging::create(&*self.store, &self.staging(), &path, content).await;
        self.lacks_links.store(created.is_ok(), Ordering::Relaxed);
        created.map_err(|error| unavailable(&self.name, &error))
    }

    pub(crate) async fn read(&self, number: u64) -> Result<Bytes> {
        let problem = match self.store.get(&self.path(number)).await {
            Ok(file) if file.meta.size > MAX_FILE_BYTES as u64 => "is too large",
            Ok(file) => return file.bytes().await.map_err(|error| unavailable(&self.name, &error)),
            Err(Error::NotFound { .. }) => "is missing",
            Err(error) => return Err(unavailable(&self.name, &error)),
        };
        Err(self.invalid(number, problem))
    }

    pub(crate) fn invalid(&self, number: u64, problem: &str) -> ServiceError {
        ServiceError::new(
            Code::BackupInvalid,
            format!("{}/{} {problem}", self.name, self.file_name(number)),
        )
    }
}
