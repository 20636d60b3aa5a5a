//! Files that the released builds wrote, as `COMMIT/NAME`. `record/record.sh` says how. Each
//! cluster version also has golden files, recorded when the version is introduced.

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde::Serialize;
use serde_json::Value;
use std::{
    fs,
    io::{Read, Write},
    path::PathBuf,
};

/// The commits of the releases.
pub const RELEASES: [&str; 2] = ["e6da92f", "91425739"];

/// Returns the path of a fixture.
pub fn path(name: &str) -> PathBuf {
    crate::package_dir().join("fixtures").join(name)
}

/// Reads a fixture, and decompresses it if its name ends with `.gz`.
pub fn bytes(name: &str) -> Vec<u8> {
    let stored = fs::read(path(name)).unwrap_or_else(|error| panic!("fixture {name}: {error}"));
    if !name.ends_with(".gz") {
        return stored;
    }
    let mut bytes = Vec::new();
    GzDecoder::new(&stored[..]).read_to_end(&mut bytes).expect("the fixture is gzip");
    bytes
}

/// Returns the golden file `fixtures/golden/NAME`. If it is missing and `UPDATE_EXPECT` is set,
/// `record` gives its content. An existing file is never rewritten.
///
/// # Panics
/// The file is missing.
pub fn golden(name: &str, record: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    let name = format!("golden/{name}.gz");
    if !path(&name).exists() && std::env::var_os("UPDATE_EXPECT").is_some() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&record()).expect("memory is writable");
        fs::write(path(&name), encoder.finish().expect("memory is writable"))
            .expect("the fixtures directory is writable");
    }
    bytes(&name)
}

/// Reads a fixture that has one JSON value on each line.
pub fn json_lines(name: &str) -> Vec<Value> {
    let bytes = bytes(name);
    let values = serde_json::Deserializer::from_slice(&bytes).into_iter();
    values.map(|value| value.expect("the fixture is JSON")).collect()
}

/// Checks that `current`, as JSON, has everything that is in `recorded`. It may have more fields.
///
/// # Panics
/// Something is missing or different.
#[track_caller]
pub fn assert_contains(current: &impl Serialize, recorded: &Value) {
    // By way of text: `Value` cannot be built from a 128-bit integer.
    let text = serde_json::to_string(current).expect("the value has a JSON form");
    let current: Value = serde_json::from_str(&text).expect("it is JSON");
    if let Some(difference) = difference(&current, recorded) {
        panic!("the current code reads a fixture differently, at {difference}");
    }
}

fn difference(current: &Value, recorded: &Value) -> Option<String> {
    match (current, recorded) {
        (Value::Object(current), Value::Object(recorded)) => {
            recorded.iter().find_map(|(name, recorded)| match current.get(name) {
                Some(current) => Some(format!("/{name}{}", difference(current, recorded)?)),
                None => Some(format!("/{name}: missing")),
            })
        }
        (Value::Array(current), Value::Array(recorded)) if current.len() == recorded.len() => {
            let mut pairs = current.iter().zip(recorded).enumerate();
            pairs.find_map(|(at, (left, right))| Some(format!("/{at}{}", difference(left, right)?)))
        }
        _ => (current != recorded).then(|| format!(": {current} instead of {recorded}")),
    }
}
