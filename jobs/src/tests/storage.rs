//! The names of locations, and what object stores demand and refuse.
use super::{outside, s3_answering};
use crate::buckets::with_checksums;
use crate::http::Connector;
use crate::location::Location;
use crate::{is_refusal, literal_path, staging};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::{ObjectStore, ObjectStoreExt, StaticCredentialProvider};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn a_folder_has_the_name_that_the_user_wrote() {
    for name in ["a+b@c", " a b ", "a%2Fb%", "run#1", "what?x=y", "größe/日本", "[a]~*\\|"] {
        let root = tempfile::tempdir().unwrap();
        let location = Location::open(name, &outside(&root), "x").unwrap();
        location.check_empty().await.unwrap();
        assert!(location.child("part").create(1, "content".into()).await.unwrap());
        let file = format!("{name}/part/0000000001.x");
        assert_eq!(std::fs::read(root.path().join(&file)).unwrap(), b"content");
        let part = location.children().await.unwrap().remove(0);
        assert_eq!(part.all_numbers().await.unwrap(), [1], "{name}");
        let top = Location::directory(&outside(&root), "x").unwrap().children().await.unwrap();
        assert_eq!(top[0].name, name.split('/').next().unwrap());

        let [folder, target] =
            [".staging", "f"].map(|it| literal_path(&format!("{name}/{it}")).unwrap());
        assert!(staging::create(&*location.store, &folder, &target, "".into()).await.unwrap());
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1, "{name}");
    }
}

/// Returns the head of the request with which a store uploads an empty file to a local server.
async fn upload_of<S: ObjectStore>(build: impl FnOnce(String) -> S, name: &str) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let store = build(format!("http://{}", listener.local_addr().unwrap()));
    let respond = async {
        let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") {
            request.push(socket.read_u8().await.unwrap());
        }
        socket.write_all(b"HTTP/1.0 200 OK\r\nETag: 1\r\n\r\n").await.unwrap();
        String::from_utf8(request).unwrap()
    };
    let path = literal_path(name).unwrap();
    let (uploaded, request) = tokio::join!(store.put(&path, "".into()), respond);
    uploaded.map(|_| request).unwrap()
}

fn s3(endpoint: String) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_endpoint(endpoint)
        .with_access_key_id("id")
        .with_secret_access_key("secret")
        .with_region("local")
        .with_bucket_name("b")
        .with_http_connector(Connector)
}

#[tokio::test]
async fn every_object_store_gets_a_name_escaped_once() {
    let google = |endpoint: String| {
        let token = StaticCredentialProvider::new(GcpCredential { bearer: "token".into() });
        let builder = GoogleCloudStorageBuilder::new().with_base_url(&endpoint);
        let builder = builder.with_credentials(Arc::new(token)).with_bucket_name("b");
        builder.with_http_connector(Connector).build().unwrap()
    };
    let azure = |endpoint| {
        let builder = MicrosoftAzureBuilder::new().with_endpoint(endpoint).with_account("account");
        let builder = builder.with_access_key("c2VjcmV0").with_container_name("b");
        builder.with_http_connector(Connector).build().unwrap()
    };
    let name = "a b%2F#?ö";
    for request in [
        upload_of(|it| s3(it).build().unwrap(), name).await,
        upload_of(google, name).await,
        upload_of(azure, name).await,
    ] {
        assert!(request.starts_with("PUT /b/a%20b%252F%23%3F%C3%B6 "), "{request}");
    }
}

/// A bucket with Object Lock demands one.
#[tokio::test]
async fn an_upload_to_s3_has_a_checksum_unless_that_is_switched_off() {
    let header = "x-amz-checksum-sha256: 47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
    for (policy, is_sent) in [(None, true), (Some("WHEN_REQUIRED"), false)] {
        let request = upload_of(|it| with_checksums(s3(it), policy).build().unwrap(), "f").await;
        assert_eq!(request.contains(header), is_sent, "{request}");
    }
}

#[tokio::test]
async fn a_refusal_is_told_from_an_outage() {
    for (status, code, is_lasting) in [
        (400, "InvalidRequest", true),
        (403, "AccessDenied", true),
        (404, "NoSuchBucket", true),
        (301, "PermanentRedirect", true),
        (400, "RequestTimeout", false),
        (400, "ExpiredToken", false),
    ] {
        let body = format!("<Code>{code}</Code><Token-0>SECRET</Token-0>");
        let location = s3_answering(format!("HTTP/1.0 {status} No\r\n\r\n{body}")).await;
        let error = location.create(1, "".into()).await.unwrap_err();
        assert_eq!(is_refusal(&error), is_lasting, "{error}");
        assert!(!error.detail.contains("SECRET"), "{error}");
    }
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join("file"), "").unwrap();
    let below_a_file = Location::open("file/a", &outside(&root), "x").unwrap();
    assert!(is_refusal(&below_a_file.create(1, "".into()).await.unwrap_err()));
}
