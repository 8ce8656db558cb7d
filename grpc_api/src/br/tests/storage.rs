//! The choice of a location, the reuse of clients, and the errors of a storage.
use crate::br::clients::{Client, Clients, MAX_AGE, MAX_CLIENTS};
use crate::br::failure::{backup_responses, download_error};
use crate::br::location::{Location, check_upload_options};
use crate::br::storage::Object;
use crate::proto::backup::storage_backend::Backend;
use crate::proto::backup::{AzureBlobStorage, Gcs, Local, S3, StorageBackend};
use object_store::aws::AmazonS3Builder;
use object_store::memory::InMemory;
use object_store::{ObjectStore, RetryConfig};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use troupe_actors::client::kv_service::ServiceError;
use troupe_jobs::{Bucket, Connector, Provider};
use troupe_types::{Code, Moment};

/// Returns the bucket and the path of the file `1/f.sst`.
fn locate(backend: Backend) -> Option<String> {
    let variable = |name: &str| (name == "AWS_ENDPOINT").then(|| "http://ours.invalid".to_owned());
    let backend = StorageBackend { backend: Some(backend) };
    let location = Location::of(&backend, Path::new("/no/files"), &variable).ok()?;
    let path = location.path_of("1/f.sst").ok()?;
    Some(location.bucket.map_or(path.to_string(), |bucket| format!("{bucket}/{path}")))
}

fn local(path: &str) -> Backend {
    Backend::Local(Local { path: path.into() })
}

fn s3(prefix: &str) -> S3 {
    S3 { bucket: "b".into(), prefix: prefix.into(), ..S3::default() }
}

fn gcs(prefix: &str) -> Gcs {
    Gcs { bucket: "b".into(), prefix: prefix.into(), ..Gcs::default() }
}

fn azure(prefix: &str) -> AzureBlobStorage {
    AzureBlobStorage { bucket: "b".into(), prefix: prefix.into(), ..Default::default() }
}

#[test]
fn a_request_chooses_neither_a_server_nor_another_folder() {
    for path in ["/no/files", "/no/files2/a", "/no/a", "no/files/a", "/no/files/a/../../b"] {
        assert_eq!(locate(local(path)), None, "{path}");
    }
    assert_eq!(locate(local("/no/files/s3://bucket")).unwrap(), "s3:/bucket/1/f.sst");
    let at = |endpoint: &str| locate(Backend::S3(S3 { endpoint: endpoint.into(), ..s3("p/") }));
    assert_eq!(at("http://ours.invalid/").unwrap(), "s3://b/p/1/f.sst");
    for backend in [
        Backend::S3(S3 { endpoint: "http://other.invalid".into(), ..s3("") }),
        Backend::S3(S3 { bucket: "other.invalid/b".into(), ..s3("") }),
        Backend::S3(s3("../other")),
        Backend::Gcs(gcs("../other")),
        Backend::Gcs(Gcs { endpoint: "http://other.invalid".into(), ..gcs("") }),
        Backend::AzureBlobStorage(AzureBlobStorage { account_name: "other".into(), ..azure("") }),
    ] {
        assert_eq!(locate(backend.clone()), None, "{backend:?}");
    }
    let backend = Some(Backend::S3(S3 { sse: "AES256".into(), ..s3("") }));
    assert!(check_upload_options(&StorageBackend { backend }).is_err());
}

#[test]
fn a_file_has_the_name_that_br_gives_it() {
    let name = "a+b @c/100%2F#1?x=y&z/.größe [日本]~*";
    let path = format!("{name}/1/f.sst");
    assert_eq!(locate(Backend::S3(s3(name))).unwrap(), format!("s3://b/{path}"));
    let untidy = format!("./x/..//{name}/");
    assert_eq!(locate(local(&format!("/no/files/{untidy}"))).unwrap(), path);
    assert_eq!(locate(Backend::Gcs(gcs(&untidy))).unwrap(), format!("gs://b/{path}"));
    assert_eq!(
        locate(Backend::AzureBlobStorage(azure(&untidy))).unwrap(),
        format!("az://b/{path}")
    );
    assert_eq!(locate(Backend::Gcs(gcs(""))).unwrap(), "gs://b/1/f.sst");
}

#[test]
fn a_bucket_keeps_its_client_until_that_is_old_or_unused() {
    let (clients, start) = (Clients::default(), Moment::default());
    let get = |provider, name: &str, now| {
        let bucket = Bucket::new(provider, name).unwrap();
        clients.get(&bucket, now, || Ok(Box::new(InMemory::new()))).unwrap().store
    };
    let is_kept =
        |store: &Arc<dyn ObjectStore>, name, now| Arc::ptr_eq(store, &get(Provider::S3, name, now));
    let (busy, idle) = (get(Provider::S3, "busy", start), get(Provider::S3, "idle", start));
    assert!(
        !Arc::ptr_eq(&busy, &idle) && !Arc::ptr_eq(&busy, &get(Provider::Azure, "busy", start))
    );
    for number in 0..MAX_CLIENTS {
        get(Provider::S3, &number.to_string(), start);
        assert!(is_kept(&busy, "busy", start));
    }
    assert!(!is_kept(&idle, "idle", start));
    assert!(!is_kept(&busy, "busy", start.after(MAX_AGE)));
}

/// Returns a file on a local S3 server, which responds with `statuses` in turn.
async fn object_answering(statuses: Vec<u16>) -> Object {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let store = AmazonS3Builder::new()
        .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
        .with_access_key_id("id")
        .with_secret_access_key("secret")
        .with_region("local")
        .with_bucket_name("b")
        .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
        .with_http_connector(Connector);
    tokio::spawn(async move {
        for status in statuses {
            let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            let response = format!("HTTP/1.0 {status} X\r\nETag: 1\r\n\r\n<Message>Why</Message>");
            socket.write_all(response.as_bytes()).await.unwrap();
        }
    });
    Object {
        client: Client::new(Box::new(store.build().unwrap())),
        path: "f.sst".into(),
        location: "s3://b".into(),
        runtime: tokio::runtime::Handle::current(),
    }
}

/// Returns the outcome of an upload, and the seconds of its pauses.
async fn upload(object: &Object) -> (Result<(), ServiceError>, u64) {
    let paused = Cell::new(0);
    let sleep = async |time: Duration| paused.set(paused.get() + time.as_secs());
    (object.write("".into(), sleep).await, paused.get())
}

#[tokio::test]
async fn an_upload_waits_out_an_outage_but_not_a_refusal() {
    let object =
        object_answering([&[403][..], &[503; 4], &[200], &[503; 12], &[200]].concat()).await;
    let (refused, paused) = upload(&object).await;
    let refused = refused.unwrap_err();
    assert_eq!(paused, 0);
    let text = backup_responses(&refused).remove(0).error.unwrap().msg;
    assert!(text.starts_with("PermissionDenied: cannot use s3://b: Why"), "{text}");
    assert_eq!(download_error(&refused).unwrap_err().code(), tonic::Code::PermissionDenied);

    let (never_reached, paused) = upload(&object).await;
    assert!(paused == 20 && download_error(&never_reached.unwrap_err()).is_ok());
    assert_eq!(upload(&object).await, (Ok(()), 0));
    assert_eq!(upload(&object).await, (Ok(()), 300));
}

#[tokio::test]
async fn a_download_gives_up_only_on_a_refusal_that_lasts() {
    let object = object_answering([&[400, 403, 404][..], &[403; 4], &[403, 503]].concat()).await;
    let paused = Cell::new(0);
    let sleep = async |time: Duration| paused.set(paused.get() + time.as_secs());
    assert_eq!((object.size(sleep).await, paused.take()), (Ok(None), 5));
    let refused = object.read(0..1, sleep).await.unwrap_err();
    assert!(download_error(&refused).is_err() && paused.take() == 20);
    assert!(download_error(&object.read(0..1, sleep).await.unwrap_err()).is_ok());
}

#[test]
fn a_final_error_has_no_words_that_br_retries_for_ever() {
    for phrase in [
        "Connection refused",
        "connection reset by peer",
        "connection closed before message completed",
        "end of file before message length reached",
        "not read from or written to within the timeout period",
        "InternalError",
        "timeout after",
    ] {
        let error = ServiceError::new(Code::LocationUnavailable, format!("a request {phrase}"));
        let text = backup_responses(&error).remove(0).error.unwrap().msg;
        assert!(text.contains("a request") && !text.contains(phrase), "{text}");
    }
}
