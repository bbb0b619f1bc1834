//! A client written against what commit 04bad0d4 added to the library. Do not adapt it to a change in the library: if it stops
//! compiling, so do users' programs. It uses nothing from the test harness. The glob imports check that no new name makes an old
//! one ambiguous.

use henge::builder::*;
use henge::client::*;
use henge::message::*;
use henge::*;
use std::io::Cursor;
use std::time::Duration;
use tokio::io::AsyncReadExt;

const TIMEOUT: Duration = Duration::from_secs(60);
const HEADER_BYTES: usize = 100;

/// Uses an empty cluster of three peers.
pub async fn run(addresses: Vec<String>) {
    let db: Db = connect(addresses.join(",")).timeout(TIMEOUT).await.unwrap();
    seekable_upload(&db).await;

    let admin = Admin::connect(&addresses[0], &Options::default()).await.unwrap();
    assert!(admin.protocol() >= 6);

    db.put("greeting", "hello").await.unwrap();
    let mut outcome = db.transact([KeyOperation::new("greeting").returning_value()]).await.unwrap();
    assert_eq!(outcome.results.remove(0).previous.unwrap().value, Some(Value::Bytes("hello".into())));
}

/// The value starts at the position of its source.
async fn seekable_upload(db: &Db) {
    let file: Vec<u8> = (0..1_200_000).map(|offset| (offset / 10_000) as u8).collect();
    let mut source = Cursor::new(file.clone());
    source.set_position(HEADER_BYTES as u64);

    let upload: PutStreamBuilder<'_> = db.put_seekable("video", source);
    upload.await.unwrap();

    let mut value = Vec::new();
    db.get_stream("video").await.unwrap().unwrap().read_to_end(&mut value).await.unwrap();
    assert!(value == file[HEADER_BYTES..]);
}
