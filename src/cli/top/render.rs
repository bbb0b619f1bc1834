//! The text of `henge top`. Figures come first in each row, so that a long key displaces nothing.

use super::watcher::Delays;
use crate::activity::{KeyName, Rates, SlowCommand, Summary};
use crate::cli::output::{bytes_text, duration_text};
use crate::system::wall_ms;
use crate::wire::escaped;

/// Sections that are separated by empty lines, each with its heading.
pub(super) fn render(summary: &Summary, delays: &[Delays]) -> String {
    let Summary { total, .. } = summary;
    let seconds = summary.elapsed_ms as f64 / 1_000.0;
    let title = format!("{} requests/s and {}/s over {seconds:.0} s", rate_text(total.requests), bytes_text(total.bytes as u64));

    let mut keys = ranking("KEY", &summary.keys, total, key_text);
    if summary.keys.is_empty() && total.requests > 0.0 {
        keys.push("no key stands out".into());
    }

    let sections = [
        std::iter::once(title).chain(peers(summary, delays)).collect(),
        keys,
        ranking("TOKEN", &summary.tokens, total, |token| escaped(token)),
        ranking("CLIENT", &summary.clients, total, |client| escaped(client)),
        largest(summary),
        slow(&summary.slow),
    ];
    Vec::from_iter(sections.iter().filter(|lines| lines.len() > 1).map(|lines| lines.join("\n"))).join("\n\n") + "\n"
}

/// Shortens the longest sections until the text fits a terminal of this height, which is 0 if it is unknown. The first stays whole.
pub(super) fn fit(text: &str, height: usize) -> String {
    let mut sections = Vec::from_iter(text.trim_end().split("\n\n").map(|section| Vec::from_iter(section.lines())));
    while height > 0
        && sections.iter().map(|lines| lines.len() + 1).sum::<usize>() > height
        && let Some(longest) = sections[1..].iter_mut().filter(|lines| lines.len() > 2).max_by_key(|lines| lines.len())
    {
        longest.pop();
    }
    Vec::from_iter(sections.iter().map(|lines| lines.join("\n"))).join("\n\n")
}

fn row(figures: [&str; 4], name: &str) -> String {
    format!("{:>10} {:>9} {:>11} {:>9}  {name}", figures[0], figures[1], figures[2], figures[3])
}

fn peers(summary: &Summary, delays: &[Delays]) -> Vec<String> {
    let rows = summary.peers.iter().zip(delays).map(|((name, rates), delays)| match rates {
        Ok(Rates { requests, bytes }) => row(
            [&rate_text(*requests), &ms_text(delays.p99_ms), &bytes_text(*bytes as u64), &ms_text(delays.sync_ms)],
            &escaped(name),
        ),
        Err(reason) => row(["-"; 4], &escaped(format!("{name} is left out: {reason}"))),
    });
    std::iter::once(row(["REQUESTS/S", "P99", "BYTES/S", "LOG SYNC"], "PEER")).chain(rows).collect()
}

fn ranking<T>(heading: &str, rows: &[(T, Rates)], total: &Rates, label: impl Fn(&T) -> String) -> Vec<String> {
    let share = |part: f64, whole: f64| if whole > 0.0 { format!("{:.1}%", 100.0 * part / whole) } else { "-".into() };
    let rows = rows.iter().map(|(subject, Rates { requests, bytes })| {
        let cells = [rate_text(*requests), share(*requests, total.requests), bytes_text(*bytes as u64), share(*bytes, total.bytes)];
        row(cells.each_ref().map(String::as_str), &label(subject))
    });
    std::iter::once(row(["REQUESTS/S", "SHARE", "BYTES/S", "SHARE"], heading)).chain(rows).collect()
}

fn largest(summary: &Summary) -> Vec<String> {
    let heading = if summary.is_largest_complete { "LARGEST KEY" } else { "LARGEST KEY (so far; the search goes on)" };
    let rows = summary.largest.iter().map(|(key, bytes)| format!("{:>10}  {}", bytes_text(*bytes), key_text(key)));
    std::iter::once(format!("{:>10}  {heading}", "SIZE")).chain(rows).collect()
}

fn slow(entries: &[(String, SlowCommand)]) -> Vec<String> {
    let rows = entries.iter().map(|(peer, entry)| {
        let SlowCommand { command, client, token, batch, .. } = entry;
        let key = entry.key.as_ref().map(|key| format!(" {}", key_text(key))).unwrap_or_default();
        let others = if *batch > 1 { format!(" (first of {batch} in a pipeline)") } else { String::new() };
        let took = ms_text(Some(entry.microseconds as f64 / 1_000.0));
        let age = duration_text(wall_ms().saturating_sub(entry.time_ms));
        format!(
            "{took:>10} {age:>11}  {}{key}{others}, {}",
            escaped(command),
            escaped(format!("by {token} from {client} at {peer}"))
        )
    });
    std::iter::once(format!("{:>10} {:>11}  SLOW COMMAND", "TOOK", "AGO")).chain(rows).collect()
}

fn key_text(key: &KeyName) -> String {
    let name = escaped(&key.name);
    match (key.is_serial, key.database) {
        (true, database) => format!("{name} in serial database {database}"),
        (false, 0) => name,
        (false, database) => format!("{name} in database {database}"),
    }
}

fn rate_text(rate: f64) -> String {
    if rate < 10.0 { format!("{rate:.1}") } else { format!("{rate:.0}") }
}

fn ms_text(ms: Option<f64>) -> String {
    ms.map_or_else(|| "-".into(), |ms| format!("{} ms", rate_text(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_terminal_shows_all_peers_and_the_start_of_each_section() {
        let text = "title\np1\np2\np3\n\nKEY\nk1\nk2\nk3\n\nTOKEN\nt1\n";
        assert_eq!(fit(text, 0), text.trim_end());
        assert_eq!(fit(text, 12), "title\np1\np2\np3\n\nKEY\nk1\nk2\n\nTOKEN\nt1");
        assert_eq!(fit(text, 3), "title\np1\np2\np3\n\nKEY\nk1\n\nTOKEN\nt1");
    }
}
