//! docs/deploy/nginx.conf, run by a real nginx.

use crate::harness::http::{Endpoint, JSON};
use crate::harness::{Cluster, Folder, Frontend, free_address, tools, until};
use henge::unstable::limits::HTTP_CONTEXT_CHARS_MAX;
use serde_json::{Value, json};
use std::process::{Child, Command, Stdio};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

const RECIPE: &str = include_str!("../../docs/deploy/nginx.conf");

/// A single nginx process, killed on drop.
struct Nginx {
    process: Child,
    endpoint: Endpoint,
    _folder: Folder,
}

impl Nginx {
    /// Starts nginx with `config` in its `http` block, replacing the recipe's addresses by those of the test.
    async fn start(name: &str, config: &str, upstreams: &[Endpoint]) -> Nginx {
        let folder = Folder::new(name);
        let endpoint = Endpoint(free_address());
        let mut config = config.replace("127.0.0.1:8080", &endpoint.0);
        // tests/s3/clients/ uses the server for S3.
        config = config.replace("127.0.0.1:8081", &free_address());
        for (port, upstream) in (7501..).zip(upstreams) {
            config = config.replace(&format!("127.0.0.1:{port}"), &upstream.0);
        }
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let config = format!("daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{config} }}");
        std::fs::write(folder.path().join("nginx.conf"), config).unwrap();
        let mut command = Command::new("nginx");
        command.arg("-p").arg(folder.path()).args(["-c", "nginx.conf", "-g", "error_log error.log;"]).stdin(Stdio::null());
        let mut nginx = Nginx { process: command.spawn().unwrap(), endpoint, _folder: folder };
        until("nginx to listen", async || {
            assert_eq!(nginx.process.try_wait().unwrap(), None, "nginx exited");
            TcpStream::connect(&nginx.endpoint.0).await.ok()
        })
        .await;
        nginx
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn the_recipe_passes_hosts_keys_large_contexts_and_large_bodies() {
    if !tools::available("nginx", &["-v"]) {
        return;
    }
    let mut cluster = Cluster::new("http-proxy", 3)
        .serving(&[Frontend::Http])
        .flags(&["--http-allowed-hosts", "henge.example.org,henge"])
        .form()
        .await;
    let endpoints = cluster.endpoints();
    let nginx = Nginx::start("http-proxy-recipe", RECIPE, &endpoints).await;
    let (proxy, direct) = (&nginx.endpoint, &endpoints[0]);
    proxy.request("GET", "/readyz", &[("Host", "henge.example.org")], None).await.assert_status(200, "");
    proxy.request("GET", "/keys", &[("Host", "other.example")], None).await.assert_status(421, "misdirected");

    // Without the recipe, nginx sends the upstream's name as Host.
    let minimal =
        "upstream henge { server 127.0.0.1:7501; } server { listen 127.0.0.1:8080; location / { proxy_pass http://henge; } }";
    let minimal = Nginx::start("http-proxy-minimal", minimal, &endpoints).await;
    minimal.endpoint.put("/kv/a", "1").await.assert_status(201, "");

    for path in
        ["/kv/a//b/", "/kv/a/../c", "/kv/%25%FF+%3F", "/doc/x%2Fy/z", "/doc/x%2Fy/7", &format!("/kv/{}", "%FE".repeat(4_096))]
    {
        proxy.send_json("PUT", path, "7").await.assert_status(201, "");
        assert_eq!(direct.get(path).await.assert_status(200, "").body, b"7");
        proxy.request("PUT", path, &[JSON, ("If-Match", "*")], Some(b"8")).await.assert_status(204, "");
        assert_eq!(direct.get(path).await.body, b"8");
    }
    proxy.get("/kv/%00").await.assert_status(400, "");
    let batch = format!(r#"{{"keys":["a"]}}{}"#, " ".repeat(2 << 20));
    proxy.send_json("POST", "/batch/get", &batch).await.assert_status(200, "");
    let large = "x".repeat(9 << 20);
    proxy.put("/kv/large", &large).await.assert_status(201, "");
    assert!(proxy.get("/kv/large").await.body == large.as_bytes());
    let found = proxy.get("/kv/a").await;
    proxy.request("GET", "/kv/a", &[("If-None-Match", found.header("etag").unwrap())], None).await.assert_status(304, "");

    // Patching every second field fragments the context, here beyond nginx's default limit for response headers.
    let fields = |step| Value::from_iter((0..4_800).step_by(step).map(|n| (format!("f{n:04}"), json!(step)))).to_string();
    proxy.send_json("PUT", "/doc/wide?deadline=60000", &fields(1)).await.assert_status(201, "");
    proxy.send_json("PATCH", "/doc/wide?deadline=60000", &fields(2)).await.assert_status(204, "");
    let wide = "/doc/wide?deadline=60000";
    let found = proxy.get(wide).await;
    for context in [found.assert_status(200, "").context(), direct.get(wide).await.context()] {
        assert!((4 << 10..HTTP_CONTEXT_CHARS_MAX).contains(&context.len()), "{} characters", context.len());
    }
    proxy.request("PUT", wide, &[JSON, ("Henge-Context", found.context())], Some(b"{}")).await.assert_status(201, "");
    assert_eq!(proxy.get(wide).await.assert_status(200, "").body, b"{}");

    cluster.peers[2].kill().await;
    cluster.linked().await;
    for _ in &endpoints {
        proxy.put("/kv/a", "2").await.assert_status(201, "");
    }

    // An increment that has reached no peer goes to another. This nginx has yet to learn which peer is down.
    let unaware = Nginx::start("http-proxy-unaware", RECIPE, &endpoints).await;
    for _ in &endpoints {
        unaware.endpoint.send_json("POST", "/doc/page/views", r#"{"increment":1}"#).await.assert_status(204, "");
    }
    assert_eq!(direct.get("/doc/page/views").await.json(), json!(3));
    cluster.check_events();
}

/// How often nginx sends a request to three peers that each close the connection without responding.
async fn attempts(method: &str, path: &str, headers: &[(&str, &str)]) -> usize {
    let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upstreams = vec![Endpoint(upstream.local_addr().unwrap().to_string()); 3];
    // The recipe must not depend on the http block around it.
    let config = format!("proxy_next_upstream error timeout non_idempotent;\n{RECIPE}");
    // Each request needs a new nginx, because one avoids the peers that have failed.
    let nginx = Nginx::start("http-proxy-resend", &config, &upstreams).await;

    let mut requests = 0;
    let close_without_responding = async {
        loop {
            upstream.accept().await.unwrap().0.read_u8().await.unwrap();
            requests += 1;
        }
    };
    let body = (method == "POST").then_some(&b"{}"[..]);
    let response = tokio::select! {
        response = nginx.endpoint.request(method, path, headers, body) => response,
        never = close_without_responding => never,
    };
    assert_eq!(response.status, 502, "{method} {path}");
    requests
}

#[tokio::test]
async fn the_recipe_resends_only_requests_that_cannot_count_twice() {
    if !tools::available("nginx", &["-v"]) {
        return;
    }
    for (method, path, headers) in [
        ("PUT", "/kv/a", &[("If-None-Match", "*")][..]),
        ("DELETE", "/kv/a", &[("If-Match", "*")]),
        ("POST", "/doc/u/views", &[JSON]),
        ("POST", "/doc/u?path=views", &[JSON]),
        ("POST", "/transact", &[JSON]),
    ] {
        assert_eq!(attempts(method, path, headers).await, 1, "{method} {path}");
    }
    for (method, path) in [("GET", "/doc/u"), ("DELETE", "/kv/a"), ("DELETE", "/keys?prefix=a")] {
        assert_eq!(attempts(method, path, &[]).await, 3, "{method} {path}");
    }
}
