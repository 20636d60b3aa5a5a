//! Translates the messages in a response into Chinese, by matching them against their English
//! templates. Stored messages, such as a job's log, are thus read in either language. A message
//! without a template stays English.

use axum::http::{HeaderMap, header};
use serde_json::Value;
use std::sync::LazyLock;

/// One template per line: the English one with `{}` for each argument, a tab, and the Chinese one
/// with `{1}`, `{2}` and so on.
const CATALOG: &str = include_str!("translation/zh.tsv");
/// The fields that hold messages. Others hold names, SQL, or values that clients send back.
const FIELDS: [&str; 14] = [
    "error",
    "evidence",
    "fix",
    "hint",
    "last_error",
    "message",
    "missing",
    "notes",
    "plan_problem",
    "problem",
    "reason",
    "summary",
    "trouble",
    "waits_for",
];
/// `text` is a message, and not SQL or YAML, in an object that has one of these fields.
const BESIDE_TEXT: [&str; 5] = ["code", "fix", "job", "kind", "subject"];
const MESSAGE_BYTES_MAX: usize = 4_096;
/// How deeply the arguments of a message are translated in turn.
const DEPTH_MAX: usize = 4;

/// The fixed parts of an English template, and the Chinese template.
type Template = (Vec<&'static str>, &'static str);

/// The templates, those with the most fixed text first.
static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    let pairs = CATALOG.lines().filter_map(|line| line.split_once('\t'));
    let mut all = Vec::from_iter(pairs.map(|(en, zh)| (Vec::from_iter(en.split("{}")), zh)));
    all.sort_by_key(|(parts, _)| std::cmp::Reverse(parts.concat().len()));
    all
});

/// Whether Chinese is the first language of `Accept-Language`.
pub(crate) fn is_wanted(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT_LANGUAGE).is_some_and(|it| it.as_bytes().starts_with(b"zh"))
}

/// Returns the arguments with which a template gives `text`.
fn arguments<'a>(parts: &[&str], text: &'a str) -> Option<Vec<&'a str>> {
    let (first, others) = parts.split_first()?;
    let rest = text.strip_prefix(first)?;
    let Some((last, middle)) = others.split_last() else { return rest.is_empty().then(Vec::new) };
    let (mut rest, mut found) = (rest.strip_suffix(last)?, Vec::new());
    for part in middle {
        let (argument, after) = rest.split_once(part)?;
        found.push(argument);
        rest = after;
    }
    found.push(rest);
    Some(found)
}

fn translated(text: &str, depth: usize) -> String {
    let matching = |(parts, chinese): &Template| Some((arguments(parts, text)?, *chinese));
    let is_tried = depth < DEPTH_MAX && text.len() <= MESSAGE_BYTES_MAX;
    let Some((arguments, chinese)) =
        is_tried.then(|| TEMPLATES.iter().find_map(matching)).flatten()
    else {
        return text.to_owned();
    };
    let argument = |number: &str| arguments.get(number.parse::<usize>().ok()?.checked_sub(1)?);
    let piece = |(at, piece): (usize, &str)| match argument(piece).filter(|_| at % 2 == 1) {
        Some(argument) => translated(argument, depth + 1),
        None => piece.to_owned(),
    };
    chinese.split(['{', '}']).enumerate().map(piece).collect()
}

/// Translates one message.
pub(crate) fn message(text: &str) -> String {
    translated(text, 0)
}

/// Translates the messages in a JSON document.
pub(crate) fn document(value: &mut Value) {
    visit(value, false);
}

fn visit(value: &mut Value, is_message: bool) {
    match value {
        Value::String(text) if is_message => *text = message(text),
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, is_message)),
        Value::Object(fields) => {
            let has_message = BESIDE_TEXT.iter().any(|name| fields.contains_key(*name));
            for (name, field) in fields {
                visit(field, FIELDS.contains(&name.as_str()) || (has_message && name == "text"));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::{fs, path::Path};

    #[test]
    fn messages_are_translated_and_data_is_not() {
        let failed = "job 7 failed: shard {2} is unreachable: no response within 3 s";
        let mut value = json!([{"code": "c", "text": failed}, {"text": failed, "name": failed, "hint": "unknown"}]);
        document(&mut value);
        assert_eq!(value[0]["text"], "任务 7 失败：分片 {2} 不可达：3 秒内无响应");
        assert_eq!(value[1], json!({"text": failed, "name": failed, "hint": "unknown"}));
    }

    fn add_sources(directory: &Path, all: &mut String) {
        for path in fs::read_dir(directory).expect("a directory").flatten().map(|it| it.path()) {
            if path.is_dir() && !path.ends_with("web") {
                add_sources(&path, all);
            } else if path.extension().is_some_and(|it| it == "rs") {
                let text = fs::read_to_string(path).expect("a source file");
                all.extend(text.split("\\\n").map(str::trim_start));
            }
        }
    }

    /// Rewording a message would otherwise lose its translation in silence.
    #[test]
    fn every_template_is_in_the_source_and_keeps_its_arguments() {
        let (root, mut sources) =
            (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), String::new());
        for directory in ["console", "meta/policy", "rebalancer"] {
            add_sources(&root.join(directory), &mut sources);
        }
        for (parts, chinese) in TEMPLATES.iter() {
            assert!(
                parts.iter().all(|part| sources.contains(part.trim())),
                "{parts:?} is no message"
            );
            assert!((1..parts.len()).all(|at| chinese.contains(&format!("{{{at}}}"))), "{chinese}");
        }
    }
}
