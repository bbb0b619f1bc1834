//! Human-readable sizes: `512MiB`, `4GB`, `1073741824`.

/// Bytes per unit. `show_size` relies on the four binary units coming first.
const UNITS: [(&str, u64); 11] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("B", 1),
    ("", 1),
];

/// Parses an integer with an optional unit into bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|letter: char| !letter.is_ascii_digit());
    let unit = text[digits.len()..].trim_start();
    let of_unit = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, bytes)| *bytes);
    let bytes = digits.parse::<u64>().ok().zip(of_unit).and_then(|(count, each)| count.checked_mul(each));
    bytes.ok_or_else(|| "expected an integer with a unit, for example 512MiB or 4GiB".to_string())
}

/// The inverse of [`parse_size`], using the largest binary unit that divides the size exactly.
pub fn show_size(bytes: u64) -> String {
    let whole = |(_, each): &&(&str, u64)| bytes > 0 && bytes.is_multiple_of(*each);
    let (unit, each) = UNITS[..4].iter().rev().find(whole).unwrap_or(&("", 1));
    format!("{}{unit}", bytes / each)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_round_trip_and_invalid_ones_are_rejected() {
        for (text, bytes) in
            [("512MiB", 512 << 20), ("4GiB", 4 << 30), ("3GB", 3_000_000_000), ("0", 0), ("17 kB", 17_000), ("5B", 5)]
        {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
            assert_eq!(parse_size(&show_size(bytes)), Ok(bytes), "{}", show_size(bytes));
        }
        assert_eq!([512 << 20, 1_536 << 20, 1_000].map(show_size), ["512MiB", "1536MiB", "1000"]);
        for wrong in ["", "MiB", "1.5GiB", "-1", "1 GiB more", "5Mi", "99999999999TiB", "ä"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
    }
}
