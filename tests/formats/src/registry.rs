//! The structs and enums that a walk has found, and their text form.

use std::collections::BTreeMap;

/// The state of one enum variant during a walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    Unvisited,
    /// The variant belongs to a later format version, or is uninhabited.
    Absent,
    /// The variant's name and fields.
    Visited(String),
}

#[derive(Debug, Default)]
struct Definition {
    /// The fields of a struct.
    fields: Vec<String>,
    /// The variants of an enum, by index.
    variants: Vec<Variant>,
}

/// Definitions by label. A label is `$` and the type's name, numbered where names repeat.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    labels: BTreeMap<(&'static str, &'static str), String>,
    definitions: BTreeMap<String, Definition>,
}

impl Registry {
    /// Returns the label of the Rust type `path`, which serde calls `name`.
    pub(crate) fn label(&mut self, path: &'static str, name: &'static str) -> String {
        let same_name = self.labels.keys().filter(|(_, other)| *other == name).count();
        let label = self.labels.entry((path, name)).or_insert_with(|| match same_name {
            0 => format!("${name}"),
            count => format!("${name}{}", count + 1),
        });
        label.clone()
    }

    pub(crate) fn set_fields(&mut self, label: &str, fields: Vec<String>) {
        self.definitions.entry(label.to_owned()).or_default().fields = fields;
    }

    pub(crate) fn variants(&mut self, label: &str, count: usize) -> &mut [Variant] {
        let variants = &mut self.definitions.entry(label.to_owned()).or_default().variants;
        variants.resize(count, Variant::Unvisited);
        variants
    }

    /// Returns the label of each enum once for each of its variants that is in this state.
    pub(crate) fn enums_where(&self, is: impl Fn(&Variant) -> bool) -> Vec<&str> {
        let variants = self.definitions.iter().flat_map(|(label, definition)| {
            definition.variants.iter().map(move |variant| (label.as_str(), variant))
        });
        variants.filter(|(_, variant)| is(variant)).map(|(label, _)| label).collect()
    }

    /// Prints `root` and every type that it reaches, in the order of their first mention.
    pub(crate) fn print(&self, root: &str) -> String {
        let mut text = format!("{root}\n");
        for printed in 0.. {
            let Some(label) = labels_in(&text).get(printed).map(|label| (*label).to_owned()) else {
                break;
            };
            let definition = &self.definitions[&label];
            text += &format!("\n{label}\n");
            for field in &definition.fields {
                text += &format!("  {field}\n");
            }
            for (index, variant) in definition.variants.iter().enumerate() {
                if let Variant::Visited(variant) = variant {
                    text += &format!("  {index} {variant}\n");
                }
            }
        }
        text
    }
}

/// Splits a text after each label: the text before it, and the label (empty at the end).
pub(crate) fn split_labels(text: &str) -> Vec<(&str, &str)> {
    let (mut parts, mut rest) = (Vec::new(), text);
    while let Some(at) = rest.find('$') {
        let length = rest[at + 1..].find(|next: char| !next.is_alphanumeric() && next != '_');
        let end = length.map_or(rest.len(), |length| at + 1 + length);
        parts.push((&rest[..at], &rest[at..end]));
        rest = &rest[end..];
    }
    parts.push((rest, ""));
    parts
}

/// Returns the distinct labels of a text, in the order of their first mention.
pub(crate) fn labels_in(text: &str) -> Vec<&str> {
    let mut labels = Vec::new();
    for (_, label) in split_labels(text) {
        if !label.is_empty() && !labels.contains(&label) {
            labels.push(label);
        }
    }
    labels
}
