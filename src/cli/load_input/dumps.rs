//! Recognizes the JSON of stores that encode their values in base64, and says how to turn it into export lines.

use super::super::load_lines::{Object, parse_object};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The records of one store.
struct Dump {
    store: &'static str,
    /// Members that every record has.
    members: &'static [&'static str],
    /// The member in base64. An empty value may be null or missing.
    value: &'static str,
    /// The jq filter that converts a record.
    filter: &'static str,
}

/// `etcdctl get -w json`, which encodes its keys too.
const ETCD: Dump = Dump {
    store: "etcd",
    members: &["key", "create_revision", "mod_revision"],
    value: "value",
    filter: r#"{key: {base64: .key}, base64: (.value // "")}"#,
};

const DUMPS: [Dump; 3] = [
    // `consul kv export`
    Dump { store: "Consul", members: &["key", "flags", "value"], value: "value", filter: r#"{key, base64: (.value // "")}"# },
    // `GET /v1/kv/?recurse`
    Dump {
        store: "Consul",
        members: &["Key", "Flags", "Value", "ModifyIndex"],
        value: "Value",
        filter: r#"{key: .Key, base64: (.Value // "")}"#,
    },
    ETCD,
];

/// Advice for an input whose first record is that of such a store.
pub(super) fn advice_for_record(record: &str, is_in_array: bool) -> Option<String> {
    let object = parse_object(record.trim_start_matches('\u{feff}'), 0).ok()?;
    let dump = DUMPS.iter().find(|dump| dump.has_record(&object))?;
    Some(dump.advice(if is_in_array { ".[] | " } else { "" }))
}

/// Advice for an input that is one object, with its records in the member `name`. The text may be cut short.
pub(super) fn advice_for_wrapper(text: &str, name: &str) -> Option<String> {
    (name == "kvs" && text.contains("\"mod_revision\"")).then(|| ETCD.advice(".kvs[] | "))
}

impl Dump {
    fn has_record(&self, object: &Object) -> bool {
        let member = |name: &str| object.members.iter().find(|member| member.name == name);
        if !self.members.iter().all(|name| member(name).is_some()) {
            return false;
        }

        let value = member(self.value).map_or("null", |member| &object.json[member.value.clone()]);
        serde_json::from_str::<Option<String>>(value).is_ok_and(|text| STANDARD.decode(text.unwrap_or_default()).is_ok())
    }

    /// `records` is the start of a jq filter, which yields each record.
    fn advice(&self, records: &str) -> String {
        let Dump { store, filter, .. } = self;
        let command = format!("jq -c '{records}{filter}' FILE | henge load -");
        format!("it looks like a dump of {store}, whose values are in base64; to store them decoded, use `{command}`")
    }
}
