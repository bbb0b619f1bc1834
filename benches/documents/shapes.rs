//! The documents that are measured.

use crate::Result;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

/// The number of documents of each shape.
pub const KEYS: usize = 100;
/// The number of values of the field `group`.
pub const GROUPS: usize = 10;
const SIZES: [(&str, usize); 3] = [("100 B", 100), ("1 kB", 1_000), ("100 kB", 100_000)];
/// The JSON text of a field, with its name.
const FIELD_BYTES: usize = 50;
/// The members of each object in a nested document.
const FAN_OUT: usize = 4;

pub struct Shape {
    pub title: String,
    pub prefix: String,
    /// The document of each group.
    texts: Vec<String>,
}

impl Shape {
    /// Each interface has keys of its own.
    pub fn all(interface: &str) -> Vec<Shape> {
        let mut shapes = Vec::new();
        for (size, bytes) in SIZES {
            let fields = Vec::from_iter((1..bytes / FIELD_BYTES).map(|field| json!(format!("{field:040}"))));
            for (layout, members) in [("flat", fields.clone()), ("nested", nested(&fields))] {
                shapes.push(Shape {
                    title: format!("{size}, {layout}"),
                    prefix: format!("{interface}-{bytes}-{layout}:"),
                    texts: (0..GROUPS).map(|group| document(group, &members).to_string()).collect(),
                });
            }
        }
        shapes
    }

    pub fn key(&self, number: usize) -> String {
        format!("{}{number}", self.prefix)
    }

    pub fn json(&self, number: usize) -> &str {
        &self.texts[number % GROUPS]
    }

    pub async fn put(&self, db: &henge::Db, number: usize) -> Result<()> {
        Ok(db.put_json(self.key(number), &RawValue::from_string(self.json(number).into())?).await?)
    }
}

/// The members of the root of a tree that has these leaves.
fn nested(members: &[Value]) -> Vec<Value> {
    let parents = Vec::from_iter(members.chunks(FAN_OUT).map(|children| object(children).into()));
    if parents.len() <= FAN_OUT { parents } else { nested(&parents) }
}

fn object(members: &[Value]) -> Map<String, Value> {
    members.iter().enumerate().map(|(index, value)| (format!("f{index}"), value.clone())).collect()
}

fn document(group: usize, members: &[Value]) -> Value {
    let mut document = object(members);
    document.extend([("status".into(), json!("open")), ("group".into(), json!(group)), ("views".into(), json!(0))]);
    document.into()
}
