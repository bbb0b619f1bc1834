//! Finds the metrics, labels and label values that a query names, and looks them up in scrapes. Syntax is left to `promtool`.

use std::collections::{BTreeMap, BTreeSet};

/// Labels that Prometheus adds to every series.
const TARGET_LABELS: [&str; 2] = ["job", "instance"];
/// Keywords that a list of labels follows.
const MODIFIERS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];
const OPERATORS: [&str; 5] = ["and", "or", "unless", "bool", "offset"];

/// The values of each label of each metric.
#[derive(Default)]
pub struct Catalog(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

impl Catalog {
    /// Adds the series of a `/metrics` response.
    pub fn add_scrape(&mut self, text: &str) {
        // Prometheus records this one itself.
        self.0.entry("up".into()).or_default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (metric, rest) = split_word(line);
            self.0.entry(metric.into()).or_default();
            matchers(rest).for_each(|(label, value)| self.add_value(metric, label, value));
        }
    }

    /// Adds a label value to a metric that has been scraped.
    fn add_value(&mut self, metric: &str, label: &str, value: &str) {
        self.0.get_mut(metric).expect("a scraped metric").entry(label.into()).or_default().insert(value.into());
    }

    pub fn has(&self, metric: &str) -> bool {
        self.0.contains_key(metric)
    }

    /// Fails with the first unknown name in the expression, or in the `{{label}}` and `{{ $labels.label }}` of its template.
    pub fn check(&self, expression: &str, template: &str) -> Result<(), String> {
        let mut exported = BTreeSet::from(TARGET_LABELS);
        let fields = template.split("{{").skip(1).map(|field| split_word(field.trim_start().trim_start_matches("$labels.")).0);
        let mut named: Vec<&str> = fields.filter(|label| !label.is_empty()).collect();
        let mut rest = expression;
        while let Some(start) = rest.find(is_word_character) {
            let word;
            (word, rest) = split_word(&rest[start..]);
            if MODIFIERS.contains(&word) {
                let list;
                (list, rest) = rest.split_once(')').ok_or("unclosed list of labels")?;
                named.extend(list.split(|c| !is_word_character(c)).filter(|label| !label.is_empty()));
            } else if is_metric(word, rest) {
                let labels = self.0.get(word).ok_or(format!("no metric {word}"))?;
                exported.extend(labels.keys().map(String::as_str));
                for (label, pattern) in matchers(rest).filter(|(label, _)| !TARGET_LABELS.contains(label)) {
                    let values = labels.get(label).ok_or(format!("{word} has no label {label}"))?;
                    if let Some(value) = pattern.split('|').find(|value| !values.contains(*value)) {
                        return Err(format!("{word} has no {label} {value}"));
                    }
                }
                if rest.starts_with('{') {
                    rest = rest.split_once('}').ok_or("unclosed selector")?.1;
                }
            }
        }
        named.iter().find(|label| !exported.contains(*label)).map_or(Ok(()), |label| Err(format!("no label {label}")))
    }
}

/// False for numbers, durations, operators, functions and aggregations.
fn is_metric(word: &str, rest: &str) -> bool {
    let rest = rest.trim_start();
    let is_call = rest.starts_with('(') || ["by", "without"].contains(&split_word(rest).0);
    !is_call && !OPERATORS.contains(&word) && !word.starts_with(|c: char| c.is_ascii_digit())
}

/// The labels and quoted values of the `{...}` at the start of `text`, if there is one.
fn matchers(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let inside = text.strip_prefix('{').and_then(|rest| rest.split('}').next()).unwrap_or_default();
    let labels = inside.split('"').step_by(2).map(|before| before.trim_matches(|c| !is_word_character(c)));
    labels.zip(inside.split('"').skip(1).step_by(2))
}

fn split_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_word_character(c)).unwrap_or(text.len()))
}

fn is_word_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[test]
fn each_kind_of_unknown_name_is_reported() {
    let mut catalog = Catalog::default();
    catalog.add_scrape("# TYPE a counter\na_total{kind=\"get\",door=\"http\"} 1\nb 2\n");
    let valid = r#"sum by (kind) (rate(a_total{job="x", door=~"http"}[5m])) > 0.5 unless on (job) b"#;
    assert_eq!(catalog.check(valid, "{{kind}} {{ $labels.instance }} {{ $value }}"), Ok(()));
    for (expression, template, error) in [
        ("b / rate(a[5m])", "", "no metric a"),
        (r#"b{kind="get"}"#, "", "b has no label kind"),
        (r#"a_total{kind=~"get|put"}"#, "", "a_total has no kind put"),
        ("sum by (job, kind) (b)", "", "no label kind"),
        ("b", "{{kind}}", "no label kind"),
        ("b", "{{ $labels.kind }}", "no label kind"),
    ] {
        assert_eq!(catalog.check(expression, template), Err(error.into()));
    }
}
