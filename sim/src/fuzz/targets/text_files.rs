//! Files with secrets, tokens, certificates or options, in any encoding.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{no_fix_up, no_structure};
use henge::unstable::auth::normalize_text_file;

const MARK: char = '\u{feff}';
const TEXTS: [&str; 3] = ["a secret\r\n", "\u{feff}zone = 'Zürich'\rweight = 2\n", "-----BEGIN-----\r\n🔑\r\n"];

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "text-files",
        seeds: || TEXTS.into_iter().flat_map(|text| encodings(&format!("{MARK}{text}"))).chain(TEXTS.map(Vec::from)).collect(),
        dictionary: &[b"\r", b"\n", b"\r\n", b"\0", b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"\xd8\x3d", b"\xdd\x11"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        // The text and two copies, each in a buffer that grows by doubling.
        memory_max: |bytes| 64 + 16 * bytes,
    }]
}

fn encodings(text: &str) -> [Vec<u8>; 3] {
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

/// Text reads the same however an editor saves it, and anything else keeps its bytes.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let normalized = probe.decode(|| normalize_text_file(input));
    let Ok(text) = std::str::from_utf8(&normalized) else {
        let is_kept = normalized == input || input.strip_prefix(b"\xef\xbb\xbf") == Some(&normalized[..]);
        return if is_kept { Ok(Outcome::Rejected(0)) } else { Err("binary contents were changed".into()) };
    };

    if text.contains('\r') || text.starts_with(MARK) {
        return Err(format!("{text:?} has a carriage return or a byte order mark"));
    }

    for line_end in ["\n", "\r\n", "\r"] {
        for saved in encodings(&format!("{MARK}{}", text.replace('\n', line_end))) {
            if normalize_text_file(&saved) != normalized {
                return Err(format!("{text:?} reads differently when saved as {}", saved.escape_ascii()));
            }
        }
    }
    Ok(Outcome::Accepted(outcome_class("text", &[text.len(), text.lines().count()])))
}
