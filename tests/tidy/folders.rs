//! Rules inside the crates: the module style, and which folder may import which.

use crate::{files_with, shown};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

/// Every file under a `src/`, as its crate's directory, its path in `src/`, and its text.
fn sources() -> impl Iterator<Item = (String, String, String)> {
    files_with("rs").into_iter().filter_map(|path| {
        let name = shown(&path);
        let (package, file) = name.split_once("/src/")?;
        Some((package.to_owned(), file.to_owned(), fs::read_to_string(&path).expect("UTF-8")))
    })
}

/// The top-level modules that a text names behind `root`, which is `crate::` or `super::`.
fn imported(text: &str, root: &str) -> BTreeSet<String> {
    let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default().lines();
    let code: String = code.filter(|line| !line.trim_start().starts_with("//")).collect();
    let word = |text: &str| -> String {
        text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let mut found = BTreeSet::new();
    for rest in code.split(root).skip(1) {
        let Some(list) = rest.strip_prefix('{') else {
            found.insert(word(rest));
            continue;
        };
        found.insert(word(list));
        let mut depth = 0;
        for (at, character) in list.char_indices() {
            match character {
                '}' if depth == 0 => break,
                ',' if depth == 0 => drop(found.insert(word(&list[at + 1..]))),
                _ => depth += i32::from(character == '{') - i32::from(character == '}'),
            }
        }
    }
    found
}

#[test]
fn no_import_circle_crosses_folders() {
    type Module = (String, String);
    let mut imports: BTreeMap<Module, BTreeSet<String>> = BTreeMap::new();
    let mut folders = BTreeSet::new();
    for (package, file, text) in sources() {
        if !(package.starts_with("console") || package == "proxy") || file.ends_with("tests.rs") {
            continue;
        }
        let top = file.split(['/', '.']).next().unwrap_or_default().to_owned();
        let names = imports.entry((package.clone(), top.clone())).or_default();
        names.extend(imported(&text, "crate::"));
        match file.contains('/') {
            true => drop(folders.insert((package, top.clone()))),
            false => names.extend(imported(&text, "super::")),
        }
        names.remove(&top);
    }
    assert!(imports[&("proxy".to_owned(), "session".to_owned())].contains("execute"));
    for start in folders {
        let (mut open, mut reached) = (vec![start.clone()], BTreeSet::new());
        while let Some(module) = open.pop() {
            for name in imports.get(&module).into_iter().flatten() {
                assert!(*name != start.1, "{start:?} imports {module:?}, which imports it");
                if reached.insert(name) {
                    open.push((start.0.clone(), name.clone()));
                }
            }
        }
    }
}

#[test]
fn session_has_its_methods_in_its_own_folder() {
    let files = sources()
        .filter(|(package, _, text)| package == "proxy" && text.contains("\nimpl Session {"));
    let files: Vec<String> = files.map(|(_, file, _)| file).collect();
    assert!(
        files.iter().all(|file| file.starts_with("session/") || file == "session.rs"),
        "{files:?}"
    );
    assert!(!files.is_empty());
}

#[test]
fn executor_parts_keep_their_fields_private() {
    let parts = [
        "Variables",
        "Transaction",
        "Connections",
        "Client",
        "RunningStatement",
        "RunningPrograms",
    ];
    let mut found = BTreeSet::new();
    for (package, file, text) in sources().filter(|it| it.0.starts_with("proxy")) {
        // In the proxy, `pub(crate)` opens a field to the session.
        let open = if package == "proxy" { "    pub(crate) " } else { "    pub " };
        for part in parts {
            let Some((_, rest)) = text.split_once(&format!(" struct {part} {{\n")) else {
                continue;
            };
            let is_part = ["proxy/backend", "proxy/programs"].contains(&&*package)
                || file.starts_with("execute/");
            let mut fields = rest.lines().take_while(|line| *line != "}");
            assert!(
                !is_part || !fields.any(|it| it.starts_with(open)),
                "{package}/src/{file}: {part}"
            );
            found.extend(is_part.then_some(part));
        }
    }
    assert_eq!(found, BTreeSet::from(parts));
}

#[test]
fn crates_have_one_module_style() {
    for (package, file, _) in sources() {
        assert!(!file.ends_with("mod.rs"), "{package}/src/{file}: write foo.rs beside foo/");
    }
}

#[test]
fn error_numbers_are_declared_in_one_file() {
    let is_error_number = |line: &str| {
        let Some((name, value)) = line.split_once(": u16 = ") else { return false };
        let is_in_range =
            value.trim_end_matches(';').parse().is_ok_and(|it: u16| (1000..10_000).contains(&it));
        name.contains("const ") && !name.ends_with("_PORT") && is_in_range
    };
    let mut files = BTreeSet::new();
    for (package, file, text) in sources().filter(|it| !["tests", "benchmarks"].contains(&&*it.0)) {
        if text.lines().any(is_error_number) {
            files.insert(format!("{package}/src/{file}"));
        }
    }
    assert_eq!(Vec::from_iter(files), ["meta/model/src/er.rs"]);
}
