//! Checks which parts `make test-full` runs again, in a small repository of its own.

use std::{fs, path::Path, process::Command};

const SCRIPT: &str = r#"
printf 'test-%%:\n\t@printf $* >>target/ran; test ! -e target/$*.fails\n' >Makefile
echo target >.gitignore && mkdir target && git init -q
commit() { git add . && git -c user.name=test -c user.email=test@example.com commit -qm "$1"; }
full() { "$0" a b; printf '=%s ' $? >>target/ran; }
commit first && touch target/a.fails && full
rm target/a.fails && touch untracked && full
rm untracked && full && full
touch next && commit second && full
"#;

#[test]
fn only_a_pass_on_the_same_clean_commit_is_skipped() {
    let folder =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("full-{}", std::process::id()));
    fs::create_dir_all(&folder).expect("a directory");
    let mut shell = Command::new("bash");
    shell.args(["-c", SCRIPT]).arg(crate::root().join("tests/full.sh")).current_dir(&folder);
    let output = shell.env_clear().env("PATH", "/usr/bin:/bin").output().expect("bash runs");
    let ran = fs::read_to_string(folder.join("target/ran")).unwrap_or_default();
    fs::remove_dir_all(&folder).expect("removed");
    assert_eq!(ran, "ab=1 ab=0 a=0 =0 ab=0 ", "{output:?}");
}
