//! Conditional writes that race at different peers.

use crate::harness::s3::{Request, Response, S3, completion, pattern};
use crate::harness::{Cluster, Frontend};

const RACERS: usize = 12;

/// Sends one request from each racer at the same time. Returns the number of the only one that succeeds, and its response.
fn race(clients: &[S3], request: impl Fn(usize, &S3) -> Request + Sync) -> (usize, Response) {
    let (start, request) = (&std::sync::Barrier::new(RACERS), &request);
    let responses: Vec<Response> = std::thread::scope(|scope| {
        let run = |(racer, s3): (usize, &S3)| {
            let (request, s3) = (request(racer, s3), s3.clone());
            scope.spawn(move || (start.wait(), s3.send(request)).1)
        };
        let racers: Vec<_> = clients.iter().cycle().take(RACERS).enumerate().map(run).collect();
        racers.into_iter().map(|racer| racer.join().unwrap()).collect()
    });
    let mut outcomes: Vec<String> = responses.iter().map(Response::outcome).collect();
    outcomes.sort();
    assert_eq!(outcomes, [vec!["200"], vec!["412 PreconditionFailed"; RACERS - 1]].concat());
    responses.into_iter().enumerate().find(|(_, response)| response.status == 200).unwrap()
}

#[tokio::test]
async fn a_conditional_write_of_any_kind_has_one_winner() {
    let cluster = Cluster::new("s3-races", 3).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /races").ok();
    for (name, length) in [("inline", 10), ("chunked", 70_000), ("parts", 70_000)] {
        let (path, mut condition) = (format!("/races/{name}"), ("if-none-match", "*".to_string()));
        for round in 0..2 {
            let data = |racer: usize| pattern(length, (round * RACERS + racer) as u8);
            let (winner, _) = race(&clients, |racer, s3| {
                let request = if name == "parts" {
                    let upload = s3.begin_upload(&path, &[]);
                    completion(&upload, &[s3.upload_part(&upload, 1, &data(racer))])
                } else {
                    Request::new(&format!("PUT {path}")).body(data(racer))
                };
                request.header(condition.0, &condition.1)
            });
            for s3 in &clients {
                let response = s3.call(&format!("GET {path}"));
                assert!(response.body == data(winner), "{name}");
                condition = ("if-match", response.headers["etag"].clone());
            }
        }
        let delete = |etag: &str| clients[1].send(Request::new(&format!("DELETE {path}")).header("if-match", etag)).outcome();
        assert_eq!(["\"0\"", &condition.1, &condition.1].map(delete), ["412 PreconditionFailed", "204", "404 NoSuchKey"]);
    }
    cluster.check_events();
}

#[tokio::test]
async fn a_write_that_races_with_the_deletion_of_its_bucket_is_kept_or_refused() {
    let cluster = Cluster::new("s3-bucket-race", 2).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    for delay_ms in [0, 20, 150, 280, 330] {
        let bucket = format!("/bucket-{delay_ms}");
        clients[0].call(&format!("PUT {bucket}")).ok();
        clients[1].call(&format!("HEAD {bucket}")).ok();
        let (deleted, written) = std::thread::scope(|scope| {
            let deletion = scope.spawn(|| clients[0].call(&format!("DELETE {bucket}")));
            std::thread::sleep(std::time::Duration::from_millis(delay_ms));
            let written = clients[1].call(&format!("PUT {bucket}/key")).outcome();
            (deletion.join().unwrap().outcome(), written)
        });
        let outcomes = [deleted, written, clients[0].call(&format!("GET {bucket}/key")).outcome()];
        let allowed = [["409 BucketNotEmpty", "200", "200"], ["204", "404 NoSuchBucket", "404 NoSuchBucket"]];
        assert!(allowed.iter().any(|allowed| outcomes == *allowed), "{outcomes:?}");
    }
}

#[tokio::test]
async fn a_copy_onto_itself_never_undoes_another_write() {
    let cluster = Cluster::new("s3-copy-race", 2).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    let copy =
        Request::new("PUT /bucket/key").header("x-amz-copy-source", "bucket/key").header("x-amz-metadata-directive", "REPLACE");
    for delay_ms in [0, 5, 20, 50] {
        clients[0].send(Request::new("PUT /bucket/key").body(pattern(2 << 20, 0))).ok();
        std::thread::scope(|scope| {
            // A new checksum takes a copy of the data.
            for request in [copy.clone(), copy.clone(), copy.clone().header("x-amz-checksum-algorithm", "SHA256")] {
                scope.spawn(|| assert_eq!(clients[0].send(request).outcome(), "200"));
            }
            std::thread::sleep(std::time::Duration::from_millis(delay_ms));
            clients[1].send(Request::new("PUT /bucket/key").body("newer")).ok();
        });
        assert!(clients[1].call("GET /bucket/key").text() == "newer");
    }
}

#[tokio::test]
async fn racing_deletions_do_not_report_objects_in_an_empty_bucket() {
    let cluster = Cluster::new("s3-delete-race", 2).serving(&[Frontend::S3]).form().await;
    let clients = S3::clients(&cluster).await;
    clients[0].call("PUT /bucket").ok();
    let mut outcomes = std::thread::scope(|scope| {
        [&clients[0], &clients[1]]
            .map(|s3| scope.spawn(move || s3.call("DELETE /bucket").outcome()))
            .map(|racer| racer.join().unwrap())
    });
    outcomes.sort();
    assert!(outcomes[0] == "204" && ["404 NoSuchBucket", "409 OperationAborted"].contains(&&*outcomes[1]), "{outcomes:?}");
}
