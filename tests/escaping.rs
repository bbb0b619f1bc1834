//! What users have sent or stored is escaped wherever a person reads it, and unchanged wherever a program does.

use crate::harness::process::{PROGRAM, command, run};
use crate::harness::s3::S3;
use crate::harness::{Cluster, Frontend, assert_contains, henge, tools, until};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

/// A line feed, a control sequence in its 7-bit and its 8-bit form, and a right-to-left override.
const TEXT: &str = "é\nFORGED\x1b[2J\u{9b}2J\u{202e}";
const ESCAPED: &str = r"é\nFORGED\u{1b}[2J\u{9b}2J\u{202e}";

#[track_caller]
fn assert_harmless(output: &str) {
    assert!(!output.contains("\nFORGED") && !output.contains(['\x1b', '\u{9b}', '\u{202e}']), "{output:?}");
}

/// The event that a peer logs about an S3 query that holds [`TEXT`].
async fn logged_event(format: &str) -> String {
    let cluster = Cluster::new(&format!("escaping-{format}"), 1)
        .serving(&[Frontend::S3])
        .flags(&["--log-filter", "debug", "--log", format])
        .form()
        .await;
    let clients = S3::clients(&cluster).await;
    clients[0].call(&format!("GET /files?x-amz-{}=1", utf8_percent_encode(TEXT, NON_ALPHANUMERIC)));

    let is_logged = |log: &String| log.contains("FORGED") && log.ends_with('\n');
    let log = until("the event", async || Some(cluster.peers[0].stderr()).filter(is_logged)).await;
    assert_harmless(&log);
    log.lines().find(|line| line.contains("FORGED")).unwrap().to_string()
}

#[tokio::test]
async fn a_text_log_escapes_what_a_client_sent() {
    assert_contains(&logged_event("text").await, &["an S3 request failed method=GET", ESCAPED]);
}

#[tokio::test]
async fn a_json_log_escapes_what_a_client_sent_and_a_parser_gets_it_back() {
    let event: Value = serde_json::from_str(&logged_event("json").await).unwrap();
    assert_contains(event["fields"]["error"].as_str().unwrap(), &[TEXT]);
}

#[tokio::test]
async fn diagnostics_and_explanations_are_escaped() {
    let cluster = Cluster::formed("escaping-diagnostics", 1).await;
    let address = &cluster.peers[0].address;
    let db = henge::connect(address).await.unwrap();
    let context = db.put_json("document", &json!({ TEXT: 0 })).returning_context().await.unwrap();
    for sibling in [1, 2] {
        db.patch("document", TEXT, &sibling).context(&context).await.unwrap();
    }

    let commands: [&[&str]; 8] = [
        &["get", TEXT],
        &["why", TEXT, TEXT],
        &["why", "document"],
        &["get", "document"],
        &["put", TEXT, "1", "-v"],
        &["put", TEXT, "1", "--if-absent"],
        &["load", TEXT],
        &["config", "check", TEXT],
    ];
    for arguments in commands {
        let output = henge(&[&["--peer", address], arguments].concat()).await;
        let text = output.stdout + &output.stderr;
        assert_harmless(&text);
        // A table may wrap the rest.
        assert_contains(&text, &[r"é\nF"]);
    }
}

#[tokio::test]
async fn keys_and_values_are_escaped_only_for_a_terminal() {
    if !tools::available("python3", &["-c", "import pty; pty.openpty()"]) {
        return;
    }
    let cluster = Cluster::formed("escaping-terminal", 1).await;
    let address = &cluster.peers[0].address;
    henge::connect(address).await.unwrap().put(TEXT, "a\tb\n\x1b[2J\u{9b}").await.unwrap();

    let pipe = async |arguments: &[&str]| henge(&[&["--peer", address], arguments].concat()).await.stdout;
    let terminal = async |arguments: &[&str]| {
        let spawn = ["-c", "import pty, sys; pty.spawn(sys.argv[1:])", PROGRAM, "--peer", address];
        run(command("python3").env("TERM", "xterm").args(spawn).args(arguments)).await.stdout.replace("\r\n", "\n")
    };

    assert_eq!(terminal(&["get", TEXT]).await, "a\tb\n\\u{1b}[2J\\u{9b}\n");
    assert_eq!(terminal(&["scan"]).await, format!("{ESCAPED}\n"));
    for arguments in [["scan", "--values"], ["status", TEXT]] {
        let text = terminal(&arguments).await;
        assert_harmless(&text);
        assert_contains(&text, &[r"é\nFORGED"]);
    }

    assert_eq!(pipe(&["get", TEXT]).await, "a\tb\n\x1b[2J\u{9b}");
    assert_eq!(pipe(&["scan"]).await, format!("{TEXT}\n"));
    assert_eq!(terminal(&["get", TEXT, "-o", "-"]).await, "a\tb\n\x1b[2J\u{9b}");

    // JSON keeps its meaning.
    let json: [&[&str]; 4] = [&["scan", "--json"], &["get", TEXT, "--json"], &["watch", "--once"], &["export"]];
    for arguments in json {
        let text = terminal(arguments).await;
        assert_harmless(&text);
        assert!(text.lines().any(|line| serde_json::from_str(line).is_ok_and(|line: Value| line["key"] == TEXT)), "{text}");
        assert_contains(&pipe(arguments).await, &["\u{9b}"]);
    }
    assert_harmless(&terminal(&["export", "--format", "resp"]).await.replace("\nFORGED", ""));
}
