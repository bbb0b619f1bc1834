//! Cargo unifies features, so those that henge enables also apply to the programs that depend on it.

use crate::harness::process::{command, run};
use std::collections::BTreeSet;

/// Features that change what existing code does, or stop it from compiling. A trailing `*` matches any ending.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("aws-lc-rs", &["fips", "non-fips"]),
    ("clap", &["deprecated", "unstable-v5", "wrap_help"]),
    ("libmimalloc-sys", &["override", "secure"]),
    ("log", &["max_level_*", "release_max_level_*"]),
    ("rand", &["unbiased"]),
    ("rustix", &["use-libc"]),
    ("rustls", &["custom-provider", "fips", "prefer-post-quantum", "ring"]),
    ("serde_json", &["arbitrary_precision", "float_roundtrip", "preserve_order"]),
    ("time", &["large-dates", "serde-human-readable"]),
    ("tokio", &["parking_lot", "test-util"]),
    ("toml", &["preserve_order"]),
    ("tracing", &["log", "log-always", "max_level_*", "release_max_level_*"]),
    ("tracing-subscriber", &["env-filter", "tracing-log"]),
    ("zstd-sys", &["pkg-config"]),
];

/// The most crates that a program compiles for the client alone, including henge, procedural macros and build dependencies.
const CLIENT_CRATES_MAX: usize = 90;

/// The distinct lines of `cargo tree`, as `crate version|features`.
async fn tree(flags: &[&str]) -> BTreeSet<String> {
    let mut cargo = command(env!("CARGO"));
    cargo.args(["tree", "--frozen", "--prefix", "none", "--format", "{p}|{f}"]);
    let tree = run(cargo.args(flags).current_dir(env!("CARGO_MANIFEST_DIR"))).await;
    assert_eq!(tree.code, Some(0), "{tree:?}");
    tree.stdout.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").to_string()).collect()
}

/// The crates of a tree, as `crate version`. One crate has two lines if a build script uses it with other features.
fn crates(tree: &BTreeSet<String>) -> BTreeSet<&str> {
    tree.iter().map(|line| line.split('|').next().unwrap()).collect()
}

/// The forbidden features that henge enables for a dependent, as `crate/feature`.
async fn forbidden_features(flags: &[&str]) -> Vec<String> {
    let mut found = BTreeSet::new();
    for line in tree(&[&["--package", "henge", "--edges", "normal"], flags].concat()).await {
        let Some((name, patterns)) = FORBIDDEN.iter().find(|(name, _)| line.split(' ').next() == Some(name)) else { continue };
        for feature in line.split('|').nth(1).unwrap().split(',') {
            let matches =
                |pattern: &&str| pattern.strip_suffix('*').map_or(*pattern == feature, |start| feature.starts_with(start));
            if patterns.iter().any(matches) {
                found.insert(format!("{name}/{feature}"));
            }
        }
    }
    found.into_iter().collect()
}

#[tokio::test]
async fn features_that_change_a_program_are_opt_in() {
    assert_eq!(forbidden_features(&[]).await, [""; 0]);
    assert_eq!(forbidden_features(&["--all-features"]).await, ["serde_json/arbitrary_precision"]);
}

#[tokio::test]
async fn the_client_alone_needs_few_crates() {
    let client = tree(&["--package", "henge", "--edges", "normal,build", "--no-default-features"]).await;
    let client = crates(&client);
    assert!(client.len() <= CLIENT_CRATES_MAX, "the client needs {} crates: {client:#?}", client.len());
    let full = tree(&["--package", "henge", "--edges", "normal,build"]).await;
    assert!(crates(&full).len() > CLIENT_CRATES_MAX, "the limit would not notice the server");
}

/// Otherwise `cargo build` and `cargo test` would each compile henge, and the tests would not run the program that users get.
#[tokio::test]
async fn test_dependencies_enable_no_features_in_the_others() {
    let built = tree(&["--workspace", "--edges", "normal,build"]).await;
    let tested = tree(&["--workspace", "--edges", "normal,build,dev"]).await;
    assert_eq!(built.difference(&tested).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn the_dist_profile_optimizes_every_dependency() {
    let manifest: toml::Table = toml::from_str(include_str!("../Cargo.toml")).unwrap();
    let exceptions = |profile: &str| manifest["profile"][profile]["package"].as_table().unwrap();
    for (name, _) in exceptions("release").iter().filter(|(_, settings)| settings.get("opt-level").is_some()) {
        let level = exceptions("dist").get(name).and_then(|settings| settings.get("opt-level")?.as_integer());
        assert_eq!(level, Some(3), "dist inherits the opt-level of {name} from release");
    }
}

/// Also fails if a test dependency enables `arbitrary_precision`, which would hide rounding from the other tests.
#[cfg(not(feature = "arbitrary_precision"))]
#[tokio::test]
async fn tagged_untagged_and_flattened_types_hold_floats() {
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    #[serde(tag = "kind")]
    enum Shape {
        Circle { radius: f64 },
    }
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    #[serde(untagged)]
    enum Width {
        Points(f32),
    }
    #[derive(Serialize, Deserialize, PartialEq, Debug)]
    struct Drawing {
        #[serde(flatten)]
        shape: Shape,
        stroke: Width,
    }

    let shape: Shape = serde_json::from_str(r#"{"kind":"Circle","radius":1.5}"#).unwrap();
    assert_eq!(shape, Shape::Circle { radius: 1.5 });
    let drawing = Drawing { shape, stroke: Width::Points(0.25) };
    let cluster = crate::harness::Cluster::formed("features-floats", 1).await;
    let db = henge::Db::from(cluster.client().await);
    db.put_json("drawing", &drawing).await.unwrap();
    assert_eq!(db.get_json("drawing").await.unwrap(), Some(drawing));
}

#[cfg(feature = "arbitrary_precision")]
#[test]
fn the_opt_in_feature_makes_values_exact() {
    let text = "[1.50,123456789012345678901234567890]";
    assert_eq!(serde_json::from_str::<serde_json::Value>(text).unwrap().to_string(), text);
}
