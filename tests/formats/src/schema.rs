//! A JSON Schema as lines: one for each field with its type, and one for each allowed constant.

use serde_json::Value;
use std::collections::BTreeSet;

/// Flattens `schema`, whose `$ref`s point into `document`. Each line begins with `prefix`:
/// `PREFIX.shards[].name: string`, `PREFIX.level = "ok"`. Keys of maps are written `*`.
pub fn lines(document: &Value, schema: &Value, prefix: &str) -> BTreeSet<String> {
    let mut flattener = Flattener { document, open: Vec::new(), lines: BTreeSet::new() };
    flattener.visit(schema, prefix);
    flattener.lines
}

struct Flattener<'a> {
    document: &'a Value,
    /// The references that enclose the current schema; a recursive one is not followed again.
    open: Vec<&'a str>,
    lines: BTreeSet<String>,
}

impl<'a> Flattener<'a> {
    fn visit(&mut self, schema: &'a Value, path: &str) {
        if let Some(reference) = schema["$ref"].as_str().filter(|it| !self.open.contains(it)) {
            let target = self.document.pointer(reference.trim_start_matches('#'));
            self.open.push(reference);
            self.visit(target.unwrap_or_else(|| panic!("{reference} is not defined")), path);
            self.open.pop();
        }
        for kind in one_or_many(&schema["type"]).iter().filter_map(Value::as_str) {
            if kind != "null" {
                self.lines.insert(format!("{path}: {kind}"));
            }
        }
        for constant in one_or_many(&schema["enum"]).iter().chain(one_or_many(&schema["const"])) {
            self.lines.insert(format!("{path} = {constant}"));
        }
        for choice in ["anyOf", "oneOf", "allOf"].iter().flat_map(|key| one_or_many(&schema[key])) {
            self.visit(choice, path);
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            self.lines.insert(format!("{path}.{name}"));
            let before = self.lines.len();
            self.visit(field, &format!("{path}.{name}"));
            // The bare name stays only for a field that may hold anything.
            if self.lines.len() > before {
                self.lines.remove(&format!("{path}.{name}"));
            }
        }
        for item in one_or_many(&schema["items"]).iter().chain(one_or_many(&schema["prefixItems"]))
        {
            self.visit(item, &format!("{path}[]"));
        }
        if schema["additionalProperties"].is_object() {
            self.visit(&schema["additionalProperties"], &format!("{path}.*"));
        }
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}
