//! The recorded layout of each format version, in `layouts/FORMAT-VERSION.txt`.

use crate::registry::{labels_in, split_labels};
use std::fs;

/// Checks that `layout` is the one recorded for this version of a format. The names of Rust types
/// may differ, since no format stores them.
///
/// `UPDATE_EXPECT=1` records a version that has no file yet. It never rewrites a file.
///
/// # Panics
/// The layouts differ, or none is recorded.
pub fn check(format: &str, version: u32, layout: &str) {
    let path = crate::package_dir().join(format!("layouts/{format}-{version}.txt"));
    if !path.exists() && std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(&path, layout).expect("the layouts directory is writable");
    }
    let recorded = fs::read_to_string(&path).unwrap_or_else(|error| {
        panic!("cannot read {}: {error}; UPDATE_EXPECT=1 records a new version", path.display())
    });
    if let Some(difference) = first_difference(&recorded, layout) {
        panic!(
            "version {version} of the format `{format}` has changed: {difference}\n\
             A stored type changes only with a new version: see docs/internals/formats.md."
        );
    }
}

/// Describes the first line in which two layouts differ by more than the names of their types.
pub fn first_difference(recorded: &str, current: &str) -> Option<String> {
    let (left, right) = (without_names(recorded), without_names(current));
    let same = left.lines().zip(right.lines()).take_while(|(left, right)| left == right).count();
    let line = |text: &str| text.lines().nth(same).unwrap_or("the end").trim().to_owned();
    (left != right).then(|| {
        format!("line {} was `{}`, and is now `{}`", same + 1, line(recorded), line(current))
    })
}

/// Replaces each label by the position of its first mention.
fn without_names(layout: &str) -> String {
    let labels = labels_in(layout);
    let numbered =
        |(before, label): (&str, &str)| match labels.iter().position(|known| *known == label) {
            Some(position) => format!("{before}${position}"),
            None => before.to_owned(),
        };
    split_labels(layout).into_iter().map(numbered).collect()
}

#[cfg(test)]
mod tests {
    #![expect(dead_code, reason = "only the layouts of these types are used")]

    use super::first_difference;
    use crate::Walker;
    use serde::{Deserialize, de::DeserializeOwned};

    macro_rules! stored {
        ($name:ident, $kind:ident { $($variants:tt)* }, { $($fields:tt)* }) => {
            #[derive(Deserialize)]
            enum $kind { $($variants)* }
            #[derive(Deserialize)]
            struct $name { kinds: Vec<$kind>, $($fields)* }
        };
    }
    stored!(Table, Kind { Single(u32), Broadcast }, { id: u64 });
    stored!(Renamed, RenamedKind { Single(u32), Broadcast }, { id: u64 });
    stored!(NewField, Kind1 { Single(u32), Broadcast }, { id: u64, comment: String });
    stored!(NewVariant, Kind2 { Single(u32), Broadcast, View }, { id: u64 });
    stored!(Reordered, Kind3 { Broadcast, Single(u32) }, { id: u64 });
    stored!(Retyped, Kind4 { Single(i32), Broadcast }, { id: u64 });

    fn differs<T: DeserializeOwned>() -> bool {
        let layouts = [Walker::binary(&[]).layout::<Table>(), Walker::binary(&[]).layout::<T>()];
        first_difference(&layouts[0], &layouts[1]).is_some()
    }

    #[test]
    fn every_change_but_the_name_of_a_type_is_noticed() {
        assert!(!differs::<Renamed>());
        assert!(differs::<NewField>() && differs::<NewVariant>());
        assert!(differs::<Reordered>() && differs::<Retyped>());
    }
}
