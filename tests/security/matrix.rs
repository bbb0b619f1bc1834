//! Crosses every operation with every kind of bad credential, and then with the least that suffices.

use super::connection::{Connection, Identity, Message, Refusal, frame, parse};
use super::operations::{self, Need, Operation};
use super::{Site, expire_at, succeeds};
use crate::harness::s3::Credentials;
use crate::harness::{Frontend, assert_contains, http};
use crate::resp_client::encoded;
use henge::unstable::membership::{AdminReply, AdminRequest};
use henge::unstable::message::{Reply, Request};
use henge::unstable::ring::Change;
use henge::unstable::wire;
use henge::unstable::wire::Role;
use std::time::{Duration, SystemTime};

fn attempt(site: &Site, operation: &Operation, identity: &Identity) -> Result<Vec<u8>, Refusal> {
    let response = Connection::open(site, 1, operation.frontend, identity)?.exchange(&operation.request)?;
    // A batch delete reports on each key.
    let text = String::from_utf8_lossy(&response).into_owned();
    if text.contains("<Code>AccessDenied<") { Err(Refusal::Denied(text)) } else { Ok(response) }
}

#[track_caller]
fn assert_refused(result: Result<Vec<u8>, Refusal>, expected: &Refusal, operation: &Operation) {
    let is_expected = match (&result, expected) {
        (Err(Refusal::Tls(text)), Refusal::Tls(part))
        | (Err(Refusal::Unauthenticated(text)), Refusal::Unauthenticated(part))
        | (Err(Refusal::Denied(text)), Refusal::Denied(part)) => text.to_lowercase().contains(part) || text.contains("HEAD"),
        (Err(Refusal::Unauthenticated(text)), Refusal::Denied(_)) => operation.frontend == Frontend::S3 && text.contains("HEAD"),
        _ => false,
    };
    let request = &operation.request;
    let result = result.map(|reply| reply.escape_ascii().to_string());
    assert!(is_expected, "{}: expected {expected:?}, got {result:?} for {request}", operation.name);
}

/// All data and tokens.
async fn contents(site: &Site) -> String {
    let mut contents = String::new();
    for command in ["scan --values", "token list --json"] {
        contents += &succeeds(site.as_token("admin", 0, command).await).stdout;
    }
    contents
}

#[tokio::test]
async fn every_operation_is_refused_with_every_bad_credential_and_allowed_with_the_least_rights() {
    let mut site = Site::new("security-matrix", 2).await;
    site.peers.iter_mut().for_each(|peer| peer.arguments.extend(["--log-filter", "trace", "--resp-no-scripts"].map(String::from)));
    site.form(2).await;
    let admin = Identity::of(site.read("admin.token").trim());
    let table = operations::all();
    let as_admin = |frontend| Connection::open(&site, 1, frontend, &admin).unwrap();
    let openapi = serde_json::from_str(&as_admin(Frontend::Http).get("/openapi.json")).unwrap();
    let commands = String::from_utf8(as_admin(Frontend::Resp).call(&encoded(&["COMMAND", "LIST"])).unwrap()).unwrap();
    assert_eq!(operations::missing(&table, &openapi, &commands), [""; 0], "add these to the table");
    assert!(operations::missing(&[], &openapi, &commands).len() > 90, "the lists are incomplete");

    std::fs::write(site.path("large"), vec![7; 1_100_000]).unwrap();
    for put in ["a:k 5", "both:k 5", r#"a:d {"n":{"m":1}}"#, &format!("a:large -f {}", site.path("large"))] {
        succeeds(site.as_token("admin", 0, &format!("put {put}")).await);
    }
    site.token("spare", "--rights read").await;
    // Each token, and the needs that it meets.
    let (both, own) = ("--prefix both: --prefix both/", "--prefix a: --prefix aaa/ --prefix new/");
    let tokens = [
        (site.identity("elsewhere", &format!("--rights write {both} --prefix a:k: --prefix aaaa/")).await, vec![Need::AnyToken]),
        (site.identity("reader", &format!("--rights read {both} {own}")).await, vec![Need::AnyToken, Need::Read]),
        (site.identity("auditor", "--rights read").await, vec![Need::AnyToken, Need::Read, Need::ReadAll]),
        (site.identity("writer", &format!("--rights write {both} {own}")).await, vec![Need::AnyToken, Need::Read, Need::Write]),
        (site.identity("app", "--rights write").await, vec![Need::AnyToken, Need::Read, Need::ReadAll, Need::Write]),
        (admin.clone(), vec![Need::AnyToken, Need::Read, Need::ReadAll, Need::Write, Need::Admin]),
    ];
    let mut s3 = Connection::open(&site, 1, Frontend::S3, &tokens[4].0).unwrap();
    for (line, body) in [("PUT /aaa", ""), ("PUT /both", ""), ("PUT /aaa/k", "5"), ("PUT /both/k", "5")] {
        assert_eq!(s3.exchange(&Message::Http(http::Request::new(line).body(body))), Ok(Vec::new()), "{line}");
    }
    let copy = http::Request::new("PUT /both/k").header("x-amz-copy-source", "aaa/k");
    let stolen = Connection::open(&site, 1, Frontend::S3, &tokens[0].0).unwrap().exchange(&Message::Http(copy));
    assert!(matches!(&stolen, Err(Refusal::Denied(text)) if text.contains("may not read")), "{stolen:?}");
    let revoked = site.identity("revoked", "--rights admin").await;
    succeeds(site.as_token("admin", 0, "token revoke revoked").await);
    std::fs::write(site.path("wrong.token"), format!("henge_{}", "5".repeat(64))).unwrap();
    site.issue("expired", "localhost", expire_at(SystemTime::now() - Duration::from_secs(60)));
    let before = contents(&site).await;

    let unauthenticated = |text: &str| Refusal::Unauthenticated(text.into());
    let tls = |text: &str| Refusal::Tls(text.into());
    for operation in &table {
        let missing = unauthenticated(if operation.frontend == Frontend::Resp { "noauth" } else { "token" });
        let mut refusals = vec![
            (Identity { clock_ahead: Duration::from_secs(800 * 86_400), ..admin.clone() }, tls("expired")),
            (Identity { host: "other.example", ..admin.clone() }, tls("not valid for name")),
            (Identity { ca: "other-tls/ca.pem", ..admin.clone() }, tls("unknownissuer")),
        ];
        if operation.frontend == Frontend::Native {
            refusals.push((Identity { certificate: Some("tls/expired"), ..Identity::default() }, tls("certificateexpired")));
            refusals.push((Identity { certificate: Some("other-tls/peer"), ..Identity::default() }, tls("unknownca")));
        }
        if operation.need > Need::Nothing {
            if operation.frontend == Frontend::S3 {
                let signing = |access_key: &str, secret| Identity {
                    s3: Some(Credentials { access_key: access_key.into(), secret }),
                    ..admin.clone()
                };
                refusals.push((Identity::default(), Refusal::Denied("without credentials".into())));
                refusals.push((signing("app", site.read("reader.secret")), unauthenticated("signature is wrong")));
                refusals.push((signing("app", site.read("app.token")), unauthenticated("signature is wrong")));
                refusals.push((signing("admin", site.read("admin.token")), unauthenticated("unknown")));
            } else {
                refusals.push((Identity::default(), missing));
                refusals.push((Identity::of(&site.read("wrong.token")), unauthenticated("revoked")));
                refusals.push((Identity::of(&site.read("app.secret")), unauthenticated("revoked")));
            }
            refusals.push((revoked.clone(), unauthenticated("revoked")));
            let narrow = tokens.iter().filter(|(_, needs)| !needs.contains(&operation.need));
            refusals.extend(narrow.map(|(identity, _)| (identity.clone(), Refusal::Denied("may not".into()))));
        }
        for (identity, expected) in refusals {
            assert_refused(attempt(&site, operation, &identity), &expected, operation);
        }
    }
    assert_eq!(contents(&site).await, before, "a refused request had an effect");

    for operation in &table {
        let identity = match (operation.need, tokens.iter().find(|(_, needs)| needs.contains(&operation.need))) {
            (Need::Nothing, _) => Identity::default(),
            (_, Some((identity, _))) => identity.clone(),
            (_, None) => Identity { certificate: Some("tls/peer"), ..Identity::default() },
        };
        if let Err(refusal) = attempt(&site, operation, &identity) {
            panic!("{} needs more than {:?}: {refusal:?}", operation.request, operation.need);
        }
    }
    assert_ne!(contents(&site).await, before);
    let log = site.peers[1].stderr();
    assert_contains(
        &log,
        &["token created token=made", "membership change requested by=admin", "may not manage members or tokens"],
    );
    site.assert_nothing_leaked();
}

#[tokio::test]
async fn revocation_denies_every_operation_on_open_connections_and_then_closes_them() {
    let site = Site::formed("security-revocation", 2).await;
    std::fs::write(site.path("large"), vec![7; 32 << 20]).unwrap();
    succeeds(site.as_token("admin", 0, &format!("put a:large -f {}", site.path("large"))).await);
    let identity = site.identity("doomed", "--rights admin").await;
    let open = |frontend| {
        let mut connection = Connection::open(&site, 1, frontend, &identity).unwrap();
        // Completes the TLS handshake, which could otherwise time out while the other connections are opened.
        std::io::Write::flush(connection.stream.get_mut()).unwrap();
        connection
    };
    let table: Vec<_> =
        operations::all().into_iter().filter(|operation| operation.need > Need::Nothing && operation.name != "hello").collect();
    let mut connections: Vec<_> = table.iter().map(|operation| open(operation.frontend)).collect();
    let mut download = open(Frontend::Http);
    download.send(&Message::Http(http::Request::new("GET /kv/a:large"))).unwrap();
    std::io::BufRead::fill_buf(&mut download.stream).unwrap();
    let idle = [Frontend::Native, Frontend::Resp].map(open);

    assert_contains(&succeeds(site.as_token("admin", 0, "token revoke doomed").await).stdout, &["revoked at 2 peers"]);
    // Sent before any is read, since the connections close after a few seconds.
    table.iter().zip(&mut connections).for_each(|(operation, connection)| connection.send(&operation.request).unwrap());
    for (operation, connection) in table.iter().zip(&mut connections) {
        let refusal =
            if matches!(operation.frontend, Frontend::Http | Frontend::S3) { Refusal::Unauthenticated } else { Refusal::Denied };
        assert_refused(connection.receive(&operation.request), &refusal("revoked".into()), operation);
    }
    assert!(download.drain() < 32 << 20);
    assert_eq!(idle.map(|mut connection| connection.drain()), [0, 0]);
}

#[tokio::test]
async fn a_token_yields_neither_the_signing_key_nor_a_link() {
    let site = Site::formed("security-standing", 2).await;
    let (admin, peer) =
        (Identity::of(site.read("admin.token").trim()), Identity { certificate: Some("tls/peer"), ..Identity::default() });
    let call = |identity: &Identity, request: Vec<u8>| {
        parse(&Connection::open(&site, 0, Frontend::Native, identity).unwrap().call(&request).unwrap())
    };
    let describe =
        |identity| match wire::decode_reply(&call(identity, frame(|out| wire::encode_request(1, &Request::Describe, out)))) {
            Ok(Reply::Description(description)) => description,
            other => panic!("{other:?}"),
        };
    let has_key = |Change::Formed { secret, .. }: &Change| *secret != [0; 16];
    let both = Identity { token: admin.token.clone(), ..peer.clone() };
    assert_eq!([&peer, &admin, &both].map(|identity| has_key(&describe(identity).changes[0])), [true, false, false]);
    let report = wire::decode_admin_reply(&call(&admin, frame(|out| wire::encode_admin_request(1, &AdminRequest::Inspect, out))));
    assert!(matches!(report, Ok(AdminReply::Report(report)) if !has_key(&report.ring.as_ref().unwrap().formed)));

    // Claims a later generation of the other member, which would stop the real one as an old copy.
    let Change::Formed { cluster, founders, .. } = describe(&peer).changes.remove(0);
    let other = founders.into_iter().find(|founder| founder.address == site.peers[1].address).unwrap();
    let start = henge::unstable::vclock::Generation(u32::MAX - 9);
    let (member, address, name, actor) = (other.member, other.address, other.name, henge::unstable::vclock::Actor(1));
    let role = Role::Peer(wire::Identity {
        cluster: Some(cluster),
        member,
        actor,
        generation: start,
        previous: start,
        earlier: Vec::new(),
        address,
        name,
    });
    site.issue("misnamed", "other.example", |_| {});
    let log_start = site.peers[0].stderr().len();
    for (identity, reason) in [
        (Identity::default(), "must present a certificate"),
        (admin, "must present a certificate"),
        (Identity { certificate: Some("tls/misnamed"), ..Identity::default() }, "not valid for the name 127.0.0.1"),
        (both, "you have a secret and this peer has none"),
    ] {
        let refusal = Connection::open(&site, 0, Frontend::Native, &Identity { role: role.clone(), ..identity }).err();
        assert!(matches!(&refusal, Some(Refusal::Unauthenticated(text)) if text.contains(reason)), "{refusal:?}");
    }
    assert!(!site.peers[0].stderr()[log_start..].contains("link"));
}
