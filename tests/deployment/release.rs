//! The inputs of the release archives and the image, and what they hold besides the binary.

use super::files::CONTAINERFILE;
use crate::harness::process::{command, run};
use crate::harness::{Folder, assert_contains, tools};
use std::path::Path;

/// Runs a script in the source tree, with the path of `folder` in `$0`.
async fn run_script(script: &str, folder: &Folder) {
    let output = run(command("sh").current_dir(env!("CARGO_MANIFEST_DIR")).args(["-ec", script]).arg(folder.path())).await;
    assert_eq!(output.code, Some(0), "{output:?}");
}

fn assert_licences(directory: &Path) {
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).expect(name);
    assert_eq!(read("LICENSE-MIT"), include_str!("../../LICENSE-MIT"));
    assert_eq!(read("LICENSE-APACHE"), include_str!("../../LICENSE-APACHE"));
    assert!(read("third-party/rust.html").contains("Rust Standard Library"));

    // One crate with a licence file, one without, and each bundled C library.
    let crates = read("third-party/crates.txt");
    for part in ["Tokio Contributors", "\nmlua-sys ", "aws-lc/LICENSE", "Daan Leijen", "PUC-Rio", "zstd/LICENSE"] {
        assert!(crates.contains(part), "no notice has {part:?}");
    }
    assert!(!crates.contains("\nproptest "), "the dependencies of tests are not shipped");
}

#[tokio::test]
async fn the_build_context_is_an_allowlist_from_which_the_image_gets_its_licences() {
    if !tools::available("python3", &["--version"]) {
        return;
    }
    let folder = Folder::new("release-context");
    let mut rules = include_str!("../../.dockerignore").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(rules.next(), Some("*"));
    let allowed: Vec<&str> = rules.map(|rule| rule.strip_prefix('!').unwrap()).collect();

    // This step also shows that Cargo can load the context.
    let step = CONTAINERFILE.lines().filter_map(|line| line.strip_prefix("RUN ")).find(|step| step.contains("notices")).unwrap();
    run_script(&format!(r#"tar cf - {} | tar xf - -C "$0"; cd "$0"; {step}"#, allowed.join(" ")), &folder).await;
    assert_licences(&folder.path().join("target/doc"));
    assert_contains(CONTAINERFILE, &["COPY --from=build /henge/target/doc /usr/share/doc/henge"]);
}

/// A tiny program takes the place of henge, whose test build is large and may need a newer glibc than a release.
#[tokio::test]
async fn an_archive_holds_the_licences() {
    if !["python3", "cc", "readelf"].iter().all(|program| tools::available(program, &["--version"])) {
        return;
    }
    let folder = Folder::new("release-archive");
    let source = format!("#include <stdio.h>\nint main(void) {{ puts(\"henge {}\"); }}", env!("CARGO_PKG_VERSION"));
    std::fs::write(folder.path().join("program.c"), source).unwrap();

    let script = r#"
        cc -o "$0/program" "$0/program.c"
        archive=$(CARGO_TARGET_DIR=$0 .ci/release package "$0/program")
        tar -xzf "$archive" -C "$0" --strip-components 1
    "#;
    run_script(script, &folder).await;
    assert_licences(folder.path());
}

#[test]
fn the_image_and_the_archives_are_built_with_the_compiler_that_ci_tests() {
    let ci = include_str!("../../.github/workflows/ci.yml");
    let version = ci.lines().find_map(|line| line.split_once("rustup default ")).unwrap().1;
    assert!(version.starts_with(concat!(env!("CARGO_PKG_RUST_VERSION"), ".")), "{version} is not an exact version");

    for file in [CONTAINERFILE, include_str!("../../.github/workflows/release.yml")] {
        assert_contains(file, &[&format!("/rust:{version}-")]);
    }
    for workflow in [ci, include_str!("../../.github/workflows/nightly.yml")] {
        for line in workflow.lines().filter(|line| line.contains("rustup ")) {
            assert_contains(line, &[&format!("install {version} "), &format!("default {version}")]);
        }
    }
}
