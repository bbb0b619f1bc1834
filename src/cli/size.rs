//! Human-readable sizes: `512MiB`, `4GB`, `1073741824`.

/// Bytes per unit. `format_size` relies on the four binary units coming first.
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
    let multiplier = UNITS.iter().find(|(name, _)| *name == unit).map(|(_, bytes)| *bytes);
    let bytes = digits.parse::<u64>().ok().zip(multiplier).and_then(|(count, unit_bytes)| count.checked_mul(unit_bytes));
    bytes.ok_or_else(|| "expected an integer with a unit, for example 512MiB or 4GiB".to_string())
}

/// The inverse of [`parse_size`], using the largest binary unit that divides the size exactly.
pub fn format_size(bytes: u64) -> String {
    let divides = |(_, unit_bytes): &&(&str, u64)| bytes > 0 && bytes.is_multiple_of(*unit_bytes);
    let (unit, unit_bytes) = UNITS[..4].iter().rev().find(divides).unwrap_or(&("", 1));
    format!("{}{unit}", bytes / unit_bytes)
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
            assert_eq!(parse_size(&format_size(bytes)), Ok(bytes), "{}", format_size(bytes));
        }
        assert_eq!([512 << 20, 1_536 << 20, 1_000].map(format_size), ["512MiB", "1536MiB", "1000"]);
        for invalid in ["", "MiB", "1.5GiB", "-1", "1 GiB more", "5Mi", "99999999999TiB", "ä"] {
            assert!(parse_size(invalid).is_err(), "{invalid}");
        }
    }
}
