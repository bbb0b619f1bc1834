//! A client written against what commit 28a9865 added to the library. Do not adapt it to a change in the library: if it stops
//! compiling, so do users' programs. It uses nothing from the test harness. The glob imports check that no new name makes an old
//! one ambiguous.

use henge::auth::{AccessReply, AccessRequest, Grant, Rights, S3Secret, TokenRecord};
use henge::builder::*;
use henge::client::*;
use henge::membership::{AdminReply, AdminRequest, Command, Consent, Proposal, RingConfig, RoundTrips};
use henge::message::*;
use henge::*;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Uses an empty cluster of three peers.
pub async fn run(addresses: Vec<String>) {
    let connecting: ConnectBuilder = connect(addresses.join(",")).zone("default").timeout(TIMEOUT);
    let db: Db = connecting.await.unwrap();
    db.put("greeting", "hello").quorum(Quorum::All).await.unwrap();
    strict_reads(&db).await;

    let mut connector = Connector::default();
    connector.zone = Some("default".into());
    let admin = Admin::connect_with(&addresses[0], &connector).await.unwrap();
    assert!(admin.protocol() >= 5);
    s3_credentials(&admin).await;
    timeout(TIMEOUT, round_trips(&admin)).await.expect("a round trip to each other member");
    timeout(TIMEOUT, lower_replicas(&admin)).await.expect("the end of the change");

    let mut connection = Connection::open_with(&addresses[0], &connector).await.unwrap();
    let Ok(Reply::Ring(ring)) = connection.request(&Request::Ring).await else { panic!("expected a ring") };
    assert!(ring.owners.iter().all(|owners| owners.len() == 2));
    strict_reads(&db).await;
}

async fn strict_reads(db: &Db) {
    let read: GetBuilder<Bytes> = db.get("greeting").strict();
    assert_eq!(read.await.unwrap().unwrap(), "hello");

    let download: GetStreamBuilder = db.get_stream("greeting").strict();
    assert_eq!(download.await.unwrap().unwrap().length(), 5);
}

async fn s3_credentials(admin: &Admin) {
    let secret = S3Secret::generate([1, 2]);
    assert_ne!(secret.expose(), S3Secret::generate([1, 3]).expose());

    let hash = Token::generate([7; 32]).hash();
    let record = TokenRecord { name: "photos".into(), hash, grant: Grant::of(Rights::Write), created_ms: 1 };
    assert!(matches!(admin.access(AccessRequest::CreateWithSecret(record, secret)).await, Ok(AccessReply::Changed { .. })));
    assert_eq!(admin.access(AccessRequest::ListWithSecrets).await, Ok(AccessReply::Names(vec!["photos".into()])));
}

async fn round_trips(admin: &Admin) -> RoundTrips {
    loop {
        match admin.request(AdminRequest::RoundTrips).await.unwrap() {
            AdminReply::RoundTrips(round_trips) if round_trips.len() == 2 => return round_trips,
            AdminReply::RoundTrips(_) => sleep(POLL_INTERVAL).await,
            other => panic!("{other:?}"),
        }
    }
}

async fn ring_config(admin: &Admin) -> RingConfig {
    let Ok(AdminReply::Report(report)) = admin.request(AdminRequest::Inspect).await else { panic!("expected a report") };
    report.ring.unwrap().config
}

async fn lower_replicas(admin: &Admin) {
    let RingConfig { epoch, members, replicas: None, .. } = ring_config(admin).await else { panic!("N was changed before") };
    let consent = Consent { fewer_replicas: true, data_loss: false };
    let reply = admin.request(AdminRequest::Propose(Proposal { epoch, command: Command::Replicate(members, 2), consent })).await;
    assert!(matches!(reply, Ok(AdminReply::Committed(_))), "{reply:?}");

    while !matches!(ring_config(admin).await, RingConfig { replicas: Some(2), transition: None, .. }) {
        sleep(POLL_INTERVAL).await;
    }
}
