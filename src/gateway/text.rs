//! Counts, sizes, durations and ring changes as text, shared by the command line and the console.

use super::json::RingChange;
use crate::membership::Phase;
use bytesize::ByteSize;

/// A count and a noun with a regular plural: `1 key`, `2 keys`.
pub(crate) fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Sorts by the length of a name and then by the name, so that `peer-2` comes before `peer-10`.
pub(crate) fn sort_by_peer_name<T>(items: &mut [T], name: impl Fn(&T) -> &str) {
    items.sort_by(|a, b| (name(a).len(), name(a)).cmp(&(name(b).len(), name(b))));
}

/// Formats a byte count with a binary unit.
pub(crate) fn bytes_text(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

/// Formats milliseconds as a human-readable duration.
pub(crate) fn duration_text(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// The phase, its progress and the members that it waits for.
pub(crate) fn progress_text(change: &RingChange) -> String {
    let rollback = if change.rollback { "rolling back, " } else { "" };
    let mut text = format!("{rollback}phase {} ({} of {})", change.phase, change.step, Phase::ALL.len());
    // Members that have not reported their pulls yet are missing from the total, so 100% would mislead.
    if change.pulls_done < change.pulls_total {
        text += &format!(", {}% done", 100 * change.pulls_done / change.pulls_total);
    }
    // While a member is down, the others are usually waiting for it too.
    if !change.down.is_empty() {
        text += &format!(", waiting for {} (down)", change.down.join(" (down), "));
    } else if !change.waiting_for.is_empty() {
        text += &format!(", waiting for {}", change.waiting_for.join(", "));
    }
    text
}

/// Describes a running ring change in one unwrapped line.
pub(crate) fn change_text(change: &RingChange) -> String {
    let groups = [
        (&change.joining, "joining"),
        (&change.leaving, "leaving"),
        (&change.removing, "being removed"),
        (&change.updating, "changing weight or zone"),
    ];
    let present = groups.iter().filter(|(names, _)| !names.is_empty());
    let mut parts: Vec<_> = present.map(|(names, verb)| format!("{} {verb}", names.join(", "))).collect();
    if change.replicas_before != change.replicas_after {
        parts.push(format!("replication factor {} -> {}", change.replicas_before, change.replicas_after));
    }
    parts.push(progress_text(change));
    format!("Ring change: {}", parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_sorted_by_their_numbers() {
        let mut names = ["peer-10", "peer-2", "peer-1"];
        sort_by_peer_name(&mut names, |name| name);
        assert_eq!(names, ["peer-1", "peer-2", "peer-10"]);
    }

    #[test]
    fn sizes_and_durations_have_units() {
        assert_eq!([0, 1_023, 1_024, 5 << 30].map(bytes_text), ["0 B", "1023 B", "1.0 KiB", "5.0 GiB"]);
        assert_eq!([59_999, 61_000, 7_260_000, 90_000_000].map(duration_text), ["59 s", "1 min 1 s", "2 h 1 min", "1 d 1 h"]);
    }
}
