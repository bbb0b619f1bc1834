//! The random workload: plain values and documents on a few contended keys, written with an earlier causal context or blindly.

pub mod collections;
pub(crate) mod consumer;
pub mod crdt;
pub mod leases;
pub mod redis;

use crate::history::{KeyId, Scope, Target, ValueId, key_name};
use crate::plan::ExpiryPlan;
use crate::request::NativeRequest;
use crate::rng::SimRng;
use bytes::Bytes;
use crdt::CrdtWorkload;
use henge::message::{Body, Get, List, PatchBody, Put, Quorum, Remove, TTL_NEVER, Typed, Update};

/// Document paths. `c` is sometimes a leaf and sometimes an object, to produce conflicts between scalars and maps.
const LEAVES: [&str; 5] = ["a", "b", "c", "c.x", "c.y"];

/// A generated request. The client adds the causal context, deadline and retry id.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The key; a placeholder for a list request.
    pub key: KeyId,
    /// The request.
    pub request: NativeRequest,
    /// The part of the key that a write replaces; `None` for a read.
    pub scope: Option<Scope>,
    /// Path and value of each leaf that a write sets.
    pub values: Vec<(String, ValueId)>,
    /// R or W.
    pub quorum: Quorum,
}

impl Operation {
    /// True for the put of a value that no patch may replace.
    pub fn is_opaque(&self) -> bool {
        matches!(self.request, NativeRequest::Put(Put { body: Body::Bytes(_) | Body::Typed(_), .. }))
    }

    /// The TTL in milliseconds; 0 for none.
    pub fn ttl_ms(&self) -> u64 {
        match &self.request {
            NativeRequest::Put(put) => put.ttl_ms,
            NativeRequest::Update(update) if ![crdt::READ_AS_PERMANENT, TTL_NEVER].contains(&update.ttl_ms) => update.ttl_ms,
            _ => 0,
        }
    }
}

/// Generates requests with unique values.
#[derive(Debug)]
pub struct Workload {
    rng: SimRng,
    keys: u16,
    values: u64,
    /// Whether writes require at least a majority.
    majority_writes: bool,
    /// TTLs use a separate RNG stream, so that they do not change the other draws.
    expiry: Option<(SimRng, ExpiryPlan)>,
    /// If set, only counter and set requests are generated.
    crdt: Option<CrdtWorkload>,
}

impl Workload {
    /// A workload over `keys` keys.
    pub fn new(rng: SimRng, keys: u16) -> Workload {
        Workload { rng, keys, values: 0, majority_writes: false, expiry: None, crdt: None }
    }

    /// Starts value ids after `number`.
    pub fn begin_values_at(&mut self, number: u64) {
        self.values = number;
    }

    /// Disables W=1, which cannot survive a lost disk.
    pub fn require_majority_writes(&mut self) {
        self.majority_writes = true;
    }

    /// Enables TTLs on some puts and patches.
    pub fn enable_ttls(&mut self, rng: SimRng, plan: ExpiryPlan) {
        self.expiry = Some((rng, plan));
    }

    /// Switches to the counter and set workload, as the client with index `digit`.
    pub fn use_crdts(&mut self, digit: usize) {
        self.crdt = Some(CrdtWorkload::new(digit));
    }

    /// The next request.
    pub fn next_operation(&mut self) -> Operation {
        if let Some(crdt) = &mut self.crdt {
            return crdt.next_operation(&mut self.rng);
        }
        let mut operation = self.random_operation();
        if self.majority_writes && operation.scope.is_some() && operation.quorum == Quorum::Exactly(1) {
            operation.quorum = Quorum::Default;
            match &mut operation.request {
                NativeRequest::Put(put) => put.w = Quorum::Default,
                NativeRequest::Update(update) => update.w = Quorum::Default,
                NativeRequest::Remove(remove) => remove.w = Quorum::Default,
                _ => {}
            }
        }
        if let Some((rng, plan)) = &mut self.expiry
            && let NativeRequest::Put(Put { ttl_ms, .. }) | NativeRequest::Update(Update { ttl_ms, .. }) = &mut operation.request
            && rng.chance(plan.share)
        {
            *ttl_ms = rng.log_uniform(plan.shortest_ms, plan.longest_ms);
        }
        // The history has one expiry for each write. The clients of collections check those that a patch inherits.
        if let (Some(_), NativeRequest::Update(Update { ttl_ms: ttl_ms @ 0, .. })) = (&self.expiry, &mut operation.request) {
            *ttl_ms = TTL_NEVER;
        }
        operation
    }

    fn random_operation(&mut self) -> Operation {
        let key = KeyId(self.rng.below(u64::from(self.keys)) as u16);
        // A third of the keys hold only plain values, a third only documents, and a third both.
        let (plain, documents) = (key.0 % 3 != 1, !key.0.is_multiple_of(3));
        let quorum =
            *self.rng.pick(&[Quorum::Default, Quorum::Default, Quorum::Default, Quorum::Default, Quorum::Exactly(1), Quorum::All]);
        let document = u32::from(documents);
        match self.rng.weighted(&[30, 6, 20 * u32::from(plain), 12 * document, 14 * document, 6 * document, 6, 4 * document, 1]) {
            0 => self.get(key, "", quorum),
            1 => {
                let path = *self.rng.pick(&LEAVES);
                self.get(key, path, quorum)
            }
            2 => self.put_plain(key, quorum),
            3 => self.put_document(key, quorum),
            4 => self.set(key, quorum),
            5 => self.merge(key, quorum),
            6 => remove(key, "", quorum),
            7 => {
                let path = *self.rng.pick(&LEAVES);
                remove(key, path, quorum)
            }
            _ => self.list(quorum),
        }
    }

    /// Reads `path`, or the whole key if it is empty.
    pub fn get(&self, key: KeyId, path: &str, quorum: Quorum) -> Operation {
        let request = NativeRequest::Get(Get {
            key: key_name(key),
            path: path.to_string(),
            r: quorum,
            session: Bytes::new(),
            last_writer_wins: false,
            deadline_ms: 0,
            wants_context: true,
        });
        Operation { key, request, scope: None, values: Vec::new(), quorum }
    }

    /// Lists all keys.
    pub fn list(&mut self, quorum: Quorum) -> Operation {
        let limit = if self.rng.chance(0.5) { 1_000 } else { 2 };
        let request =
            NativeRequest::List(List { prefix: Bytes::from_static(b"key"), after: Bytes::new(), limit, r: quorum, deadline_ms: 0 });
        Operation { key: KeyId(0), request, scope: None, values: Vec::new(), quorum }
    }

    fn value(&mut self, path: &str) -> (String, ValueId) {
        self.values += 1;
        (path.to_string(), ValueId(self.values))
    }

    /// Writes a plain value.
    pub fn put_plain(&mut self, key: KeyId, quorum: Quorum) -> Operation {
        let value = self.value("");
        // Some are longer than a sector of the disk.
        let padding = if self.rng.chance(0.1) { self.rng.below(3_000) as usize } else { self.rng.below(30) as usize };
        let text = format!("{}{}", value.1, " ".repeat(padding));
        let body = match self.rng.chance(0.5) {
            true => bytes(value.1, text),
            false => Body::Json(format!("\"{text}\"").into()),
        };
        put(key, body, vec![value], quorum)
    }

    fn put_document(&mut self, key: KeyId, quorum: Quorum) -> Operation {
        let mut values = Vec::new();
        for path in ["a", "b"] {
            if self.rng.chance(0.6) {
                values.push(self.value(path));
            }
        }
        if self.rng.chance(0.3) || values.is_empty() {
            values.push(self.value("c"));
        } else {
            for path in ["c.x", "c.y"] {
                if self.rng.chance(0.5) {
                    values.push(self.value(path));
                }
            }
        }
        let json = object(&values, &[]);
        put(key, Body::Json(json.into()), values, quorum)
    }

    fn set(&mut self, key: KeyId, quorum: Quorum) -> Operation {
        let path = *self.rng.pick(&LEAVES);
        self.set_path(key, path, quorum)
    }

    /// Sets one path of a document.
    pub fn set_path(&mut self, key: KeyId, path: &str, quorum: Quorum) -> Operation {
        let (json, values) = if path == "c" && self.rng.chance(0.5) {
            let values = vec![self.value("c.x"), self.value("c.y")];
            (format!(r#"{{"x":"{}","y":"{}"}}"#, values[0].1, values[1].1), values)
        } else {
            let value = self.value(path);
            (format!("\"{}\"", value.1), vec![value])
        };
        let targets = vec![Target { path: path.to_string(), is_removal: false }];
        update(key, PatchBody::Set { path: path.to_string(), json: json.into() }, targets, values, quorum)
    }

    fn merge(&mut self, key: KeyId, quorum: Quorum) -> Operation {
        let mut removed: Vec<&str> = Vec::new();
        let mut values = Vec::new();
        for path in ["a", "b"] {
            match self.rng.below(3) {
                0 => values.push(self.value(path)),
                1 => removed.push(path),
                _ => {}
            }
        }
        if values.is_empty() || self.rng.chance(0.5) {
            let path = *self.rng.pick(&["c", "c.x", "c.y"]);
            values.push(self.value(path));
        }
        let json = object(&values, &removed);
        let set = values.iter().map(|(path, _)| Target { path: path.clone(), is_removal: false });
        let gone = removed.iter().map(|path| Target { path: path.to_string(), is_removal: true });
        let targets = set.chain(gone).collect();
        update(key, PatchBody::Merge { json: json.into() }, targets, values, quorum)
    }
}

/// Builds a JSON object from leaves and null members. Leaves under `c.` are grouped into a nested object.
fn object(values: &[(String, ValueId)], nulls: &[&str]) -> String {
    let member = |name: &str, value: &ValueId| format!("\"{name}\":\"{value}\"");
    let mut members: Vec<String> =
        values.iter().filter(|(path, _)| !path.contains('.')).map(|(path, value)| member(path, value)).collect();
    let inner: Vec<String> = values.iter().filter_map(|(path, value)| Some(member(path.strip_prefix("c.")?, value))).collect();
    if !inner.is_empty() {
        members.push(format!("\"c\":{{{}}}", inner.join(",")));
    }
    members.extend(nulls.iter().map(|name| format!("\"{name}\":null")));
    format!("{{{}}}", members.join(","))
}

fn put(key: KeyId, body: Body, values: Vec<(String, ValueId)>, quorum: Quorum) -> Operation {
    let request = NativeRequest::Put(Put {
        key: key_name(key),
        body,
        context: Bytes::new(),
        w: quorum,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    });
    Operation { key, request, scope: Some(Scope::Whole), values, quorum }
}

fn update(key: KeyId, patch: PatchBody, targets: Vec<Target>, values: Vec<(String, ValueId)>, quorum: Quorum) -> Operation {
    let request = NativeRequest::Update(Update {
        key: key_name(key),
        patch,
        context: Bytes::new(),
        w: quorum,
        deadline_ms: 0,
        retry: None,
        strict: false,
        ttl_ms: 0,
    });
    Operation { key, request, scope: Some(Scope::Paths(targets)), values, quorum }
}

/// Deletes a key or a path.
pub fn remove(key: KeyId, path: &str, quorum: Quorum) -> Operation {
    let scope = match path {
        "" => Scope::Whole,
        path => Scope::Paths(vec![Target { path: path.to_string(), is_removal: true }]),
    };
    let request = NativeRequest::Remove(Remove {
        key: key_name(key),
        path: path.to_string(),
        context: Bytes::new(),
        w: quorum,
        deadline_ms: 0,
        retry: None,
        strict: false,
    });
    Operation { key, request, scope: Some(scope), values: Vec::new(), quorum }
}

/// Builds a byte value. Even ids get a content type that repeats the id, to detect a type paired with the wrong bytes. The type
/// replaces padding and needs no RNG draw, so it does not otherwise change the run.
fn bytes(value: ValueId, text: String) -> Body {
    let (content_type, bare) = (format!("text/{value}"), value.to_string().len());
    match text.len().checked_sub(1 + content_type.len()) {
        Some(rest) if rest >= bare && value.0.is_multiple_of(2) => {
            Body::Typed(Typed::new(&content_type, &text.as_bytes()[..rest]).expect("a content type"))
        }
        _ => Body::Bytes(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{typed_values, values_in};

    #[test]
    fn recorded_values_match_the_request_body() {
        let mut workload = Workload::new(SimRng::new(1, 1), 6);
        let mut typed = 0;
        for _ in 0..500 {
            let operation = workload.next_operation();
            let text = match &operation.request {
                NativeRequest::Put(put) => match &put.body {
                    Body::Bytes(bytes) | Body::Json(bytes) => bytes.clone(),
                    Body::Typed(it) => {
                        typed += 1;
                        assert_eq!(typed_values(it).len(), 1, "the content type contains the value id");
                        it.bytes()
                    }
                },
                NativeRequest::Update(update) => match &update.patch {
                    PatchBody::Set { json, .. } | PatchBody::Merge { json } => json.clone(),
                    other => panic!("unexpected counter or set update: {other:?}"),
                },
                _ => Bytes::new(),
            };
            assert_eq!(values_in(&text), operation.values.iter().map(|(_, value)| *value).collect());
        }
        assert!(typed > 10, "only {typed} have a content type");
    }
}
