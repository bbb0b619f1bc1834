//! A program that embeds a peer, written against the library of commit 28a9865. Do not adapt it to a change in the library. It uses
//! nothing from the test harness.

use henge::auth::{AccessReply, AccessRequest};
use henge::client::{Admin, Options};
use henge::gateway::{Token, http, resp};
use henge::message::{Reply, Request, SyncMode};
use henge::server::{Config, FrontendTls, Gateway, LocalClient, Serve, ServeOptions, check_with, serve_with};
use rustix::process::{Signal, getpid, kill_process};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const TOKEN: &str = "the-token-of-a-test-peer";

/// Runs a peer on four consecutive ports, uses each, and stops it with SIGTERM. `folder` must hold `peer.pem` and `peer.key`.
pub async fn run(folder: &Path, first_port: u16) {
    let [native, http, resp, custom] = [0, 1, 2, 3].map(|offset| format!("127.0.0.1:{}", first_port + offset));
    let token = Some(Token::new(TOKEN.as_bytes()).unwrap());
    let hosts: Vec<http::AllowedHost> = vec!["db.example".parse().unwrap()];
    let gateways = vec![
        http::gateway_with_hosts(http.clone(), false, http::Options { token: token.clone() }, hosts),
        resp::gateway_allowing(resp.clone(), false, resp::Options { token }, vec![resp::Feature::Scripts]),
        Gateway { name: "name", listen: custom.clone(), insecure: false, serve: serve_name() },
    ];
    let config = config(folder, &native);
    let options = options(folder);
    check_with(&config, &options, &gateways).await.unwrap();

    let (ready, is_ready) = tokio::sync::oneshot::channel();
    let server = async { serve_with(config, options, gateways, || ready.send(()).unwrap()).await.unwrap() };
    let clients = async {
        is_ready.await.unwrap();
        use_native(&native).await;

        let script = format!("AUTH {TOKEN}\r\nEVAL \"return redis.call('APPEND', KEYS[1], '!')\" 1 greeting\r\nQUIT\r\n");
        assert_eq!(exchange(&resp, &script).await, "+OK\r\n:6\r\n+OK\r\n");

        let request = format!("GET /kv/greeting HTTP/1.0\r\nHost: db.example\r\nAuthorization: Bearer {TOKEN}\r\n\r\n");
        let response = exchange(&http, &request).await;
        assert!(response.ends_with("\r\n\r\nhello!"), "{response}");

        assert_eq!(exchange(&custom, "").await, "embedded");
        kill_process(getpid(), Signal::TERM).unwrap();
    };
    tokio::join!(server, clients);
}

fn config(folder: &Path, listen: &str) -> Config {
    Config {
        dir: folder.join("data"),
        listen: listen.into(),
        advertise: None,
        name: "embedded".into(),
        zone: "default".into(),
        weight: 1,
        secret: None,
        found: true,
        quarantine: false,
        replace: None,
        sync: SyncMode::Always,
        hedges: true,
        slow_request: Duration::from_secs(1),
        memory_bytes: 1 << 30,
        unload_after: Duration::from_secs(600),
        stop_at_eof: false,
    }
}

fn options(folder: &Path) -> ServeOptions {
    let is_optional = true;
    let tls = FrontendTls::load(folder.join("peer.pem"), folder.join("peer.key"), is_optional).unwrap();
    tls.reload().unwrap();

    let mut options = ServeOptions::default();
    options.frontend_tls = Some(tls);
    options.frontend_threads = Some(2);
    options
}

/// A frontend that sends the peer's name to its first client.
fn serve_name() -> Serve {
    Box::new(|listener: TcpListener, client: LocalClient, _connections_max: usize| {
        Box::pin(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let Reply::Ring(ring) = client.call(Request::Ring).await else { panic!("expected a ring") };
            socket.write_all(ring.members[0].name.as_bytes()).await.unwrap();
            drop(socket);

            client.stopping().await;
        })
    })
}

async fn use_native(address: &str) {
    henge::connect(address).await.unwrap().put("greeting", "hello").await.unwrap();

    let admin = Admin::connect(address, &Options::default()).await.unwrap();
    let Ok(AccessReply::Report(report)) = admin.access(AccessRequest::Report).await else { panic!("expected a report") };
    assert!(report.tls.is_none() && report.frontend_certificate.is_some());
}

async fn exchange(address: &str, request: &str) -> String {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    response
}
