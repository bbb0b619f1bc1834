//! A client written against what commit 6627877a added to the library. Do not adapt it to a change in the library: if it stops
//! compiling, so do users' programs. It uses nothing from the test harness. The glob imports check that no new name makes an old
//! one ambiguous.

use henge::auth::*;
use henge::client::*;
use henge::membership::*;
use henge::*;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const YEAR_2100_MS: u64 = 4_102_444_800_000;

/// Uses a peer of an empty cluster.
pub async fn run(address: String) {
    let admin = Admin::connect(&address, &Options::default()).await.unwrap();
    assert!(admin.protocol() >= 7);

    assert!(matches!(admin.request(AdminRequest::Options).await, Ok(AdminReply::Options(options)) if !options.is_empty()));
    assert!(matches!(admin.request(AdminRequest::BackupCompleted).await, Ok(AdminReply::Recorded)));
    assert!(matches!(admin.request(AdminRequest::Counters).await, Ok(AdminReply::Counters(_))));
    expiring_token(&admin, &address).await;
}

async fn expiring_token(admin: &Admin, address: &str) {
    let token = Token::generate([7; 32]);
    let record = TokenRecord { name: "shop".into(), hash: token.hash(), grant: Grant::of(Rights::Write), created_ms: 1 };
    let created = admin.access(AccessRequest::CreateExpiring(record, None, YEAR_2100_MS)).await;
    assert!(matches!(created, Ok(AccessReply::Changed { .. })));
    assert_eq!(admin.access(AccessRequest::ListExpiries).await, Ok(AccessReply::Expiries(vec![(token.hash(), YEAR_2100_MS)])));

    let shop: Db = connect(address).token(token.expose()).timeout(TIMEOUT).await.unwrap();
    shop.put("cart:ada", "tea").await.unwrap();
    assert_eq!(shop.get("cart:ada").await.unwrap().unwrap(), "tea");
}
