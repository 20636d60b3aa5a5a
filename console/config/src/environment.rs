//! `${NAME}` and `${NAME:-default}` in values of the file: secrets and addresses come
//! from the environment, not from a file that is checked in.

use std::path::Path;

const NO_PASSWORD: &str = "for an account without a password, write password: \"\"";

/// Where values come from that the file only refers to.
pub struct References<'a> {
    /// The value of an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// The text of a file with a password, or why there is none.
    pub file: &'a dyn Fn(&Path) -> Result<String, String>,
}

impl References<'_> {
    /// A text with its references replaced.
    pub fn expand(&self, text: &str) -> Result<String, String> {
        expand(text, &self.variable)
    }

    /// The password that a text or its references give. Only an explicit `""` or `${NAME:-}` is empty.
    pub fn password(&self, text: &str) -> Result<String, String> {
        let password = self.expand(text)?;
        if password.is_empty() && !text.is_empty() && !text.ends_with(":-}") {
            return Err(format!("the password {text} is empty; {NO_PASSWORD}"));
        }
        Ok(password)
    }

    /// The password in a file, which must not be empty.
    pub fn secret(&self, path: &Path) -> Result<String, String> {
        let text = (self.file)(path);
        let text =
            text.map_err(|why| format!("cannot read password_file {}: {why}", path.display()))?;
        match password_in(&text) {
            "" => Err(format!("password_file {} is empty; {NO_PASSWORD}", path.display())),
            password => Ok(password.to_owned()),
        }
    }
}

/// The password in the text of a file: without a byte order mark and the end of its line.
pub fn password_in(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}

/// Reads a file of this machine.
pub fn of_disk(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| error.to_string())
}

/// Replaces every reference in `text`; `$$` is a dollar sign.
pub fn expand(text: &str, variable: &impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        expanded.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(tail) = after.strip_prefix('$') {
            expanded.push('$');
            rest = tail;
        } else if let Some(body) = after.strip_prefix('{') {
            let (reference, tail) = body.split_once('}').ok_or_else(|| {
                format!("{text:?} has ${{ without }}; write $$ for a dollar sign")
            })?;
            let (name, default) = match reference.split_once(":-") {
                Some((name, default)) => (name, Some(default)),
                None => (reference, None),
            };
            let value = variable(name).or_else(|| default.map(str::to_owned));
            expanded.push_str(&value.ok_or_else(|| {
                format!("environment variable {name} is not set, and no default is given")
            })?);
            rest = tail;
        } else {
            return Err(format!("{text:?} has a lone $; write ${{NAME}}, or $$ for a dollar sign"));
        }
    }
    expanded.push_str(rest);
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(name: &str) -> Option<String> {
        (name == "SECRET").then(|| "p{w}$".to_owned())
    }

    #[test]
    fn a_password_is_never_empty_by_accident() {
        let file = |path: &Path| Ok(path.display().to_string());
        let references = References { variable: &|_| Some(String::new()), file: &file };
        assert_eq!(references.password(""), Ok(String::new()));
        assert_eq!(references.password("${SET:-}"), Ok(String::new()));
        assert!(references.password("${SET}").expect_err("empty").contains("${SET} is empty"));
        for content in ["", "\n", "\u{feff}\r\n"] {
            assert!(references.secret(Path::new(content)).is_err(), "{content:?}");
        }
        assert_eq!(references.secret(Path::new("\u{feff}pw\r\n")), Ok("pw".into()));
    }

    #[test]
    fn references_defaults_and_dollars() {
        let expand = |text| expand(text, &variables);
        assert_eq!(expand("a${SECRET}b"), Ok("ap{w}$b".into()));
        assert_eq!(expand("${NONE:-x}"), Ok("x".into()));
        assert_eq!(expand("5$$"), Ok("5$".into()));
        assert!(expand("${NONE}").expect_err("unset").contains("NONE is not set"));
        assert!(expand("${OPEN").expect_err("open").contains("without }"));
        assert!(expand("$5").expect_err("lone").contains("lone $"));
    }
}
