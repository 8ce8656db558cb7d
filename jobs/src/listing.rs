//! Finds and describes the backups in a location.
use crate::archive::{Archive, BackupInfo};
use crate::format;
use crate::job::Secret;
use crate::location::Location;
use crate::{Jobs, Result};
use futures::{StreamExt, TryStreamExt, stream};
use troupe_types::Code;
pub use troupe_types::report::backup::{BackupSummary, FoundBackup};

/// A listing looks into at most this many folders.
const MAX_FOLDERS: usize = 2000;
/// Each may hold a file in memory.
const FOLDERS_AT_ONCE: usize = 8;

async fn summarise(archive: &Archive, info: BackupInfo) -> Result<BackupSummary> {
    let parts = archive.parts().await?;
    let ends = parts.iter().map(|it| &it.1).chain([&info.end]);
    let files = ends.fold(0_u64, |sum, end| sum.saturating_add(end.batches).saturating_add(1));
    Ok(BackupSummary { info, files, has_definitions: archive.header().await?.1.has_definitions })
}

/// Returns the backup in `folder`, or else the folders below it.
async fn visit(
    folder: Location,
    key: Option<Secret>,
) -> Result<(Option<FoundBackup>, Vec<Location>)> {
    let Some(written_at) = folder.written_at(0).await? else {
        return Ok((None, folder.children().await?));
    };
    let is_encrypted = folder.read(0).await.is_ok_and(|file| format::is_encrypted(&file));
    let archive = Archive { location: folder, key: key.filter(|_| is_encrypted) };
    let read = async { summarise(&archive, archive.inspect().await?).await };
    let summary = match read.await {
        Err(error) if error.code != Code::BackupInvalid => return Err(error),
        summary => summary.map_err(|error| error.detail),
    };
    let location = archive.location.name;
    Ok((Some(FoundBackup { location, written_at, is_encrypted, summary }), Vec::new()))
}

impl Jobs {
    /// Describes the backup at `location`, and checks that no file is missing.
    pub async fn summary(&self, location: &str, key: Option<Secret>) -> Result<BackupSummary> {
        let archive = Archive::open(location, &*self.parts.outside, key)?;
        let info = archive.verify(None).await?;
        archive.check_definitions().await?;
        summarise(&archive, info).await
    }

    /// Returns the backups at or below `location` by name, and whether there were too many folders to
    /// search them all. The default is this node's directory.
    pub async fn find_backups(
        &self,
        location: Option<&str>,
        key: Option<Secret>,
    ) -> Result<(Vec<FoundBackup>, bool)> {
        let outside = &*self.parts.outside;
        let mut level = vec![match location {
            Some(name) => Location::open(name, outside, "backup")?,
            None => Location::directory(outside, "backup")?,
        }];
        let (mut found, mut left, mut is_truncated) = (Vec::new(), MAX_FOLDERS, false);
        while !level.is_empty() {
            left -= level.len();
            let visits = stream::iter(std::mem::take(&mut level)).map(|it| visit(it, key));
            let mut visits = std::pin::pin!(visits.buffered(FOLDERS_AT_ONCE));
            while let Some((backup, children)) = visits.try_next().await? {
                found.extend(backup);
                level.extend(children.into_iter().filter(|it| outside.allows(&it.name)));
                is_truncated |= level.len() > left;
                level.truncate(left);
            }
        }
        found.sort_by(|a: &FoundBackup, b| a.location.cmp(&b.location));
        Ok((found, is_truncated))
    }
}
