//! Reads YAML, such as clouds.yaml, into a JSON value whose scalars are all strings.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};

const DEPTH_MAX: usize = 32;
/// Aliases can multiply a document's size, so their copies count too.
const BYTES_MAX: usize = 4 << 20;

/// A mapping or sequence whose end is still to come.
struct Open {
    anchor: usize,
    is_mapping: bool,
    /// In a mapping, keys and values alternate.
    items: Vec<Value>,
}

impl Open {
    fn close(self) -> Value {
        if !self.is_mapping {
            return Value::Array(self.items);
        }
        let (mut own, mut merged): (Map<String, Value>, Map<String, Value>) = Default::default();
        let mut items = self.items.into_iter();
        while let (Some(key), Some(value)) = (items.next(), items.next()) {
            match (key.as_str(), value) {
                (Some("<<"), Value::Object(other)) => merged.extend(other),
                (Some("<<"), Value::Array(others)) => {
                    merged.extend(others.iter().rev().filter_map(Value::as_object).flat_map(Map::clone));
                }
                (key, value) => own.extend(key.map(|key| (key.to_owned(), value))),
            }
        }
        merged.extend(own);
        Value::Object(merged)
    }
}

fn depth(value: &Value) -> usize {
    let inner =
        value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(Map::values));
    1 + inner.map(depth).max().unwrap_or_default()
}

/// The first document of `text`.
pub fn parse(text: &str) -> Result<Value, String> {
    let (mut open, mut anchors): (Vec<Open>, BTreeMap<usize, Value>) = Default::default();
    let mut bytes = text.len();
    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|why| why.to_string())?;
        let (value, anchor) = match event {
            Event::MappingStart(..) | Event::SequenceStart(..) if open.len() == DEPTH_MAX => {
                return Err("it is nested too deeply".to_owned());
            }
            Event::MappingStart(anchor, _) | Event::SequenceStart(anchor, _) => {
                open.push(Open {
                    anchor,
                    is_mapping: matches!(event, Event::MappingStart(..)),
                    items: Vec::new(),
                });
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => match open.pop() {
                Some(ended) => {
                    let anchor = ended.anchor;
                    (ended.close(), anchor)
                }
                None => continue,
            },
            Event::Scalar(text, ScalarStyle::Plain, anchor, _) if ["", "~", "null"].contains(&&*text) => {
                (Value::Null, anchor)
            }
            Event::Scalar(text, _, anchor, _) => (Value::String(text.into_owned()), anchor),
            Event::Alias(anchor) => {
                let value = anchors.get(&anchor).cloned().unwrap_or_default();
                bytes += value.to_string().len();
                if bytes > BYTES_MAX || open.len() + depth(&value) > DEPTH_MAX {
                    return Err("its aliases make it too large".to_owned());
                }
                (value, 0)
            }
            _ => continue,
        };
        anchors.extend((anchor != 0).then(|| (anchor, value.clone())));
        match open.last_mut() {
            Some(parent) => parent.items.push(value),
            None => return Ok(value),
        }
    }
    Ok(Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::parse;

    #[test]
    fn anchors_and_merges_apply_and_scalars_stay_text() {
        let text = "base: &b {user: a, password: 007}\nown:\n  <<: *b\n  user: 'c d'\n  none:\n";
        assert_eq!(parse(text).unwrap()["own"], json!({ "user": "c d", "password": "007", "none": null }));
    }

    #[test]
    fn hostile_documents_are_refused() {
        let doubling: String = (1..30).map(|n| format!("k{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
        for text in [format!("k0: &a0 x\n{doubling}"), "[".repeat(100_000), "a: [".to_owned()] {
            assert!(parse(&text).is_err());
        }
    }
}
