//! Checks that each declared dependency is used, and that each one's licence allows its use.

use crate::{files_with, root, shown};
use std::{fs, process::Command};

/// The licences whose code may be part of a product under Apache-2.0.
const PERMISSIVE: [&str; 13] = [
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .arg("--offline")
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Whether each term of an SPDX expression's conjunction has a permissive alternative.
fn is_permissive(expression: &str) -> bool {
    let plain = expression.replace(['(', ')'], "").replace('/', " OR ");
    plain.split(" AND ").all(|term| term.split(" OR ").any(|it| PERMISSIVE.contains(&it.trim())))
}

#[test]
fn every_dependency_has_a_permissive_licence() {
    assert!(
        is_permissive("ISC AND (GPL-2.0-only OR MIT)")
            && !is_permissive("MIT AND GPL-2.0-only")
            && !is_permissive("")
    );

    let tree = cargo(&["tree", "--workspace", "--prefix", "none", "--format", "{l}|{p}"]);
    let packages = Vec::from_iter(tree.lines().filter_map(|line| line.split_once('|')));
    assert!(packages.iter().any(|(_, name)| name.starts_with("tokio ")), "{tree}");
    let others = Vec::from_iter(packages.iter().filter(|(licence, _)| !is_permissive(licence)));
    assert!(others.is_empty(), "{others:?}");
}

#[test]
fn every_declared_dependency_is_used() {
    let metadata = cargo(&["metadata", "--format-version=1", "--no-deps"]);
    let metadata: serde_json::Value = serde_json::from_str(&metadata).expect("JSON");
    let sources = Vec::from_iter(files_with("rs").into_iter().map(|path| {
        let text = fs::read_to_string(&path).expect("UTF-8");
        (path, text)
    }));

    let mut unused = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let targets = package["targets"].as_array().expect("targets").iter();
        let folders = Vec::from_iter(targets.filter_map(|it| {
            fs::canonicalize(it["src_path"].as_str()?).ok()?.parent().map(ToOwned::to_owned)
        }));
        let own = Vec::from_iter(
            sources.iter().filter(|(path, _)| folders.iter().any(|it| path.starts_with(it))),
        );
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let name =
                dependency["rename"].as_str().or(dependency["name"].as_str()).expect("a name");
            let path = name.replace('-', "_");
            if !own.iter().any(|(_, text)| text.contains(&path)) {
                unused.push(format!("{name} in {}", shown(&folders[0])));
            }
        }
    }
    assert!(unused.is_empty(), "{unused:#?}");
}
