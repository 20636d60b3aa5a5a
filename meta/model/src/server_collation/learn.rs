//! Reads a collation's weights from a server. The caller supplies the connection.

use super::{
    CACHED_MAX, CollatedText, ServerCollation,
    table::{Character, Layout, Levels, WeightRules, WeightTable},
};
use data_encoding::HEXUPPER;
use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
};

/// Characters that are checked in pairs with one another and with ASCII.
#[expect(clippy::single_range_in_vec_init, reason = "a script is a list of ranges")]
const ALPHABETS: &[&[RangeInclusive<char>]] = &[
    // Latin, with Romanian, Vietnamese and punctuation.
    &[
        '\u{A0}'..='\u{17F}',
        '\u{1A0}'..='\u{1B0}',
        '\u{218}'..='\u{21B}',
        '\u{1E9E}'..='\u{1EF9}',
        '\u{2010}'..='\u{2026}',
        '€'..='€',
    ],
    &['\u{386}'..='\u{3CE}'],                            // Greek
    &['\u{400}'..='\u{45F}', '\u{490}'..='\u{4E9}'],     // Cyrillic
    &['\u{5D0}'..='\u{5EA}'],                            // Hebrew
    &['\u{60C}'..='\u{6D3}'],                            // Arabic
    &['\u{900}'..='\u{97F}'],                            // Devanagari
    &['\u{E01}'..='\u{E5B}'],                            // Thai
    &['\u{3000}'..='\u{3011}', '\u{3041}'..='\u{30FF}'], // CJK punctuation and kana
    &['\u{FF01}'..='\u{FF5E}'],                          // Full-width forms
];
const ASCII: RangeInclusive<char> = '\0'..='\u{7F}';
/// Ideographs, Hangul syllables and emoji: too many to check in pairs. Only the Chinese tailoring
/// of the Unicode collations has contractions of them, and it does not get these ranges.
const CONTEXT_FREE: [RangeInclusive<char>; 3] =
    ['\u{4E00}'..='\u{9FFF}', '\u{AC00}'..='\u{D7A3}', '\u{1F300}'..='\u{1F9FF}'];
/// If more characters than this occur in contractions, per-character weights are not used.
const IRREGULAR_MAX: usize = 300;
/// The most levels that `WEIGHT_STRING` has.
const LEVELS_MAX: usize = 6;
/// Maximum number of columns per query.
const COLUMNS_MAX: usize = 900;
/// Approximate maximum size of a query, in bytes.
const QUERY_BYTES: usize = 512 << 10;

/// A connection to a server.
pub trait WeightSource: Send {
    /// Why a query failed.
    type Error;

    /// Runs a query that returns one row.
    fn row(
        &mut self,
        sql: &str,
    ) -> impl Future<Output = Result<Vec<Option<Vec<u8>>>, Self::Error>> + Send;
}

/// A string to weigh.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A string from a statement.
    Text(&'a str),
    /// A column's bytes, in the collation's character set.
    Stored(&'a [u8]),
}

impl ServerCollation {
    /// Builds the weight table, unless this process has it.
    ///
    /// # Errors
    /// Those of `source`.
    pub async fn learn<S: WeightSource>(self, source: &mut S) -> Result<(), S::Error> {
        if self.is_learned() {
            return Ok(());
        }
        let rules = self.rules(source).await?;
        let characters = self.characters(source, &rules).await?;
        let mut table = WeightTable { rules, characters, contractions: HashSet::new() };
        self.find_contractions(source, &mut table).await?;
        // Another task may have set the table first, with the same result.
        let _ = self.0.table.set(table);
        Ok(())
    }

    /// Builds the weight table, and caches the strings that missed the cache.
    ///
    /// # Errors
    /// Those of `source`.
    pub async fn cache_misses<S: WeightSource>(self, source: &mut S) -> Result<(), S::Error> {
        let missed: Vec<String> = self.0.missed.lock().iter().cloned().collect();
        let weighed = async {
            self.learn(source).await?;
            let inputs: Vec<Input<'_>> = missed.iter().map(|text| Input::Text(text)).collect();
            let rules = self.rules(source).await?;
            let convert =
                |input: &Input<'_>| format!("{} = {}", self.round_trip(*input), input.sql());
            let fits = select(source, inputs.iter().map(convert).collect()).await?;
            let weighed = self.collate(source, &rules, &inputs, false).await?;
            let fitting = weighed.into_iter().zip(fits);
            let fitting =
                fitting.filter_map(|(text, fits)| text.filter(|_| fits.as_deref() == Some(b"1")));
            Ok(fitting.collect::<Vec<_>>())
        };
        let weighed = weighed.await.map(|weighed| {
            let mut cached = self.0.cached.lock();
            if cached.len() + weighed.len() > CACHED_MAX {
                cached.clear();
            }
            cached.extend(weighed.into_iter().map(|one| (one.text.clone(), one)));
        });
        self.0.missed.lock().retain(|text| missed.binary_search(text).is_err());
        weighed
    }

    /// Asks a server for the weights of a column's values. None where it returns NULL.
    ///
    /// # Errors
    /// Those of `source`.
    pub async fn weigh<S: WeightSource>(
        self,
        source: &mut S,
        inputs: &[Input<'_>],
    ) -> Result<Vec<Option<CollatedText>>, S::Error> {
        let rules = self.rules(source).await?;
        self.collate(source, &rules, inputs, self.pads()).await
    }

    /// Returns a query whose value differs between servers that weigh this collation differently.
    pub fn fingerprint_sql(self) -> String {
        format!("SELECT HEX({})", self.hash_sql(&self.convert_sql(&Input::Text("aZ9_éß中").sql())))
    }

    /// Returns SQL for a string's bytes after a round trip through the character set.
    fn round_trip(self, input: Input<'_>) -> String {
        format!("CAST(CONVERT({} USING utf8mb4) AS BINARY)", self.convert_sql(&input.sql()))
    }

    async fn collate<S: WeightSource>(
        self,
        source: &mut S,
        rules: &WeightRules,
        inputs: &[Input<'_>],
        trims: bool,
    ) -> Result<Vec<Option<CollatedText>>, S::Error> {
        let expression = |input: &Input<'_>| match self.convert_sql(&input.sql()) {
            text if trims => format!("RTRIM({text})"),
            text => text,
        };
        let weights = ask(source, &rules.layout, inputs.iter().map(expression).collect()).await?;
        let collate = |(input, levels): (&Input<'_>, Option<Levels>)| match input {
            Input::Text(text) => Some(rules.collate(text, &levels?)),
            Input::Stored(bytes) => Some(rules.collate(&String::from_utf8_lossy(bytes), &levels?)),
        };
        Ok(inputs.iter().zip(weights).map(collate).collect())
    }

    async fn rules<S: WeightSource>(self, source: &mut S) -> Result<WeightRules, S::Error> {
        if let Some(table) = self.0.table.get() {
            return Ok(table.rules.clone());
        }
        let sample = self.convert_sql(&Input::Text("aZ").sql());
        let mut columns = vec!["0 /*M! + 1*/".to_owned(), format!("WEIGHT_STRING({sample})")];
        columns
            .extend((1..=LEVELS_MAX).map(|n| format!("WEIGHT_STRING({sample} /*M! LEVEL {n}*/)")));
        let row = select(source, columns).await?;
        let row: Vec<Vec<u8>> = row.into_iter().map(Option::unwrap_or_default).collect();
        let layout = if row[0] == b"1" {
            let count = (1..LEVELS_MAX).find(|count| row[2..2 + count].concat() == row[1]);
            Layout::ByLevel(count.unwrap_or(LEVELS_MAX))
        } else if self.name().contains("_0900_as_") {
            Layout::Separated
        } else {
            Layout::Plain
        };
        let space = self.levels(source, &layout, &[" ".to_owned()]).await?.pop().flatten();
        Ok(WeightRules { layout, pads: self.pads(), space: space.unwrap_or_default() })
    }

    async fn levels<S: WeightSource>(
        self,
        source: &mut S,
        layout: &Layout,
        texts: &[String],
    ) -> Result<Vec<Option<Levels>>, S::Error> {
        let expression = |text: &String| self.convert_sql(&Input::Text(text).sql());
        ask(source, layout, texts.iter().map(expression).collect()).await
    }

    async fn characters<S: WeightSource>(
        self,
        source: &mut S,
        rules: &WeightRules,
    ) -> Result<HashMap<char, Character>, S::Error> {
        let mut wanted: Vec<(char, u32)> = ASCII.map(|letter| (letter, u32::MAX)).collect();
        for (bit, alphabet) in ALPHABETS.iter().enumerate() {
            wanted.extend(alphabet.iter().cloned().flatten().map(|letter| (letter, 1 << bit)));
        }
        if !self.name().contains("_zh_") {
            wanted.extend(CONTEXT_FREE.into_iter().flatten().map(|letter| (letter, u32::MAX)));
        }
        let texts: Vec<String> = wanted.iter().map(|(letter, _)| letter.to_string()).collect();
        let weights = self.levels(source, &rules.layout, &texts).await?;
        // A character that the character set lacks is converted to a question mark.
        let question_mark = weights[usize::from(b'?')].clone();
        let character = |((letter, alphabets), levels): ((char, u32), Option<Levels>)| {
            let is_lost = letter != '?' && levels == question_mark;
            let levels = levels.filter(|levels| !is_lost && levels.len() == rules.space.len())?;
            Some((letter, Character { levels, alphabets }))
        };
        Ok(wanted.into_iter().zip(weights).filter_map(character).collect())
    }

    /// Checks every pair within each alphabet. One probe string interleaves a character with all
    /// earlier ones; its pairs are weighed individually only if its weights are unexpected.
    async fn find_contractions<S: WeightSource>(
        self,
        source: &mut S,
        table: &mut WeightTable,
    ) -> Result<(), S::Error> {
        let is_known = |letter: &char| table.characters.contains_key(letter);
        let ascii: Vec<char> = ASCII.filter(is_known).collect();
        let mut probes: Vec<(char, Vec<char>)> = Vec::new();
        probes.extend((0..ascii.len()).map(|at| (ascii[at], ascii[..=at].to_vec())));
        for alphabet in ALPHABETS {
            let mut partners = ascii.clone();
            for letter in alphabet.iter().cloned().flatten().filter(is_known) {
                partners.push(letter);
                probes.push((letter, partners.clone()));
            }
        }
        let interleave = |(letter, partners): &(char, Vec<char>)| {
            partners.iter().flat_map(|partner| [*letter, *partner]).chain([*letter]).collect()
        };
        let texts: Vec<String> = probes.iter().map(interleave).collect();
        let irregular = self.irregular(source, table, &texts).await?;
        if irregular.len() > IRREGULAR_MAX {
            table.characters.clear();
            return Ok(());
        }
        let (mut contractions, mut unexplained) = (HashSet::new(), Vec::new());
        for (letter, partners) in irregular.into_iter().map(|at| &probes[at]) {
            let pairs = partners.iter().flat_map(|other| [(*letter, *other), (*other, *letter)]);
            let pairs: Vec<(char, char)> = pairs.collect();
            let texts: Vec<String> = pairs.iter().map(|(a, b)| String::from_iter([a, b])).collect();
            let found = self.irregular(source, table, &texts).await?;
            if found.is_empty() {
                unexplained.push(*letter);
            }
            contractions.extend(found.into_iter().map(|at| pairs[at]));
        }
        table.contractions = contractions;
        table.characters.retain(|letter, _| !unexplained.contains(letter));
        Ok(())
    }

    /// Returns the indexes of the strings whose weights are not the sum of their characters'.
    async fn irregular<S: WeightSource>(
        self,
        source: &mut S,
        table: &WeightTable,
        texts: &[String],
    ) -> Result<Vec<usize>, S::Error> {
        let weights = self.levels(source, &table.rules.layout, texts).await?;
        Ok((0..texts.len()).filter(|at| weights[*at] != table.levels(&texts[*at])).collect())
    }
}

impl Input<'_> {
    fn sql(self) -> String {
        match self {
            Self::Text(text) => format!("_utf8mb4 x'{}'", HEXUPPER.encode(text.as_bytes())),
            Self::Stored(bytes) => format!("x'{}'", HEXUPPER.encode(bytes)),
        }
    }
}

/// Returns the weights of each string expression.
async fn ask<S: WeightSource>(
    source: &mut S,
    layout: &Layout,
    expressions: Vec<String>,
) -> Result<Vec<Option<Levels>>, S::Error> {
    let count = if let Layout::ByLevel(count) = layout { *count } else { 1 };
    let mut columns = Vec::with_capacity(expressions.len() * count);
    for text in &expressions {
        columns.extend((1..=count).map(|n| format!("WEIGHT_STRING({text} /*M! LEVEL {n}*/)")));
    }
    let values = select(source, columns).await?;
    let levels = |values: &[Option<Vec<u8>>]| {
        let levels = values.iter().map(|value| Some(layout.split(value.clone()?)));
        Some(levels.collect::<Option<Vec<Levels>>>()?.concat())
    };
    Ok(values.chunks(count).map(levels).collect())
}

/// Returns one value for each expression, in as many queries as the limits require.
async fn select<S: WeightSource>(
    source: &mut S,
    columns: Vec<String>,
) -> Result<Vec<Option<Vec<u8>>>, S::Error> {
    let (mut values, mut sql, mut count) = (Vec::new(), String::new(), 0);
    for (at, column) in columns.iter().enumerate() {
        sql.extend([if count == 0 { "SELECT " } else { "," }, column, " w"]);
        count += 1;
        if count == COLUMNS_MAX || sql.len() >= QUERY_BYTES || at + 1 == columns.len() {
            values.extend(source.row(&sql).await?);
            values.resize(at + 1, None);
            (sql, count) = (String::new(), 0);
        }
    }
    Ok(values)
}
