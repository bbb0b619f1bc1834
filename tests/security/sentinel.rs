//! Sentinel clients with TLS and a token.

use super::Site;
use crate::harness::sentinel::Applications;
use serde_json::json;

#[tokio::test]
async fn sentinel_clients_fail_over_to_a_host_that_the_certificate_names() {
    let mut site = Site::new("security-sentinel", 3).await;

    // The second peer listens at an IP address, but its frontends' certificate has only a name.
    site.issue("named", "localhost", |_| {});
    let [certificate, key] = ["tls/named.pem", "tls/named.key"].map(|file| site.path(file));
    let http = site.peers[1].http().0.replace("127.0.0.1", "localhost");
    site.peers[1].add_flags(&["--frontend-tls-cert", &certificate, "--frontend-tls-key", &key, "--http-advertise", &http]);
    site.form(3).await;

    let token = site.token("app", "--rights write --prefix redis-py --prefix ioredis --prefix redis-rb").await;
    let settings = json!({"name": "mymaster", "token": token, "ca": site.path("tls/ca.pem")});
    let [first, second, _] = &mut site.peers[..] else { unreachable!() };
    let Some(mut applications) = Applications::start(site.folder.path(), &[first, second], settings).await else { return };
    assert_eq!(applications.arrive_at(first).await, [""; 0]);
    applications.survive_stop(first, second).await;

    site.start(0).await;
    site.linked(3).await;
    let [first, second, _] = &mut site.peers[..] else { unreachable!() };
    applications.survive_kill(second, first).await;
    site.assert_nothing_leaked();
}
