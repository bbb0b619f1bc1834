//! Checks the alert rules and the Grafana dashboard in docs/deploy against running peers and `promtool`.

mod promql;

use crate::harness::http::Endpoint;
use crate::harness::process::{command, run};
use crate::harness::{Cluster, Folder, Frontend, henge, tools, until};
use promql::Catalog;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ALERTS: &str = include_str!("../docs/deploy/alerts.yml");
const ALERT_TESTS: &str = include_str!("monitoring/alerts.test.yml");
const DASHBOARD: &str = include_str!("../docs/deploy/grafana.json");

/// A PromQL expression, and the legend or annotations that refer to its labels.
struct Query {
    name: String,
    expression: String,
    template: String,
}

fn alerts() -> Vec<Query> {
    let parse = |rule: &str| {
        let (name, rest) = rule.split_once('\n')?;
        let (condition, template) = rest.split_once("labels:")?;
        let expression = condition.split("for:").next()?.split_once("expr:")?.1.trim_start_matches([' ', '|']);
        Some(Query { name: name.into(), expression: expression.into(), template: template.into() })
    };
    ALERTS.split("- alert: ").skip(1).map(|rule| parse(rule).expect("a rule has expr, for and labels in this order")).collect()
}

/// The queries of the dashboard's panels and variables.
fn dashboard_queries() -> Vec<Query> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap().to_string();
    let mut queries = Vec::new();
    for panel in items(&dashboard["panels"]).iter().filter(|panel| panel["type"] != "row") {
        assert_eq!(panel["datasource"]["uid"], "${datasource}", "{}", panel["title"]);
        queries.extend(items(&panel["targets"]).iter().map(|target| Query {
            name: text(&panel["title"]),
            expression: text(&target["expr"]).replace("$__rate_interval", "1m"),
            template: text(&target["legendFormat"]),
        }));
    }
    for variable in items(&dashboard["templating"]["list"]).iter().filter(|variable| variable["type"] == "query") {
        let query = text(&variable["query"]);
        let (selector, label) = query.trim_start_matches("label_values(").trim_end_matches(')').rsplit_once(", ").unwrap();
        let expression = format!("count by ({label}) ({selector})");
        queries.push(Query { name: text(&variable["name"]), expression, template: String::new() });
    }
    queries
}

/// Scrapes a cluster that is in every state on which a series depends. A series that needs a flag or an event is set up here.
async fn scrape_cluster() -> Catalog {
    let cluster = Cluster::new("monitoring", 4).serving(&[Frontend::Http]);
    let tls = cluster.folder.path().join("tls").display().to_string();
    assert_eq!(henge(&["tls", "init", "--dir", &tls, "peer"]).await.code, Some(0));
    let [ca, certificate, key] = ["ca.pem", "peer.pem", "peer.key"].map(|file| format!("{tls}/{file}"));
    let flags = ["--tls-optional", "--tls-ca", &ca, "--tls-cert", &certificate, "--tls-key", &key];

    let mut cluster = cluster.flags(&flags).form().await;
    let backup = crate::backup::continuous::follow(&cluster, "backup dir --follow").await;
    cluster.peers[3].kill().await;
    cluster.linked().await;

    let mut catalog = Catalog::default();
    let mut keys = 0..;
    // Only some keys belong to the peer that is down, and leave a hint.
    until("a hint and a follower", async || {
        henge(&["--peer", &cluster.peers[0].address, "put", &format!("key{}", keys.next()?), "value"]).await;
        for peer in &cluster.peers[..3] {
            catalog.add_scrape(&peer.http().metrics().await);
        }
        (catalog.has("henge_hints") && catalog.has("henge_follower_lag_seconds")).then_some(())
    })
    .await;
    drop(backup);
    catalog
}

#[tokio::test]
async fn peers_export_every_metric_and_label_that_is_named() {
    let catalog = scrape_cluster().await;
    for queries in [alerts(), dashboard_queries()] {
        assert!(queries.len() > 10, "found only {} queries", queries.len());
        for Query { name, expression, template } in queries {
            assert_eq!(catalog.check(&expression, &template), Ok(()), "{name}: {expression}");
        }
    }
}

/// The counters and histogram buckets of a scrape, by name and labels.
async fn scrape_counters(http: &Endpoint) -> BTreeMap<String, f64> {
    let text = http.metrics().await;
    let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    let is_counter =
        |series: &str| series.split('{').next().is_some_and(|name| name.ends_with("_total") || name.ends_with("_bucket"));
    samples.filter(|(series, _)| is_counter(series)).map(|(series, value)| (series.to_string(), value.parse().unwrap())).collect()
}

/// `rate()` misses the value with which a series first appears.
#[tokio::test]
async fn no_counter_appears_or_vanishes_with_an_event() {
    if !tools::available("redis-cli", &["--version"]) {
        return;
    }
    let mut cluster = Cluster::new("monitoring-counters", 4);
    cluster.peers[0].serve(&[Frontend::Http, Frontend::Resp]);
    let mut cluster = cluster.form().await;
    let http = cluster.peers[0].http();

    let first = scrape_counters(&http).await;
    let failed_puts = r#"henge_requests_total{kind="put",door="resp",outcome="unavailable"}"#;
    let delivered = r#"henge_hints_paid_total{owner="peer-4"}"#;
    assert_eq!((first.get(failed_puts), first.get(delivered)), (Some(&0.0), Some(&0.0)));

    cluster.peers[3].kill().await;
    cluster.linked().await;
    for key in 0..60 {
        http.put(&format!("/kv/{key}"), "v").await;
    }
    cluster.peers[3].start().await;
    until("the delivery of all hints", async || {
        let is_pending = cluster.peers[0].status().await?.member.hints.iter().any(|backlog| backlog.hints > 0);
        (!is_pending && scrape_counters(&http).await[delivered] > 0.0).then_some(())
    })
    .await;
    for peer in &mut cluster.peers[1..] {
        peer.kill().await;
    }
    cluster.linked().await;
    run(command("redis-cli").args(["-u", &format!("redis://{}", cluster.peers[0].resp()), "SET", "k", "v"])).await;
    let last = scrape_counters(&http).await;
    assert!(last[failed_puts] > 0.0);
    assert_eq!(first.keys().collect::<Vec<_>>(), last.keys().collect::<Vec<_>>());
}

#[test]
fn every_alert_has_advice_and_a_unit_test() {
    for Query { name, template, .. } in alerts() {
        assert!(["severity:", "summary:", "description:"].iter().all(|field| template.contains(field)), "{name} lacks a field");
        assert!(ALERT_TESTS.contains(&format!("alertname=\"{name}\"")), "{name} has no test in alerts.test.yml");
    }
}

#[tokio::test]
async fn promtool_accepts_the_files_and_the_alerts_fire_as_intended() {
    if !tools::available("promtool", &["--version"]) {
        return;
    }
    // promtool parses queries only as parts of rules. JSON is valid YAML.
    let folder = Folder::new("monitoring-promtool");
    let rules = dashboard_queries().into_iter().map(|query| json!({"alert": "Panel", "expr": query.expression}));
    let panels = folder.path().join("panels.yml");
    std::fs::write(&panels, json!({"groups": [{"name": "dashboard", "rules": rules.collect::<Vec<_>>()}]}).to_string()).unwrap();
    let checks: [&[&str]; 4] = [
        &["check", "config", "docs/deploy/prometheus.yml"],
        &["check", "rules", "--lint-fatal", "docs/deploy/alerts.yml"],
        &["check", "rules", "--lint=none", panels.to_str().unwrap()],
        &["test", "rules", "tests/monitoring/alerts.test.yml"],
    ];
    for arguments in checks {
        let output = run(command("promtool").current_dir(env!("CARGO_MANIFEST_DIR")).args(arguments)).await;
        assert_eq!(output.code, Some(0), "promtool {arguments:?}\n{}{}", output.stdout, output.stderr);
    }
}
