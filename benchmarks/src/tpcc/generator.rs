//! The random values of the specification (clauses 2.1 and 4.3.2).

use super::schema::Scale;
use crate::random::Random;

const SYLLABLES: [&str; 10] =
    ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
/// The constant `C` of `NURand` during the load, and during the run. For last names they must
/// differ by 65 to 119.
const C_LOAD: u32 = 57;
const C_RUN: u32 = 157;

pub(super) struct Generator {
    random: Random,
    scale: Scale,
}

impl Generator {
    pub(super) fn new(scale: Scale, seed: u32) -> Self {
        let seed = (u64::from(seed) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self { random: Random::new(seed), scale }
    }

    /// Returns a number from `low` to `high`, both included.
    pub(super) fn between(&mut self, low: u32, high: u32) -> u32 {
        low + self.random.below(u64::from(high - low + 1)) as u32
    }

    /// Returns true in this percentage of calls.
    pub(super) fn percent(&mut self, percentage: u32) -> bool {
        self.between(1, 100) <= percentage
    }

    /// `NURand(A, low, high)`.
    fn skewed(&mut self, a: u32, c: u32, low: u32, high: u32) -> u32 {
        ((self.between(0, a) | self.between(low, high)) + c) % (high - low + 1) + low
    }

    pub(super) fn customer(&mut self) -> u32 {
        self.skewed(1_023, C_RUN, 1, self.scale.customers)
    }

    pub(super) fn item(&mut self) -> u32 {
        self.skewed(8_191, C_RUN, 1, self.scale.items)
    }

    /// Returns a last name to search for.
    pub(super) fn last_name(&mut self) -> String {
        last_name(self.skewed(255, C_RUN, 0, self.scale.last_names() - 1))
    }

    /// Returns a customer's last name. The first customers have every name once.
    pub(super) fn last_name_of(&mut self, customer: u32) -> String {
        let names = self.scale.last_names();
        last_name(if customer <= names {
            customer - 1
        } else {
            self.skewed(255, C_LOAD, 0, names - 1)
        })
    }

    /// Returns another warehouse in `percentage` of the calls, and otherwise `home`.
    pub(super) fn warehouse(&mut self, home: u32, percentage: u32) -> u32 {
        let count = self.scale.warehouses;
        match self.percent(percentage) {
            true => (home - 1 + self.between(1, count - 1)) % count + 1,
            false => home,
        }
    }

    pub(super) fn letters(&mut self, shortest: u32, longest: u32) -> String {
        self.characters(b'a', 26, shortest, longest)
    }

    pub(super) fn digits(&mut self, length: u32) -> String {
        self.characters(b'0', 10, length, length)
    }

    fn characters(&mut self, first: u8, count: u64, shortest: u32, longest: u32) -> String {
        let length = self.between(shortest, longest);
        (0..length).map(|_| char::from(first + self.random.below(count) as u8)).collect()
    }

    /// Returns the data of an item or its stock, of which a tenth contains "ORIGINAL".
    pub(super) fn data(&mut self) -> String {
        let mut data = self.letters(26, 50);
        if self.percent(10) {
            let at = self.between(0, data.len() as u32 - 8) as usize;
            data.replace_range(at..at + 8, "ORIGINAL");
        }
        data
    }

    /// Returns the SQL values of two streets, a city, a state and a postal code.
    pub(super) fn address(&mut self) -> String {
        let [one, two, city] = [(); 3].map(|()| self.letters(10, 20));
        format!("'{one}','{two}','{city}','{}','{}11111'", self.letters(2, 2), self.digits(4))
    }
}

fn last_name(number: u32) -> String {
    [number / 100, number / 10 % 10, number % 10].map(|digit| SYLLABLES[digit as usize]).concat()
}

/// Formats an amount as a decimal literal.
pub(super) fn money(cents: u32) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_names_are_those_of_the_specification() {
        assert_eq!([371, 40].map(last_name), ["PRICALLYOUGHT", "BARPRESBAR"]);
    }

    #[test]
    fn a_remote_warehouse_is_any_other() {
        let mut generator = Generator::new(Scale::new(3, false), 1);
        let mut seen: Vec<u32> = (0..100).map(|_| generator.warehouse(2, 100)).collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen, [1, 3]);
    }
}
