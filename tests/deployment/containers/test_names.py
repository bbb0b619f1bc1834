"""Peers that listen on host names, which takes a name service."""

from engine import Engine, output, succeeded, until


def test_a_redirect_keeps_the_name_of_the_http_listener_and_the_peer_accepts_it(engine: Engine) -> None:
    tls = engine.directory / "tls"
    output("henge", "tls", "init", "--dir", tls, "db-1,web-1", "db-2,web-2")
    for number in (1, 2):
        variables = {
            "HENGE_LISTEN": f"db-{number}:7401",
            "HENGE_PEER": f"db-{number}:7401",
            "HENGE_HTTP": f"web-{number}:7501",
            "HENGE_HTTP_ALLOWED_HOSTS": "proxy.example",
            "HENGE_TLS_CA": f"{tls}/ca.pem",
            "HENGE_TLS_CERT": f"{tls}/db-{number}.pem",
            "HENGE_TLS_KEY": f"{tls}/db-{number}.key",
        }
        engine.create(f"db-{number}", variables, [f"db-{number}", f"web-{number}"]).start()
    first = engine.containers[0]
    succeeded(first.execute("henge", "form", "--replicas", "1", "--partitions", "8", "db-1:7401", "db-2:7401"))
    until("the link", lambda: first.has_links(2))
    succeeded(first.execute("henge", "put", "k", "v"))
    token = succeeded(first.execute("henge", "token", "create", "app", "--rights", "read"))
    curl = ["curl", "--cacert", tls / "ca.pem", "--oauth2-bearer", token, "--location-trusted"]

    # One peer owns the key, and the other redirects to it.
    (result,) = {output(*curl, "-w", " %{url_effective}", f"https://web-{number}:7501/kv/k?redirect") for number in (1, 2)}
    assert result in (f'"v" https://web-{number}:7501/kv/k' for number in (1, 2))
    for host, status in [("db-1", "200"), ("proxy.example", "200"), ("other.example", "421")]:
        assert output(*curl, "-H", f"Host: {host}", "-o", "/dev/null", "-w", "%{http_code}", "https://web-1:7501/kv/k") == status
