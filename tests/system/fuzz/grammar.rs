//! Generates statements from `grammar.txt`: nested deeply, repeated often, and sometimes damaged.

use shardline_tests::random::Random;
use std::collections::BTreeMap;

type Symbols = Vec<&'static str>;

/// After this many tokens, every rule takes its first alternative and nothing repeats.
const TOKENS_MAX: usize = 150_000;
/// How often one construct of a statement is nested or repeated, around each known limit.
const LARGE: [usize; 10] = [15, 33, 49, 65, 130, 260, 520, 1_100, 5_000, 25_000];

pub(super) struct Grammar {
    rules: BTreeMap<&'static str, Vec<Symbols>>,
}

struct Generator<'a> {
    grammar: &'a Grammar,
    random: &'a mut Random,
    tokens: Symbols,
    /// A large count that one nesting or repetition has yet to use.
    large: Option<usize>,
}

impl Grammar {
    pub(super) fn read() -> Self {
        let lines = include_str!("grammar.txt").lines().filter(|line| !line.starts_with('#'));
        let rules = lines.map(|line| {
            let (name, body) = line.split_once(" := ").expect("a rule");
            (name, body.split('¦').map(|one| one.split_whitespace().collect()).collect())
        });
        Self { rules: rules.collect() }
    }

    pub(super) fn statement(&self, random: &mut Random) -> Vec<u8> {
        let large = random.percent(8).then(|| {
            let most = 1 + random.below(LARGE.len());
            LARGE[random.below(most)]
        });
        let depth = 3 + random.below(5);
        let mut generator = Generator { grammar: self, random, tokens: Vec::new(), large };
        generator.rule("statement", depth);
        let mut tokens = generator.tokens;
        while random.percent(25) && !tokens.is_empty() {
            let (at, other) = (random.below(tokens.len()), random.below(tokens.len()));
            match random.below(5) {
                0 => tokens.truncate(at),
                1 => _ = tokens.remove(at),
                2 => tokens.insert(at, tokens[other]),
                3 => tokens.swap(at, other),
                _ => tokens[at] = random.of(&["(", ")", ",", ";", ".", "'", "`", "/*", "END", "@"]),
            }
        }
        let mut sql = tokens.join(" ").into_bytes();
        if random.percent(2) && !sql.is_empty() {
            let at = random.below(sql.len());
            sql[at] = random.any() as u8;
        }
        sql
    }
}

fn rule_name(symbol: &'static str) -> Option<&'static str> {
    symbol.strip_prefix('<')?.strip_suffix('>').filter(|name| name.len() > 1)
}

impl Generator<'_> {
    fn rule(&mut self, name: &'static str, depth: usize) {
        let alternatives = &self.grammar.rules[name];
        if depth == 0 || self.tokens.len() > TOKENS_MAX {
            return self.symbols(&alternatives[0], 0);
        }
        let chosen = &alternatives[self.random.below(alternatives.len())];
        let own = chosen.iter().position(|symbol| rule_name(symbol) == Some(name));
        let own = own.filter(|at| !chosen[..*at].contains(&"{"));
        match own.and_then(|at| Some((at, self.take_large()?))) {
            Some((at, count)) => {
                (0..count).for_each(|_| self.symbols(&chosen[..at], 0));
                self.rule(name, depth - 1);
                (0..count).for_each(|_| self.symbols(&chosen[at + 1..], 0));
            }
            None => self.symbols(chosen, depth - 1),
        }
    }

    fn take_large(&mut self) -> Option<usize> {
        self.large.take_if(|_| self.random.percent(40))
    }

    fn symbols(&mut self, mut symbols: &[&'static str], depth: usize) {
        while let [symbol, rest @ ..] = symbols {
            symbols = rest;
            if *symbol == "{" {
                let end = rest.iter().position(|symbol| *symbol == "}").expect("a closing brace");
                let (count, depth) = match self.take_large() {
                    Some(count) => (count, depth.min(1)),
                    None if depth == 0 => (1, 0),
                    None => (self.random.below(3), depth),
                };
                (0..count).for_each(|_| self.symbols(&rest[..end], depth));
                symbols = &rest[end + 1..];
            } else if let Some(name) = rule_name(symbol) {
                self.rule(name, depth);
            } else {
                self.tokens.push(symbol);
            }
        }
    }
}
