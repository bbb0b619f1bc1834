//! The ways to reach a Redis server: TLS with the certificates that OpenSSL makes, a Unix socket, and URLs with a query.

use super::servers::{Servers, start_redis};
use crate::harness::{assert_contains, free_ports, tools};

/// Two self-signed CA certificates with the same name, and a certificate from the first that has only a common name. Like that of
/// Redis's gen-test-certs.sh, it has X.509 version 1 before OpenSSL 3.2.
const CERTIFICATES: &str = "
    for ca in ca other; do
        openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=Authority -keyout $ca.key -out $ca.crt
    done
    openssl req -new -nodes -newkey rsa:2048 -subj /CN=Generic-cert -keyout redis.key |
        openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -out redis.crt";

/// Runs `henge load`, and checks its exit code, a part of its output, and that it shows no password.
async fn assert_load(servers: &Servers, arguments: &str, code: i32, expected: &str) {
    let output = servers.shell(&format!("henge load {arguments} 2>&1"), code).await.stdout;
    assert_contains(&output, &[expected]);
    assert!(!output.contains("hunter2"), "{output}");
}

#[tokio::test]
async fn tls_works_with_the_certificates_of_openssl_and_each_refusal_names_a_flag() {
    if !tools::available("openssl", &["version"]) {
        return;
    }
    let Some(mut servers) = Servers::start("load-tls").await else { return };
    servers.shell(CERTIFICATES, 0).await;
    servers.redis.call("SET a 1").await;

    let port = free_ports(1);
    let url = format!("rediss://127.0.0.1:{port}");
    let client = "--redis-tls-cert redis.crt --redis-tls-key redis.key";
    let name = "--redis-tls-name Generic-cert";
    let files = "ssl_ca_certs=ca.crt&ssl_certfile=redis.crt&ssl_keyfile=redis.key";

    for version in ["TLSv1.2", "TLSv1.3"] {
        let issued = "tls-cert-file redis.crt tls-key-file redis.key tls-ca-cert-file ca.crt tls-auth-clients yes";
        assert_eq!(servers.redis.call(&format!("CONFIG SET {issued} tls-protocols {version} tls-port {port}")).await, "+OK");
        for (arguments, code, expected) in [
            (format!("{url} --redis-tls-ca ca.crt {name} {client}"), 0, "1 acknowledged"),
            (format!("'valkeys://127.0.0.1:{port}?{files}' {name}"), 0, "1 acknowledged"),
            (format!("{url} --redis-tls-ca other.crt {name} {client}"), 3, "--redis-tls-ca"),
            (format!("'{url}?{files}&ssl_check_hostname=false'"), 3, "--redis-tls-name"),
            (format!("{url} --redis-tls-ca ca.crt {name}"), 3, "--redis-tls-cert"),
            (format!("'{url}?{files}' --redis-tls-cert redis.crt --redis-tls-key ca.key"), 2, "does not belong"),
        ] {
            assert_load(&servers, &arguments, code, expected).await;
        }

        assert_eq!(servers.redis.call("CONFIG SET tls-cert-file ca.crt tls-key-file ca.key tls-auth-clients no").await, "+OK");
        for (arguments, code, expected) in [
            (format!("{url} --redis-tls-ca ca.crt"), 0, "1 acknowledged"),
            (format!("'{url}?ssl_cert_reqs=none' --redis-tls-ca other.crt"), 3, "--redis-tls-insecure"),
            (format!("'{url}?ssl_cert_reqs=none' --redis-tls-insecure"), 0, "1 acknowledged"),
        ] {
            assert_load(&servers, &arguments, code, expected).await;
        }
    }
}

#[tokio::test]
async fn a_socket_is_reached_and_a_query_gives_the_database_and_the_password() {
    let Some(servers) = Servers::start("load-socket").await else { return };
    let (port, _server) = start_redis(servers.cluster.folder.path(), &["--unixsocket", "s"]).await;
    servers.shell(&format!("redis-cli -p {port} MSET a 1 b 2; redis-cli -p {port} -n 2 SET c 3"), 0).await;
    assert_load(&servers, "s", 0, "3 keys: 3 acknowledged").await;

    servers.shell("redis-cli -s s CONFIG SET requirepass p@hunter2", 0).await;
    let tcp = format!("'valkey://127.0.0.1:{port}?db=2&password=p@hunter2&socket_timeout=5'");
    for (arguments, code, expected) in [
        (tcp.as_str(), 0, "1 key: 1 acknowledged"),
        // The folder's own path may be too long for a socket.
        ("'redis+socket://:p%40hunter2@/proc/self/cwd/s?virtual_host=2'", 0, "1 key: 1 acknowledged"),
        ("'s?db=0&password=p@hunter2'", 0, "2 keys: 2 acknowledged"),
        ("'s?password=hunter2'", 4, "WRONGPASS"),
        ("'missing?password=hunter2'", 2, "cannot read missing?password=…: No such file"),
        (":hunter2@127.0.0.1", 2, "cannot read :…: No such file"),
        ("ada:hunter2@127.0.0.1:1/2", 2, "cannot read ada:…: No such file"),
        ("127.0.0.1:1,Password=hunter2", 2, "No such file"),
        ("'s?password=p&hunter2=1'", 2, "parameter 2"),
        ("dump.rdb 's?password=hunter2'", 2, "unexpected argument"),
        ("s --redis-tls-insecure", 2, "rediss://"),
    ] {
        assert_load(&servers, arguments, code, expected).await;
    }

    servers.shell("redis-cli -s s -a p@hunter2 CONFIG SET requirepass 'p?db=hunter2'", 0).await;
    assert_load(&servers, &format!("'redis://:p?db=hunter2@127.0.0.1:{port}/2'"), 2, "percent-encode the password").await;
    assert_load(&servers, &format!("'redis://:p%3Fdb=hunter2@127.0.0.1:{port}/2'"), 0, "1 key: 1 acknowledged").await;
}

#[tokio::test]
async fn a_password_that_the_server_quotes_is_not_shown() {
    let Some(servers) = Servers::start("load-without-auth").await else { return };
    let (port, _server) = start_redis(servers.cluster.folder.path(), &["--rename-command", "AUTH", "OWN-AUTH"]).await;
    assert_load(&servers, &format!("redis://:hunter2@127.0.0.1:{port}"), 4, "unknown command").await;
}

#[tokio::test]
async fn the_name_of_a_file_may_look_like_a_url() {
    let Some(servers) = Servers::start("load-file-names").await else { return };
    for name in ["'export?a=b'", "unix:users"] {
        assert_load(&servers, name, 2, "No such file").await;
        servers.shell(&format!(r#"echo '{{"key": "k", "value": 1}}' >{name}"#), 0).await;
        assert_load(&servers, name, 0, "1 acknowledged").await;
    }
}
