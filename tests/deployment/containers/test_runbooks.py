"""Follows the operating pages, in the order in which a cluster meets them."""

import shutil
from collections.abc import Iterator

import pytest
from engine import DEPLOY, Engine
from hosts import Host
from runbook import PEERS, Command, File, follow, matches, steps

# Debian's unit would need its user and its chroot.
HAPROXY_UNIT = f"""
[Service]
Environment=PEER_1=db-1.example.org PEER_2=db-2.example.org PEER_3=db-3.example.org PEER_CA=/etc/haproxy/henge-ca.pem
ExecStart=haproxy -W -f {DEPLOY / "haproxy.cfg"}
ExecReload=/bin/kill -USR2 $MAINPID
"""


@pytest.fixture
def hosts(engine: Engine) -> Iterator[dict[str, Host]]:
    hosts = {name: Host(engine, name) for name in ["ops", "app", *PEERS]}

    checkout = hosts["ops"].home / "henge"
    (checkout / "target/dist").mkdir(parents=True)
    (checkout / "target/dist/henge").symlink_to(shutil.which("henge"))
    (checkout / "docs").symlink_to(DEPLOY.parent)

    yield hosts
    for host in hosts.values():
        host.power_off()


def start_haproxy(hosts: dict[str, Host]) -> None:
    shutil.copy(hosts["ops"].home / "tls/ca.pem", hosts["app"].path("/etc/haproxy/henge-ca.pem"))
    File("app", "/etc/systemd/system/haproxy.service", HAPROXY_UNIT).run(hosts)
    Command("app", "systemctl start haproxy", "").run(hosts)
    probe = "curl -s --cacert /etc/haproxy/henge-ca.pem https://localhost:7500/healthz"
    Command("app", f"until {probe}; do sleep 0.1; done", "ok").run(hosts)


def test_a_cluster_is_set_up_rekeyed_backed_up_upgraded_and_recovered(hosts):
    follow("production.md", hosts)
    start_haproxy(hosts)
    follow("replace-ca.md", hosts)
    Command("app", "systemctl stop haproxy", "").run(hosts)

    for page in ["backup.md", "upgrade.md", "recover.md"]:
        follow(page, hosts)


def test_steps_are_read_in_order():
    page = "```sh\nops# skipped\n```\n```console\nops# a \\\n  b\nout\ndb-N# c\n```\n<!-- test: db-2# d -->\n"
    page += "```toml\n# /etc/f, on each host\n```\n"
    commands = [Command("ops", "a \\\n  b", "out\n"), Command("db-N", "c", ""), Command("db-2", "d ", "")]
    assert list(steps(page)) == [*commands, File("each host", "/etc/f", "# /etc/f, on each host\n")]


def test_only_ids_widths_and_ellipses_may_differ():
    assert matches("│ 0a1b2c3d ┆ up │\n…\n3 peers", "│ 99999999 ┆ up    │\nmore\nlines\n3 peers\n")
    assert not matches("3 peers", "2 peers")
    assert not matches("", "a warning")
    assert not matches("up\n…", "down\nup")


def test_an_ellipsis_on_its_own_line_stands_for_whole_lines_or_none():
    assert matches("down\n…\n2 peers", "down\n2 peers")
    assert matches("down\n…\n2 peers", "down\na warning\n2 peers")
    assert matches("…", "")
    assert not matches("down\n…\n2 peers", "down\n12 peers")
