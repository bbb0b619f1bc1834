//! Many short uploads whose ends are late stay within `--memory`.

use crate::harness::http::Response;
use crate::harness::s3::{Credentials, Request, S3};
use crate::harness::{Cluster, Frontend, machine};
use aws_lc_rs::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use henge::unstable::limits::MEMORY_BYTES_MIN;
use std::io::Write;
use std::net::TcpStream;

const UPLOADS: usize = 800;
const FILE_BYTES: usize = 60_000;

fn form(credentials: &Credentials) -> Request {
    let policy = STANDARD.encode(r#"{"expiration":"2100-01-01T00:00:00Z","conditions":[{"bucket":"bucket"},{"key":"key"}]}"#);
    let signature = hmac::sign(&Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, credentials.secret.as_bytes()), policy.as_bytes());
    let fields = [
        ("key", "key".to_string()),
        ("AWSAccessKeyId", credentials.access_key.clone()),
        ("policy", policy),
        ("signature", STANDARD.encode(signature)),
        ("file", "x".repeat(FILE_BYTES)),
    ];

    let parts = fields.map(|(name, value)| format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"));
    Request::new("POST /bucket").header("content-type", "multipart/form-data; boundary=b").body(parts.concat() + "--b--\r\n")
}

async fn assert_bounded(name: &str, upload: fn(&Credentials) -> Request) {
    machine::reserve_a_core();
    let cluster = Cluster::new(name, 1).serving(&[Frontend::S3]).flags(&["--memory", "128MiB"]).form().await;
    let s3 = &S3::clients(&cluster).await[0];
    s3.call("PUT /bucket").ok();

    let request = upload(&s3.credentials).encode();
    let (start, end) = request.split_at(request.len() - 100);
    let mut sockets = Vec::new();
    for _ in 0..UPLOADS {
        let mut socket = TcpStream::connect(&s3.address).unwrap();
        socket.write_all(start).unwrap();
        sockets.push(socket);
    }

    cluster.peers[0].until_idle().await;
    s3.send(Request::new("PUT /bucket/small").body("x")).ok();
    cluster.peers[0].assert_peak_memory_below(MEMORY_BYTES_MIN);

    // The last upload has waited for its memory, and gets it once the others have gone.
    let mut last = sockets.pop().unwrap();
    drop(sockets);
    last.write_all(end).unwrap();
    assert_eq!(Response::read_head(&mut last).unwrap().status / 100, 2);
    assert_eq!(s3.call("GET /bucket/key").body.len(), FILE_BYTES);
}

#[tokio::test]
async fn unfinished_forms_and_puts_wait_for_memory() {
    assert_bounded("s3-unfinished-forms", form).await;
    assert_bounded("s3-unfinished-puts", |credentials| {
        Request::new("PUT /bucket/key").body("x".repeat(FILE_BYTES)).signed(credentials)
    })
    .await;
}
