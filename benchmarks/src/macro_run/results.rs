//! The raw result of every run, and statistics derived from them: medians, and ratios between runs
//! of the same repetition.

use super::{
    machine::Machine,
    sysbench::{Outcome, Sample},
};
use serde::{Deserialize, Serialize};

/// All runs of one measurement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Results {
    /// The machine that the benchmark ran on.
    pub machine: Machine,
    /// Length of one run, in seconds.
    pub seconds: u64,
    /// Minimum runs of each cell.
    pub repetitions: u32,
    /// Rows per table.
    pub table_rows: u32,
    /// The runs, in execution order.
    pub records: Vec<Record>,
}

/// One run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The workload's name.
    pub workload: String,
    /// Number of concurrent clients.
    pub clients: u32,
    /// The target's name.
    pub target: String,
    /// Zero-based index of the repetition.
    pub turn: u32,
    /// The measurements, or the target's error.
    pub outcome: Outcome,
}

/// A combination of workload, client count and target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell<'a> {
    /// The workload's name.
    pub workload: &'a str,
    /// Number of concurrent clients.
    pub clients: u32,
    /// The target's name.
    pub target: &'a str,
}

/// Extracts one metric from a run.
pub type Metric = fn(&Sample) -> Option<f64>;

impl Cell<'_> {
    /// Returns the cell with this workload and client count on another target.
    pub fn on<'a>(&'a self, target: &'a str) -> Cell<'a> {
        Cell { target, ..*self }
    }
}

impl Results {
    /// Returns the measured cells, in execution order.
    pub fn cells(&self) -> Vec<Cell<'_>> {
        let mut cells = Vec::new();
        for record in &self.records {
            let cell = Cell {
                workload: &record.workload,
                clients: record.clients,
                target: &record.target,
            };
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    fn runs<'a>(&'a self, cell: Cell<'a>) -> impl Iterator<Item = (u32, &'a Outcome)> {
        let of_cell = move |record: &&Record| {
            record.workload == cell.workload
                && record.clients == cell.clients
                && record.target == cell.target
        };
        self.records.iter().filter(of_cell).map(|record| (record.turn, &record.outcome))
    }

    /// Returns a cell's metric for each repetition.
    fn turns(&self, cell: Cell<'_>, figure: Metric) -> Vec<(u32, f64)> {
        let value = |(turn, outcome): (u32, &Outcome)| match outcome {
            Outcome::Measured(sample) => Some((turn, figure(sample)?)),
            Outcome::Refused(_) => None,
        };
        self.runs(cell).filter_map(value).collect()
    }

    /// Returns the error with which the target rejected the cell's workload, if any.
    pub fn refusal<'a>(&'a self, cell: Cell<'a>) -> Option<&'a str> {
        self.runs(cell).find_map(|(_, outcome)| match outcome {
            Outcome::Refused(text) => Some(text.as_str()),
            Outcome::Measured(_) => None,
        })
    }

    /// Returns the median of a metric over a cell's runs.
    pub fn median(&self, cell: Cell<'_>, figure: Metric) -> Option<f64> {
        median(self.turns(cell, figure).into_iter().map(|(_, value)| value).collect())
    }

    /// Returns the [`spread`] of a cell's queries per second.
    pub fn spread(&self, cell: Cell<'_>) -> f64 {
        let rates = self.turns(cell, |sample| Some(sample.qps)).into_iter().map(|(_, rate)| rate);
        spread(&rates.collect::<Vec<_>>())
    }

    /// Returns the median of the per-repetition ratios of a metric between two cells.
    pub fn ratio(&self, cell: Cell<'_>, to: Cell<'_>, figure: Metric) -> Option<f64> {
        let others = self.turns(to, figure);
        let ratios = self.turns(cell, figure).into_iter().filter_map(|(turn, value)| {
            let (_, other) = others.iter().find(|(other, _)| *other == turn)?;
            (*other > 0.0).then(|| value / other)
        });
        median(ratios.collect())
    }
}

/// Returns the median, or `None` if `values` is empty.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some((lower + upper) / 2.0)
}

/// Returns the relative distance from the median within which most values lie.
pub fn spread(values: &[f64]) -> f64 {
    let Some(middle) = median(values.to_vec()).filter(|middle| *middle > 0.0) else { return 0.0 };
    let mut distances: Vec<f64> = values.iter().map(|it| (it - middle).abs() / middle).collect();
    distances.sort_by(f64::total_cmp);
    distances[values.len() / 2]
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Builds results for one workload from each target's QPS and CPU time per repetition.
    pub(crate) fn results(targets: &[(&str, &[(f64, f64)])]) -> Results {
        let mut records = Vec::new();
        for (target, turns) in targets {
            for (turn, (qps, proxy)) in (0..).zip(*turns) {
                let sample = Sample {
                    tps: *qps,
                    qps: *qps,
                    p50_us: 100.0,
                    p95_us: 200.0,
                    p99_us: 300.0,
                    proxy_us: Some(*proxy),
                    servers_us: 30.0,
                    client_us: 15.0,
                    proxy_kib: Some(4096),
                    errors: 0.0,
                };
                records.push(Record {
                    workload: "point-text".to_owned(),
                    clients: 8,
                    target: (*target).to_owned(),
                    turn,
                    outcome: Outcome::Measured(sample),
                });
            }
        }
        let machine = Machine {
            processor: "P".into(),
            processors: 2,
            memory_mib: 1,
            kernel: "6".into(),
            server: "10".into(),
            sysbench: "1".into(),
            haproxy: None,
            revision: None,
        };
        Results { machine, seconds: 3, repetitions: 3, table_rows: 10, records }
    }

    #[test]
    fn ratios_are_between_runs_of_one_turn() {
        let found = results(&[
            ("a", &[(10.0, 2.0), (30.0, 2.0), (50.0, 2.0)]),
            ("b", &[(20.0, 1.0), (30.0, 1.0), (100.0, 4.0)]),
        ]);
        let cells = found.cells();
        assert_eq!(cells.len(), 2);
        assert_eq!(found.median(cells[1], |sample| Some(sample.qps)), Some(30.0));
        assert_eq!(found.ratio(cells[0], cells[0].on("b"), |sample| Some(sample.qps)), Some(0.5));
        assert_eq!(found.ratio(cells[0], cells[0].on("b"), |sample| sample.proxy_us), Some(2.0));
        assert_eq!(found.ratio(cells[0], cells[0].on("c"), |sample| sample.proxy_us), None);
    }

    #[test]
    fn one_outlier_among_three_runs_does_not_widen_the_spread() {
        assert_eq!(spread(&[4_000.0, 68_000.0, 3_800.0]), 0.05);
        assert_eq!(spread(&[100.0, 300.0]), 0.5);
        assert_eq!(spread(&[]), 0.0);
    }

    #[test]
    fn a_median_lies_in_the_middle() {
        assert_eq!(median(vec![3.0, 1.0]), Some(2.0));
        assert_eq!(median(vec![5.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(Vec::new()), None);
    }
}
