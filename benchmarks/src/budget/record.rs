//! The budget file, and the comparison of instruction counts with it.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fs, path::Path};

/// Allowed excess over a budget, in percent, with the compiler that recorded it.
pub(super) const MARGIN_PERCENT: u64 = 5;
/// Allowed excess, in percent, with another compiler, which generates different code.
pub(super) const OTHER_COMPILER_MARGIN_PERCENT: u64 = 15;
/// A case is reported as improved when it is this many percent below its budget.
const BETTER_PERCENT: u64 = 10;

/// The contents of the budget file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Record")]
pub(super) struct BudgetFile {
    /// `rustc --version` of the recording machine.
    pub(super) compiler: String,
    /// Instructions per iteration, by case name.
    pub(super) instructions: BTreeMap<String, u64>,
}

/// The result of comparing an instruction count with its budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The case has no budget.
    Unknown,
    /// Within the margin.
    WithinBudget,
    /// Far enough below the budget that it should be recorded again.
    Better,
    /// Above the margin.
    Exceeded,
}

impl BudgetFile {
    /// Reads a budget file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text =
            fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("reading {}", path.display()))
    }

    /// Writes the budget file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(super) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self).context("serializing the budgets")? + "\n";
        fs::write(path, text).with_context(|| format!("writing {}", path.display()))
    }

    /// Returns the margin, in percent, for code built with `compiler`.
    pub(super) fn margin_percent(&self, compiler: &str) -> u64 {
        if compiler == self.compiler { MARGIN_PERCENT } else { OTHER_COMPILER_MARGIN_PERCENT }
    }

    /// Compares `count` with the budget of the case `name`.
    pub(super) fn verdict(&self, name: &str, count: u64, margin_percent: u64) -> Verdict {
        let Some(&budget) = self.instructions.get(name) else { return Verdict::Unknown };
        if count.saturating_mul(100) > budget.saturating_mul(100 + margin_percent) {
            Verdict::Exceeded
        } else if count.saturating_mul(100) < budget.saturating_mul(100 - BETTER_PERCENT) {
            Verdict::Better
        } else {
            Verdict::WithinBudget
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_have_their_margins() {
        let record = BudgetFile {
            compiler: "rustc 1".into(),
            instructions: BTreeMap::from([("a".to_owned(), 1_000)]),
        };
        let same = record.margin_percent("rustc 1");
        let other = record.margin_percent("rustc 2");
        assert_eq!(record.verdict("a", 1_050, same), Verdict::WithinBudget);
        assert_eq!(record.verdict("a", 1_051, same), Verdict::Exceeded);
        assert_eq!(record.verdict("a", 1_150, other), Verdict::WithinBudget);
        assert_eq!(record.verdict("a", 1_151, other), Verdict::Exceeded);
        assert_eq!(record.verdict("a", 900, same), Verdict::WithinBudget);
        assert_eq!(record.verdict("a", 899, same), Verdict::Better);
        assert_eq!(record.verdict("b", 1, same), Verdict::Unknown);
    }
}
