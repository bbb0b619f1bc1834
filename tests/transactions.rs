//! Conditional writes through the Rust client and the command line. The cases of a test share one cluster.

use crate::harness::process::{CommandOutput, PROGRAM, command, run};
use crate::harness::{Cluster, assert_contains, henge, read};
use henge::message::{Condition, FailureKind, KeyOperation, Mutation};
use henge::unstable::limits::VALUE_BYTES_MAX;
use henge::{Db, Error, Quorum};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::JoinSet;

type TestResult = Result<(), Box<dyn std::error::Error>>;

async fn start(name: &str) -> (Cluster, Db) {
    let cluster = Cluster::formed(name, 3).await;
    let db = cluster.client().await.into();
    (cluster, db)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, kind: FailureKind) {
    assert!(matches!(&result, Err(Error::Request(failure)) if failure.kind == kind), "{result:?}");
}

#[tokio::test]
async fn the_client_writes_conditionally() -> TestResult {
    let (cluster, db) = start("transactions-client").await;
    one_of_many_creators_wins(&db).await?;
    a_tag_matches_one_version(&db).await?;
    swaps_keep_the_expiry_and_stop_at_siblings(&db).await?;
    a_transaction_writes_all_keys_or_none(&db).await?;
    invalid_requests_write_nothing(&db).await?;
    cluster.check_events();
    Ok(())
}

async fn one_of_many_creators_wins(db: &Db) -> TestResult {
    let creators: JoinSet<_> = (0..16).map(|n| db.put_json("lock", &n).if_absent().into_future()).collect();
    let results = creators.join_all().await;
    let etag = db.get("lock").linearizable().with_etag().await?.unwrap().etag;
    assert_eq!(results.iter().flatten().map(|won| won.etag).collect::<Vec<_>>(), [etag]);
    for error in results.into_iter().filter_map(Result::err) {
        assert!(matches!(error, Error::ConditionFailed { current, .. } if current == Some(etag)), "{error}");
    }
    Ok(())
}

async fn a_tag_matches_one_version(db: &Db) -> TestResult {
    db.put_json("doc", &json!({"a": 1})).await?;
    let first = db.get("doc").with_etag().await?.unwrap().etag;
    db.patch("doc", "a", &1).if_match(first).await?;
    assert!(db.delete("doc").if_match(first).await.unwrap_err().is_condition_failed(), "an equal value has a new tag");
    assert!(db.patch("doc", "a", &2).if_absent().await.unwrap_err().is_condition_failed());
    let added = db.patch("doc", "b", &2).if_absent().await?;
    let trimmed = db.delete("doc").path("a").if_match(added.etag).await?;
    assert_eq!(db.get_json("doc").linearizable().await?, Some(json!({"b": 2})));
    let deleted = db.delete("doc").if_match(trimmed.etag.unwrap()).await?;
    assert!(deleted.etag.is_none() && deleted.fencing_token > trimmed.fencing_token);
    assert_eq!(db.delete("doc").if_absent().await?.fencing_token, 0);
    Ok(())
}

async fn swaps_keep_the_expiry_and_stop_at_siblings(db: &Db) -> TestResult {
    let book = || db.compare_and_swap_json("seats", |seats: Option<u32>| seats?.checked_sub(1));
    let expiry = async || read(db.client(), "seats").await.expiry_ms;
    assert_eq!(book().await?, None);
    db.put_json("seats", &2).if_absent().ttl(Duration::from_secs(3_600)).await?;
    let before = expiry().await;
    assert_ne!(before, 0);
    assert_eq!((book().await?.unwrap().value, expiry().await), (1, before));
    assert_eq!((book().persist().await?.unwrap().value, expiry().await), (0, 0));

    let context = db.get("seats").siblings().await?.context;
    for seats in [5, 6] {
        db.put_json("seats", &seats).context(&context).await?;
    }
    assert!(matches!(book().await, Err(Error::Conflict { .. })));
    let swapped = book().last_writer_wins().await?.unwrap();
    assert_eq!(db.get_json("seats").await?, Some(swapped.value));
    Ok(())
}

async fn a_transaction_writes_all_keys_or_none(db: &Db) -> TestResult {
    let add = |key: &'static str| KeyOperation::new(key).then(Mutation::Add(5));
    let pay = || db.transact([add("{ada}:balance"), add("{ada}:payment").when(Condition::Absent)]);
    assert_eq!(pay().await?.results[0].number, Some(5));
    assert!(matches!(pay().await, Err(Error::ConditionFailed { key, .. }) if key == "{ada}:payment"));
    assert_fails(db.transact([add("{ada}:balance"), add("{bob}:balance")]).await, FailureKind::BadRequest);
    assert_eq!(db.get_json("{ada}:balance").linearizable().await?, Some(5));
    Ok(())
}

async fn invalid_requests_write_nothing(db: &Db) -> TestResult {
    assert_fails(db.transact([]).await, FailureKind::BadRequest);
    assert_fails(db.append("new", "list", &1).quorum(Quorum::All).await, FailureKind::BadRequest);
    assert_fails(db.put("new", "v").quorum(Quorum::All).if_absent().await, FailureKind::BadRequest);
    assert_fails(db.put("new", vec![0; VALUE_BYTES_MAX + 1]).if_absent().await, FailureKind::TooLarge);
    db.put("new", vec![0; VALUE_BYTES_MAX]).if_absent().await?;
    Ok(())
}

/// Adds 12 to a number, which must be `from`, in concurrent swaps. Returns their fencing tokens in the order of their values.
async fn count_up(cluster: &mut Cluster, from: u32) -> Vec<u64> {
    cluster.linked().await;
    let db = Db::from(cluster.client().await);
    let increment = |_| db.compare_and_swap_json("count", |count: Option<u32>| Some(count.unwrap_or(0) + 1)).into_future();
    let swaps = (0..12).map(increment).collect::<JoinSet<_>>().join_all().await;
    let mut swaps: Vec<_> = swaps.into_iter().map(|swap| swap.unwrap().unwrap()).collect();
    swaps.sort_by_key(|swap| swap.value);
    assert!(swaps.iter().map(|swap| swap.value).eq(from + 1..=from + 12), "{swaps:?}");
    swaps.iter().map(|swap| swap.fencing_token).collect()
}

#[tokio::test]
async fn swaps_need_a_majority_and_survive_crashes() -> TestResult {
    let (mut cluster, db) = start("transactions-crashes").await;
    let ring = db.client().ring_table().await?;
    let owners = &ring.owners[usize::from(henge::unstable::ring::partition_of(b"count", ring.owners.len().try_into()?).0)];
    cluster.peers.sort_by_key(|peer| owners.iter().position(|owner| ring.members[usize::from(*owner)].address == peer.address));

    let mut tokens = count_up(&mut cluster, 0).await;
    cluster.peers[0].kill().await;
    tokens.extend(count_up(&mut cluster, 12).await);

    cluster.peers[1].kill().await;
    cluster.linked().await;
    assert_fails(db.get("count").linearizable().await, FailureKind::Unavailable);
    assert_fails(db.put("count", "0").if_absent().await, FailureKind::Unavailable);
    cli(&cluster, "put count 0 --if-absent", 3).await;
    db.put("plain", "still available").quorum(Quorum::Exactly(1)).await?;

    // The first owner has missed half of the swaps.
    cluster.peers[2].kill().await;
    cluster.peers[0].start().await;
    cluster.peers[1].start().await;
    tokens.extend(count_up(&mut cluster, 24).await);
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    cluster.check_events();
    Ok(())
}

/// Runs a command line, whose arguments have no spaces.
async fn try_cli(cluster: &Cluster, line: &str) -> CommandOutput {
    let peers = cluster.addresses().join(",");
    henge(&["--peer", &peers].into_iter().chain(line.split_whitespace()).collect::<Vec<_>>()).await
}

async fn cli(cluster: &Cluster, line: &str, code: i32) -> CommandOutput {
    let output = try_cli(cluster, line).await;
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    output
}

async fn cli_json(cluster: &Cluster, line: &str, code: i32) -> Value {
    serde_json::from_str(&cli(cluster, &format!("--json {line}"), code).await.stdout).unwrap()
}

#[tokio::test]
async fn the_command_line_writes_conditionally() -> TestResult {
    let (cluster, db) = start("transactions-cli").await;
    tags_pass_from_one_command_to_the_next(&cluster).await;
    update_keeps_the_type_and_loses_no_change(&cluster, &db).await?;
    a_failed_update_writes_nothing(&cluster).await;

    let script = r#"printf 'PUT s a --if-absent\nPUT s b --if-absent\nGET s\n' | "$0" --peer "$1" shell"#;
    let shell = run(command("sh").args(["-c", script, PROGRAM, &cluster.peers[0].address])).await;
    assert_eq!(shell.stdout, "a\n");
    assert_contains(&shell.stderr, &["condition failed: s already exists"]);
    Ok(())
}

async fn tags_pass_from_one_command_to_the_next(cluster: &Cluster) {
    let create = || try_cli(cluster, r#"put doc {"a":1} --if-absent --etag"#);
    let mut creators = <[_; 3]>::from(tokio::join!(create(), create(), create()));
    creators.sort_by_key(|creator| creator.code);
    assert_eq!(creators.each_ref().map(|creator| creator.code), [0, 7, 7].map(Some), "{creators:?}");
    let first = cli(cluster, "get doc --etag", 0).await.stdout;
    assert_eq!(first, creators[0].stdout);

    let patched = cli_json(cluster, &format!("patch doc.b 2 --if-match {first}"), 0).await;
    assert!(patched["applied"] == true && patched["fencing_token"].as_u64() > Some(0), "{patched}");
    let second = patched["etag"].as_str().unwrap();
    assert_eq!(cli_json(cluster, "get doc --linearizable", 0).await["etag"], second);
    let refused = cli_json(cluster, &format!("del doc --if-match {first}"), 7).await;
    assert_eq!(refused, json!({"key": "doc", "applied": false, "etag": second, "fencing_token": null}));
    cli(cluster, "del doc --if-absent", 7).await;
    assert_eq!(cli(cluster, "query doc.b --linearizable", 0).await.stdout, "2\n");
    cli(cluster, &format!("del doc --if-match {second}"), 0).await;
    cli(cluster, "del doc --if-absent", 0).await;
    cli(cluster, "get doc --linearizable", 1).await;
}

async fn update_keeps_the_type_and_loses_no_change(cluster: &Cluster, db: &Db) -> TestResult {
    let increment = || cli(cluster, "update n --default 0 -- xargs expr 1 +", 0);
    tokio::join!(increment(), increment(), increment(), increment());
    assert_eq!(db.get_json("n").await?, Some(4));
    cli(cluster, "update text --default a -- tr a 1", 0).await;
    assert_eq!(db.get_json("text").await?, Some(json!("1")));
    cli(cluster, "put page a --type text/html", 0).await;
    cli(cluster, "update page -- tr a 1", 0).await;
    assert_eq!(cli_json(cluster, "get page", 0).await["value"], json!({"text": "1", "content_type": "text/html"}));
    db.put("large", vec![b'a'; VALUE_BYTES_MAX]).await?;
    cli_json(cluster, "update large -- tr a b", 0).await;
    assert!(db.get("large").await?.unwrap() == vec![b'b'; VALUE_BYTES_MAX]);
    Ok(())
}

async fn a_failed_update_writes_nothing(cluster: &Cluster) {
    cli(cluster, "put kept 1", 0).await;
    cli(cluster, "incr hits", 0).await;
    for (line, code, message) in [
        ("missing -- cat", 1, "--default"),
        ("hits -- cat", 4, "counter"),
        ("kept -- ./no-such-program", 2, "cannot run"),
        ("kept -- false", 4, "false failed"),
        ("kept -- true", 4, "printed no value"),
        ("kept -- echo text", 4, "holds JSON"),
        ("kept -- yes", 4, "size limit"),
    ] {
        assert_contains(&cli(cluster, &format!("update {line}"), code).await.stderr, &[message]);
    }
    assert_eq!(cli(cluster, "get kept", 0).await.stdout, "1\n");

    // The filter itself changes the key, so every attempt loses.
    let peer = cluster.peers[0].address.as_str();
    let rival = [PROGRAM, "--peer", peer, "update", "kept", "--", "xargs", "expr", "1", "+"];
    let lost = run(command(PROGRAM).args(["--peer", peer, "update", "kept", "--attempts", "2", "--"]).args(rival)).await;
    assert_eq!(lost.code, Some(7), "{lost:?}");
    assert_eq!(cli(cluster, "get kept", 0).await.stdout, "3\n");
}
