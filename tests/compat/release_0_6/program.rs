//! A client written against what commit 42ca130c added to the library. Do not adapt it to a change in the library: if it stops
//! compiling, so do users' programs. It uses nothing from the test harness. The glob imports check that no new name makes an old
//! one ambiguous.

use henge::client::*;
use henge::membership::*;
use henge::*;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(60);
const THOUSAND_YEARS: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// Uses the only peer of an empty cluster.
pub async fn run(address: String) {
    let admin = Admin::connect(&address, &Options::default()).await.unwrap();
    assert!(admin.protocol() >= 8);

    let Ok(AdminReply::Time(wall_ms, _is_confirmed)) = admin.request(AdminRequest::Time).await else { panic!("expected a time") };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    assert!(now.abs_diff(Duration::from_millis(wall_ms)) < TIMEOUT, "{wall_ms}");

    assert!(matches!(admin.request(AdminRequest::Warnings).await, Ok(AdminReply::Warnings(warnings)) if warnings.is_empty()));

    let Ok(AdminReply::JournalTail(ballot, entries)) = admin.request(AdminRequest::JournalTail(0)).await else {
        panic!("expected the tail of a journal")
    };
    assert_eq!((ballot, entries), (None, BTreeMap::<u64, Bytes>::new()));

    // Earlier releases refused a TTL above 100 years.
    let db: Db = connect(&address).timeout(TIMEOUT).await.unwrap();
    db.put("deed", "ada").ttl(THOUSAND_YEARS).await.unwrap();
    assert_eq!(db.get("deed").await.unwrap().unwrap(), "ada");
}
