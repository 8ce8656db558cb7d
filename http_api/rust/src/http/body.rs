//! Attaches a request's body to each attempt, and streams files.
use super::failure::Cause;
use super::request::Body;
use bytes::Bytes;
use reqwest::RequestBuilder;
use std::io;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

/// Chunk size for streamed request bodies, in bytes.
const CHUNK: usize = 256 << 10;

/// Adds `body` to an attempt. A body that can be read only once stays open in `pipe` for the next one.
pub(super) async fn attach(
    attempt: RequestBuilder,
    body: &Body,
    pipe: &mut Option<File>,
) -> Result<RequestBuilder, Cause> {
    let name = match body {
        Body::Empty => return Ok(attempt),
        Body::Bytes(bytes) => return Ok(attempt.body(bytes.clone())),
        Body::Json(json) => return Ok(attempt.json(json)),
        Body::File(path) => path.display().to_string(),
        Body::Stdin => "stdin".to_owned(),
    };
    match open(body, pipe).await {
        Ok(file) => Ok(attempt.body(chunks(file))),
        Err(error) => Err(Cause::Unreadable { name, reason: error.to_string() }),
    }
}

async fn open(body: &Body, pipe: &mut Option<File>) -> io::Result<File> {
    let file = match (pipe.take(), body) {
        (Some(file), _) => file,
        (None, Body::File(path)) => File::open(path).await?,
        (None, _) => File::from_std(stdin()?),
    };
    if body.is_read_once() { pipe.insert(file).try_clone().await } else { Ok(file) }
}

fn stdin() -> io::Result<std::fs::File> {
    #[cfg(unix)]
    let handle = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned();
    #[cfg(windows)]
    let handle = std::os::windows::io::AsHandle::as_handle(&io::stdin()).try_clone_to_owned();
    handle.map(Into::into)
}

fn chunks(file: File) -> reqwest::Body {
    reqwest::Body::wrap_stream(futures::stream::try_unfold(file, |mut file| async move {
        let mut chunk = Vec::with_capacity(CHUNK);
        let read = (&mut file).take(CHUNK as u64).read_to_end(&mut chunk).await?;
        Ok::<_, io::Error>((read > 0).then(|| (Bytes::from(chunk), file)))
    }))
}
