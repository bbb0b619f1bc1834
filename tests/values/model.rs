//! The expected contents of a key after a change: the value, type and expiry of each of its parts.

use std::collections::BTreeMap;
use std::fmt;

/// A TTL, rounded to half an hour.
pub type Minutes = u64;
pub const NEVER: Minutes = Minutes::MAX;

/// The parts of a value: each has a dotted path, and a type with contents, such as `json 10`. The members of a set are parts too.
pub type Parts = &'static [(&'static str, &'static str)];
pub const MEMBER: &str = "member";
/// Ends the JSON number that is a score of a sorted set.
const SCORE: &str = "E-0";

#[derive(Clone, PartialEq, Eq)]
pub struct Part {
    pub value: String,
    pub ttl: Minutes,
}

/// The parts of a key, by path. A missing key has none.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Key(pub BTreeMap<String, Part>);

/// The expiry of the parts that a change writes.
#[derive(Clone, Copy)]
pub enum Ttl {
    /// That of what they overwrite, or else that of the key.
    Keep,
    /// That of the key, which ends with its last part.
    OfKey,
    Is(Minutes),
}

/// A change is a list of these.
#[derive(Clone, Copy)]
pub enum Step {
    /// The change is crossed only with such keys.
    Only(fn(&Key) -> bool),
    /// It is refused for any other key.
    Needs(fn(&Key) -> bool),
    /// It succeeds for any other key, and does nothing.
    If(fn(&Key) -> bool),
    /// Its TTL, unless an option names one. Without this step, a put is permanent and any other write keeps the expiry.
    With(Ttl),
    /// The path that its conditions test, if that is not the first which it writes.
    At(&'static str),
    Put(Parts),
    Set(&'static str, &'static str),
    Delete(&'static str),
    /// A path, an amount, and what a missing value starts as.
    Increment(&'static str, i32, &'static str),
    /// Likewise, but it accepts decimals and leaves no counter.
    IncrementFloat(&'static str, i32, &'static str),
    /// Adds the member `new` to the set at a path.
    AddMember(&'static str),
    /// Removes the member `name`, which is also a field of the documents.
    RemoveMember(&'static str),
    /// Appends the element 7 to the array at a path.
    AppendElement(&'static str),
    /// Appends `!` to the text of the value.
    Append,
    /// Like SET, it stores no content type.
    FirstByte(fn(u8) -> u8),
    Expire(Minutes),
    /// Reads the value, and writes it back as [`edited`]. The counters and sets that this does not change stay what they are.
    Revise,
    /// Likewise if it has the ETag, or has the context and keeps the expiry. Otherwise they become plain JSON.
    Overwrite,
    /// An overwrite that always has the context.
    Update,
}

/// What an option does to any change.
#[derive(Clone, Copy)]
pub enum Meaning {
    /// Nothing, in a healthy cluster without other writers.
    Neutral,
    Written(Ttl),
    /// The whole key gets a TTL. It must be an object, and no sorted set, unless the patch only creates a path.
    Renew(Minutes),
    /// The whole key gets a TTL. It must exist, unless the change is meant to create it.
    ExpireKey(Minutes),
    /// The context of a read just before.
    Context,
    IfPathMatches,
    IfKeyMatches,
    IfAbsent,
    /// A condition that every document meets.
    IfDocument,
    /// A Redis command runs in a block or a script.
    Atomic,
}

/// The edit of every client that reads a value and writes it back.
pub fn edited(text: &str) -> String {
    text.replace("10", "20")
}

/// The path that the conditions of a change test.
pub fn target(steps: &[Step]) -> &'static str {
    let path = |step: &Step| match *step {
        Step::At(path) | Step::Set(path, _) | Step::Delete(path) | Step::Increment(path, ..) => Some(path),
        Step::AddMember(path) | Step::AppendElement(path) => Some(path),
        _ => None,
    };
    steps.iter().find_map(path).unwrap_or_default()
}

pub fn child(path: &str, name: &str) -> String {
    if path.is_empty() { name.into() } else { format!("{path}.{name}") }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('.').map_or("", |(parent, _)| parent)
}

fn is_within(path: &str, ancestor: &str) -> bool {
    ancestor.is_empty() || path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl Key {
    pub fn of(parts: Parts, ttl: Minutes) -> Key {
        Key(parts.iter().map(|(path, value)| (path.to_string(), Part { value: value.to_string(), ttl })).collect())
    }

    /// The key after a change with these options; `None` if that must be refused.
    pub fn after(&self, steps: &[Step], options: &[Meaning]) -> Option<Key> {
        let has_option = |test: fn(&Meaning) -> bool| options.iter().any(test);
        let has_step = |test: fn(&Step) -> bool| steps.iter().any(test);
        let is_only_if_absent = has_option(|option| matches!(option, Meaning::IfAbsent));
        let mut ttl = None;
        let mut key_ttl = None;

        for option in options {
            match *option {
                Meaning::Neutral | Meaning::Context | Meaning::Atomic => {}
                Meaning::Written(given) => ttl = Some(given),
                Meaning::Renew(minutes) => {
                    require(self.exists() && (self.fits_hash() || is_only_if_absent))?;
                    key_ttl = Some(minutes);
                }
                Meaning::ExpireKey(minutes) => {
                    let creates = has_step(|step| matches!(step, Step::Put(_) | Step::Increment(..)));
                    require(self.exists() || creates || is_only_if_absent)?;
                    require(!has_step(|step| matches!(step, Step::Delete(""))))?;
                    key_ttl = Some(minutes);
                }
                Meaning::IfPathMatches => require(self.has(target(steps)))?,
                Meaning::IfKeyMatches => require(self.exists())?,
                Meaning::IfDocument => require(self.exists() && !self.is_bytes())?,
                Meaning::IfAbsent => require(!self.has(target(steps)))?,
            }
        }

        let has_etag = has_option(|option| matches!(option, Meaning::IfPathMatches | Meaning::IfKeyMatches));
        let mut key = self.clone();
        for step in steps.iter().copied().chain(key_ttl.map(Step::Expire)) {
            let default = if matches!(step, Step::Put(_)) { Ttl::Is(NEVER) } else { Ttl::Keep };
            let given = ttl.unwrap_or(default);
            let part = |path: &str, value: &str| (path.to_string(), Part { value: value.into(), ttl: self.resolve(given, path) });

            match step {
                Step::Only(_) | Step::At(_) => {}
                Step::Needs(test) => require(test(self))?,
                Step::If(test) if test(self) => {}
                Step::If(_) => break,
                Step::With(default) => ttl = ttl.or(Some(default)),
                Step::Put(parts) => key.0 = parts.iter().map(|(path, value)| part(path, value)).collect(),
                Step::Set(path, value) => key.set_field(part(path, value))?,
                Step::Delete(path) => key.0.retain(|other, _| !is_within(other, path)),
                Step::Increment(path, amount, start) | Step::IncrementFloat(path, amount, start) => {
                    let sum = part(path, &key.sum(path, amount, start, matches!(step, Step::IncrementFloat(..)))?);
                    if path.is_empty() { key.0.extend([sum]) } else { key.set_field(sum)? }
                }
                Step::AddMember(path) | Step::RemoveMember(path) if !key.has_room_for_set(path) => return None,
                Step::AddMember(path) => key.0.extend([part(&child(path, "new"), MEMBER)]),
                Step::RemoveMember(path) => key.0.retain(|other, _| *other != child(path, "name")),
                Step::AppendElement(path) => {
                    let array = part(path, &key.with_element(path)?);
                    if path.is_empty() { key.0.extend([array]) } else { key.set_field(array)? }
                }
                Step::Append => key.0 = [part("", &key.appended())].into(),
                Step::FirstByte(edit) => key.0 = [part("", &key.with_first_byte(edit)?)].into(),
                Step::Expire(minutes) => key.0.values_mut().for_each(|part| part.ttl = minutes),
                Step::Revise | Step::Overwrite | Step::Update => {
                    let has_context = matches!(step, Step::Update) || has_option(|option| matches!(option, Meaning::Context));
                    let keeps_types = matches!(step, Step::Revise) || has_etag || (has_context && matches!(given, Ttl::Keep));
                    let values = key.edited_values(keeps_types);
                    key.0 = values.iter().map(|(path, value)| part(path, value)).collect();
                }
            }
        }
        Some(key)
    }

    fn resolve(&self, ttl: Ttl, path: &str) -> Minutes {
        match ttl {
            Ttl::Keep => self.within(path).map(|(_, part)| part.ttl).max().unwrap_or(self.ttl()),
            Ttl::OfKey => self.ttl(),
            Ttl::Is(minutes) => minutes,
        }
    }

    /// By RFC 7396 a field replaces a scalar. It must not discard bytes, a counter or a set, and a sorted set takes only numbers.
    fn set_field(&mut self, (path, mut part): (String, Part)) -> Option<()> {
        require(!self.is_bytes() && !self.is_set() && self.kind() != "counter")?;
        if self.is_sorted_set() && !part.value.ends_with(SCORE) {
            require(parent(&path).is_empty() && part.value.strip_prefix("json ")?.parse::<i32>().is_ok())?;
            part.value += SCORE;
        }

        self.0.retain(|other, _| !other.is_empty() && !is_within(other, &path));
        self.0.insert(path, part);
        Some(())
    }

    /// Only the digits change, so the number keeps its type.
    fn sum(&self, path: &str, amount: i32, start: &str, is_float: bool) -> Option<String> {
        require(!self.is_large() && (path.is_empty() || !self.exists() || self.is_object()))?;
        let value = if self.has(path) { self.0.get(path)?.value.as_str() } else { start };
        let digits = value.split_once(' ')?.1.trim_matches('"');
        let before = if is_float { digits.parse::<f64>().ok()? } else { digits.parse::<i32>().ok()?.into() };

        let sum = value.replace(digits, &(before + f64::from(amount)).to_string());
        Some(if is_float { sum.replace("counter", if path.is_empty() { "bytes" } else { "json" }) } else { sum })
    }

    fn with_element(&self, path: &str) -> Option<String> {
        require(path.is_empty() || !self.exists() || self.is_object())?;
        if !self.has(path) {
            return Some("json [7]".into());
        }
        Some(format!("json [{},7]", self.0.get(path)?.value.strip_circumfix("json [", "]")?))
    }

    fn appended(&self) -> String {
        match self.kind() {
            "large" => format!("large {}", self.text().parse::<u64>().expect("a length") + 1),
            kind => format!("{} {}!", if self.is_bytes() { kind } else { "bytes" }, self.text()),
        }
    }

    fn with_first_byte(&self, edit: fn(u8) -> u8) -> Option<String> {
        require(!self.is_large())?;
        let text = self.text();
        let first = char::from(edit(text.bytes().next().unwrap_or(0)));
        Some(format!("bytes {first}{}", text.get(1..).unwrap_or_default()))
    }

    fn edited_values(&self, keeps_types: bool) -> Vec<(String, String)> {
        let value = |(path, Part { value, .. }): (&String, &Part)| match edited(value) {
            new if keeps_types && new == *value => (path.clone(), new),
            new if new == MEMBER => (parent(path).to_string(), format!("json {}", self.text_at(parent(path)))),
            new => (path.clone(), new.replace("counter", "json")),
        };
        self.0.iter().map(value).collect()
    }

    /// What a client reads. For a large object it is the length.
    pub fn text(&self) -> String {
        if self.exists() { self.text_at("") } else { String::new() }
    }

    fn text_at(&self, path: &str) -> String {
        if let Some((_, text)) = self.0.get(path).and_then(|part| part.value.split_once(' ')) {
            return text.into();
        }

        let mut names =
            Vec::from_iter(self.within(path).filter_map(|(other, _)| other[path.len()..].split('.').find(|name| !name.is_empty())));
        names.dedup();
        if self.is_set_at(path) {
            return serde_json::Value::from(names).to_string();
        }
        let fields = Vec::from_iter(names.iter().map(|name| format!("\"{name}\":{}", self.text_at(&child(path, name)))));
        format!("{{{}}}", fields.join(","))
    }

    fn within(&self, path: &str) -> impl Iterator<Item = (&String, &Part)> {
        self.0.iter().filter(move |(other, _)| is_within(other, path))
    }

    /// `json`, `bytes`, `counter`, `large` or a content type; empty unless the key is one part.
    pub fn kind(&self) -> &str {
        self.0.get("").and_then(|part| part.value.split(' ').next()).unwrap_or_default()
    }

    pub fn ttl(&self) -> Minutes {
        self.0.values().map(|part| part.ttl).max().unwrap_or(NEVER)
    }

    fn has(&self, path: &str) -> bool {
        self.within(path).next().is_some()
    }

    fn is_set_at(&self, path: &str) -> bool {
        self.0.iter().any(|(other, part)| part.value == MEMBER && parent(other) == path)
    }

    fn has_room_for_set(&self, path: &str) -> bool {
        self.is_set_at(path) || (!self.has(path) && self.fits_hash())
    }

    pub fn exists(&self) -> bool {
        self.has("")
    }

    pub fn is_missing(&self) -> bool {
        !self.exists()
    }

    pub fn is_bytes(&self) -> bool {
        !matches!(self.kind(), "" | "json" | "counter")
    }

    pub fn is_large(&self) -> bool {
        self.kind() == "large"
    }

    /// Every other frontend stores this content type as a document.
    pub fn is_from_s3(&self) -> bool {
        self.kind() == "application/json"
    }

    pub fn is_set(&self) -> bool {
        self.is_set_at("")
    }

    pub fn is_object(&self) -> bool {
        self.exists() && self.kind().is_empty() && !self.is_set()
    }

    fn is_sorted_set(&self) -> bool {
        self.is_object() && self.0.values().all(|part| part.value.ends_with(SCORE))
    }

    /// True if Redis's string commands accept the key, as they do any document but a hash or a sorted set.
    pub fn fits_string(&self) -> bool {
        let is_hash = self.is_object() && self.0.values().all(|part| part.value.starts_with("json \""));
        !is_hash && !self.is_set() && !self.is_sorted_set()
    }

    pub fn fits_hash(&self) -> bool {
        self.is_missing() || (self.is_object() && !self.is_sorted_set())
    }

    pub fn fits_set(&self) -> bool {
        self.is_missing() || self.is_set()
    }

    pub fn fits_sorted_set(&self) -> bool {
        self.is_missing() || self.is_sorted_set()
    }

    pub fn fits_json(&self) -> bool {
        self.fits_hash() || self.kind() == "json"
    }
}

/// Such as `[n: json 10 for 30m, name: json "ada"]`.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(path, Part { value, ttl }): (&String, &Part)| {
            let ttl = if *ttl == NEVER { String::new() } else { format!(" for {ttl}m") };
            format!("{path}{}{value}{ttl}", if path.is_empty() { "" } else { ": " })
        };
        write!(f, "[{}]", Vec::from_iter(self.0.iter().map(describe)).join(", "))
    }
}
