//! Sizes in options: `512MiB`, `1.5GiB`, `4GB`, `1073741824`.

use bytesize::{ByteSize, GIB, KIB, MIB, ParseOptions, TIB};

/// Parses a number with an optional unit into bytes. A bare prefix is refused: `1G` is binary to Docker, and decimal to Kubernetes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    match ParseOptions::default().reject_short_units().parse(text) {
        // The parser saturates.
        Ok(size) if size < ByteSize::MAX => Ok(size.as_u64()),
        _ => Err("expected a number with a unit, for example 512MiB or 4GiB".to_string()),
    }
}

/// The exact inverse of [`parse_size`], using the largest binary unit that divides the size.
pub fn format_size(bytes: u64) -> String {
    let units = [("TiB", TIB), ("GiB", GIB), ("MiB", MIB), ("KiB", KIB)];
    let divides = |(_, unit_bytes): &(&str, u64)| bytes > 0 && bytes.is_multiple_of(*unit_bytes);
    let (unit, unit_bytes) = units.into_iter().find(divides).unwrap_or(("", 1));
    format!("{}{unit}", bytes / unit_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_round_trip_and_invalid_ones_are_rejected() {
        for (text, bytes) in [
            ("512MiB", 512 << 20),
            ("4GiB", 4 << 30),
            ("3GB", 3_000_000_000),
            ("0", 0),
            ("17 kB", 17_000),
            ("5B", 5),
            ("2KB", 2_000),
            ("7MB", 7_000_000),
            ("1TB", 1_000_000_000_000),
            ("3KiB", 3 << 10),
            ("2TiB", 2 << 40),
            ("1.5GiB", 3 << 29),
            ("2Gi", 2 << 30),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
            assert_eq!(parse_size(&format_size(bytes)), Ok(bytes), "{}", format_size(bytes));
        }
        assert_eq!([512 << 20, 1_536 << 20, 1_000].map(format_size), ["512MiB", "1536MiB", "1000"]);
        for invalid in ["", "MiB", "2G", "512m", "-1", "1 GiB more", "1,5GiB", "99999999999TiB", "ä"] {
            assert!(parse_size(invalid).is_err(), "{invalid}");
        }
    }
}
