//! Computes a string's weights from those of its characters, and turns weights into a sort key and
//! the bytes that are hashed.

use super::CollatedText;
use std::collections::{HashMap, HashSet};

/// A weight string, level by level: letters, then accents, then case.
pub(super) type Levels = Vec<Vec<u8>>;

/// How a server lays out one collation's weight strings.
#[derive(Clone, Debug)]
pub(super) enum Layout {
    /// MariaDB returns each of this many levels separately.
    ByLevel(usize),
    /// MySQL returns one level.
    Plain,
    /// MySQL returns several levels, with a zero weight between them.
    Separated,
}

/// What MySQL puts between levels.
const SEPARATOR: [u8; 2] = [0, 0];

/// What is needed to interpret a collation's weights.
#[derive(Clone, Debug)]
pub(super) struct WeightRules {
    pub(super) layout: Layout,
    /// PAD SPACE.
    pub(super) pads: bool,
    /// The weights of a space.
    pub(super) space: Levels,
}

/// The weights of single characters, and where they do not simply add up.
#[derive(Debug)]
pub(super) struct WeightTable {
    pub(super) rules: WeightRules,
    pub(super) characters: HashMap<char, Character>,
    /// Adjacent characters that have a weight of their own, such as `ch` in Czech.
    pub(super) contractions: HashSet<(char, char)>,
}

/// One character of a [`WeightTable`].
#[derive(Debug)]
pub(super) struct Character {
    pub(super) levels: Levels,
    /// One bit per alphabet. Two characters were checked as a pair if they share a bit.
    pub(super) alphabets: u32,
}

impl Layout {
    /// Splits one value of `WEIGHT_STRING` into its levels.
    pub(super) fn split(&self, weights: Vec<u8>) -> Levels {
        match self {
            Self::ByLevel(_) | Self::Plain => vec![weights],
            Self::Separated => {
                let levels = weights.as_chunks::<2>().0.split(|weight| *weight == SEPARATOR);
                levels.map(|level| level.as_flattened().to_vec()).collect()
            }
        }
    }

    /// Returns what `WEIGHT_STRING(.. /*M! LEVEL 1*/)` does.
    fn hashed(&self, levels: &Levels) -> Vec<u8> {
        match self {
            Self::ByLevel(_) | Self::Plain => levels.first().cloned().unwrap_or_default(),
            Self::Separated => levels.join(&SEPARATOR[..]),
        }
    }
}

impl WeightRules {
    pub(super) fn collate(&self, text: &str, levels: &Levels) -> CollatedText {
        let (mut hashed, space) = (self.layout.hashed(levels), self.layout.hashed(&self.space));
        while !space.is_empty() && hashed.ends_with(&space) {
            hashed.truncate(hashed.len() - space.len());
        }
        let mut sort_key = Vec::new();
        for (number, level) in levels.iter().enumerate() {
            let pad = self.space.get(number).filter(|pad| self.pads && !pad.is_empty());
            push_level(level, pad.map(Vec::as_slice), &mut sort_key);
        }
        CollatedText { text: text.to_owned(), sort_key, hashed }
    }
}

/// Appends one level so that byte order is the level's order. With `pad` the level counts as
/// followed by endless spaces; without, its end sorts before any weight.
///
/// A byte that equals the padding is followed by a mark: whether the rest is less than the padding,
/// equal to it (which ends the level) or greater.
fn push_level(level: &[u8], pad: Option<&[u8]>, key: &mut Vec<u8>) {
    const LESS: u8 = 0;
    const END: u8 = 1;
    const GREATER: u8 = 2;
    let padding = |at: usize| pad.map_or(0, |pad| pad[at % pad.len()]);
    let mut at = 0;
    while at < level.len() {
        let differs = (at..level.len()).find(|at| level[*at] != padding(*at));
        if differs.is_none() && pad.is_some() {
            break;
        }
        let is_less = differs.is_some_and(|at| level[at] < padding(at));
        let run_end = differs.unwrap_or(level.len());
        for byte in &level[at..run_end] {
            key.extend([*byte, if is_less { LESS } else { GREATER }]);
        }
        key.extend(level.get(run_end));
        at = level.len().min(run_end + 1);
    }
    key.extend([padding(at), END]);
}

impl WeightTable {
    /// Returns None unless every character, and every pair of adjacent ones, was checked.
    pub(super) fn collate(&self, text: &str) -> Option<CollatedText> {
        Some(self.rules.collate(text, &self.levels(text)?))
    }

    pub(super) fn levels(&self, text: &str) -> Option<Levels> {
        let mut levels = vec![Vec::with_capacity(2 * text.len()); self.rules.space.len()];
        let mut previous: Option<(char, u32)> = None;
        for letter in text.chars() {
            let character = self.characters.get(&letter)?;
            if let Some((before, alphabets)) = previous
                && (alphabets & character.alphabets == 0
                    || self.contractions.contains(&(before, letter)))
            {
                return None;
            }
            for (level, weights) in levels.iter_mut().zip(&character.levels) {
                level.extend_from_slice(weights);
            }
            previous = Some((letter, character.alphabets));
        }
        Some(levels)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn sort_keys_order_like_padded_levels(
            one in prop::collection::vec(prop::collection::vec(0_u8..4, 0..6), 2),
            other in prop::collection::vec(prop::collection::vec(0_u8..4, 0..6), 2),
            pads: bool,
        ) {
            let rules = WeightRules { layout: Layout::ByLevel(2), pads, space: vec![vec![2, 1]; 2] };
            let padded = |levels: &Levels| -> Levels {
                let pad = |level: &Vec<u8>| {
                    let rest = [2, 1].into_iter().cycle().take(if pads { 8 } else { 0 });
                    level.iter().copied().chain(rest.skip(level.len())).collect()
                };
                levels.iter().map(pad).collect()
            };
            let order = rules.collate("", &one).cmp(&rules.collate("", &other));
            prop_assert_eq!(order, padded(&one).cmp(&padded(&other)));
        }
    }
}
