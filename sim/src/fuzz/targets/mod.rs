//! Fuzz targets. Each uses the same decoding path as the peer, client or CLI.

mod address;
mod backup;
mod collections;
mod cursors;
mod disk;
mod etag;
mod frames;
mod glob;
mod hosts;
mod inquiries;
mod journal;
mod json_path;
mod load_input;
mod lua;
mod msgpack;
mod objects;
mod redis_commands;
mod redis_data;
mod redis_url;
mod resp;
mod ring_state;
mod s3;
mod score_escapes;
mod text_files;
mod texts;
mod tokens;
mod typed;
mod values;

use super::Target;
use super::corpus::from_hex;
use crate::rng::SimRng;
use std::sync::LazyLock;

/// All targets.
pub fn all() -> Vec<Target> {
    [
        frames::targets(),
        values::targets(),
        texts::targets(),
        disk::targets(),
        address::targets(),
        backup::targets(),
        collections::targets(),
        cursors::targets(),
        etag::targets(),
        hosts::targets(),
        inquiries::targets(),
        journal::targets(),
        redis_commands::targets(),
        redis_data::targets(),
        redis_url::targets(),
        json_path::targets(),
        glob::targets(),
        load_input::targets(),
        lua::targets(),
        objects::targets(),
        resp::targets(),
        ring_state::targets(),
        s3::targets(),
        score_escapes::targets(),
        text_files::targets(),
        tokens::targets(),
        typed::targets(),
    ]
    .concat()
}

/// The target of this name.
pub fn named(name: &str) -> Option<Target> {
    all().into_iter().find(|target| target.name == name)
}

/// For formats without lengths and checksums.
fn no_fix_up(_: &mut Vec<u8>) {}

/// For formats that are best changed byte by byte.
fn no_structure(_: &mut Vec<u8>, _: &[u8], _: &mut SimRng) {}

/// The hex examples in spec/storage-format.md whose names start with `prefix`.
fn examples(prefix: &str) -> Vec<Vec<u8>> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../spec/storage-format.md");
    let page = std::fs::read_to_string(path).expect("the page exists");
    let example = |block: &str| {
        let (name, rest) = block.split_once('\n')?;
        let (block, _) = rest.split_once("```")?;
        let digits: String = block.lines().flat_map(|line| line.split("  ").next()).collect();
        name.starts_with(prefix).then(|| from_hex(&digits))
    };
    page.split("```hex ").skip(1).filter_map(example).collect()
}

/// The golden frames, one of each kind, plus some edge cases.
fn sample_frames() -> &'static [Vec<u8>] {
    static FRAMES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
        let files = [
            include_str!("../../../../tests/golden/frames.txt"),
            include_str!("../../../../tests/golden/frames-2.txt"),
            include_str!("../../../../tests/golden/frames-3.txt"),
            include_str!("../../../../tests/golden/frames-4.txt"),
            include_str!("../../../../tests/golden/frames-4-parts.txt"),
            include_str!("../../../../tests/golden/frames-5.txt"),
            include_str!("../../../../tests/golden/frames-6.txt"),
            include_str!("../../../../tests/golden/frames-7.txt"),
            include_str!("../../../../tests/golden/frames-8.txt"),
            include_str!("../../../../tests/golden/frames-9.txt"),
            include_str!("../../../../tests/golden/frames-10.txt"),
        ];
        let golden = files.into_iter().flat_map(str::lines).filter(|line| !line.starts_with('#'));
        let golden = golden.filter_map(|line| line.split_whitespace().nth(2));
        golden.chain(include_str!("../../../corpus/frames.hex").lines()).map(from_hex).collect()
    });
    &FRAMES
}

/// Splits a text corpus into one input per line, skipping `#` comments.
fn lines(file: &str) -> Vec<Vec<u8>> {
    file.lines().filter(|line| !line.starts_with('#')).map(|line| line.as_bytes().to_vec()).collect()
}
