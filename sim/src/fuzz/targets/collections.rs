//! The path of a read that samples, counts or ranks a collection.

use super::super::{Outcome, Probe, Target, outcome_class};
use super::{lines, no_fix_up, no_structure};
use henge::unstable::RankQuery;
use henge::vclock::{PageRequest, Path, Selection};

pub(super) fn targets() -> Vec<Target> {
    vec![Target {
        name: "samples",
        seeds: || {
            lines(
                "\\*[]\n\\*[\"a\"]\n\\*[\"a.b\",\"\\\\e\",\"\\u0000\\u0001\",\"größe\"]\n\\count:0:10\n\\count:18446744073709551615:0\n\
                 \\ranks:[{\"Ranks\":[0,-1]},false,0,10,true]\n\
                 \\ranks:[{\"Between\":[{\"AfterScore\":4609434218613702656},\"End\"]},true,1,2,false]\n\
                 \\ranks:[{\"Member\":[97]},false,0,1,false]",
            )
        },
        dictionary: &[b"\\*", b"\"", b",\"\"", b"[", b"]", b"\\u0000", b"\\ud800"],
        fix_up: no_fix_up,
        mutate_structure: no_structure,
        check,
        memory_max: |bytes| 2_048 + 128 * bytes,
    }]
}

/// No text is also a path, which is how older peers come to reject these reads.
fn check(input: &[u8], probe: &mut Probe) -> Result<Outcome, String> {
    let text = String::from_utf8_lossy(input);
    let class = outcome_class("sample", &[text.len(), text.matches('"').count(), text.matches('\\').count()]);

    let query = probe.decode(|| RankQuery::parse(&text));
    if query.as_ref().is_some_and(|query| RankQuery::parse(&query.to_path()).as_ref() != Some(query)) {
        return Err(format!("{query:?} changes when it is encoded"));
    }
    if query.is_some() || PageRequest::parse(&text).is_some() {
        return Path::parse(&text).map_or(Ok(Outcome::Accepted(class)), |_| Err(format!("{text:?} is also a path")));
    }
    match probe.decode(|| Selection::parse_sample(&text)) {
        Some(_) if Path::parse(&text).is_ok() => Err(format!("{text:?} is also a path")),
        Some(Ok(sample)) if !sample.is_sample() => Err(format!("{text:?} was accepted as {sample:?}")),
        Some(Ok(_)) => Ok(Outcome::Accepted(class)),
        Some(Err(_)) | None => Ok(Outcome::Rejected(class)),
    }
}
