//! Scaling results: `scaling.json`, which a later run of a single part updates, and the
//! `scaling.md` and plots generated from it.

use super::{cost::CostSeries, writes::WriteScaling};
use crate::macro_run::{machine::Machine, plot::Bars};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::{fmt::Write, fs, io::ErrorKind, path::Path};

/// The results of all parts measured so far.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Results {
    /// The machine that the most recent part ran on.
    pub(super) machine: Option<Machine>,
    /// Write throughput with slow redo log syncs.
    pub(super) latency: Option<WriteScaling>,
    /// Write throughput with limited redo log bandwidth.
    pub(super) bandwidth: Option<WriteScaling>,
    /// Cost of the router alone, by dimension.
    pub(super) router: Vec<CostSeries>,
    /// Cost of the proxy process, by dimension.
    pub(super) proxy: Vec<CostSeries>,
}

impl Results {
    /// Reads the results of earlier runs from a directory.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        let path = folder.join("scaling.json");
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .with_context(|| format!("{} has another format: delete it", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    /// Replaces the proxy series that has the same dimension.
    pub(super) fn set_proxy(&mut self, series: CostSeries) {
        self.proxy.retain(|old| old.dimension != series.dimension);
        self.proxy.push(series);
    }

    /// Writes the JSON, Markdown and SVG files to a directory.
    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder).context("creating the results directory")?;
        let json = serde_json::to_string_pretty(self).context("writing JSON")? + "\n";
        let mut files = vec![("scaling.json".to_owned(), json)];
        files.push(("scaling.md".to_owned(), self.markdown()));
        files.extend(self.plots());
        for (name, text) in files {
            let path = folder.join(name);
            fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        Ok(())
    }

    pub(super) fn markdown(&self) -> String {
        let mut text = String::from("# Scaling\n");
        if let Some(machine) = &self.machine {
            text += &format!(
                "\nClient, proxy and servers share one machine: {}.\n",
                machine.sentence()
            );
        }
        for growth in self.latency.iter().chain(&self.bandwidth) {
            growth_table(&mut text, growth);
        }
        for (what, all) in [
            ("Routing alone, one thread: digest, plan-cache hit, binding", &self.router),
            ("Proxy process, 16 clients, point selects as text", &self.proxy),
        ] {
            for series in all {
                cost_table(&mut text, what, series);
            }
        }
        text
    }

    /// Returns the file name and SVG text of each plot.
    fn plots(&self) -> Vec<(String, String)> {
        let mut plots = Vec::new();
        for (name, growth) in [("latency", &self.latency), ("bandwidth", &self.bandwidth)] {
            let picture = growth.as_ref().map(|growth| growth_bars(growth).svg());
            plots.extend(picture.map(|svg| (format!("scaling.{name}.svg"), svg)));
        }
        for dimension in ["shards", "tables", "plans"] {
            let [router, proxy] = [&self.router, &self.proxy]
                .map(|all| all.iter().find(|series| series.dimension == dimension));
            if router.is_some() || proxy.is_some() {
                let svg = cost_bars(dimension, router, proxy).svg();
                plots.push((format!("scaling.{dimension}.svg"), svg));
            }
        }
        plots
    }
}

fn growth_bars(growth: &WriteScaling) -> Bars {
    let mut shards: Vec<usize> = growth.rates.iter().map(|rate| rate.shards).collect();
    shards.sort_unstable();
    shards.dedup();
    let mut series: Vec<String> = growth.rates.iter().map(|rate| rate.workload.clone()).collect();
    series.dedup();
    let rate = |workload: &str, shards: usize| {
        let mut rates = growth.rates.iter();
        rates
            .find(|rate| rate.workload == workload && rate.shards == shards)
            .map(|rate| rate.per_second)
    };
    let groups = shards.iter().map(|&shards| {
        let values = series.iter().map(|workload| rate(workload, shards)).collect();
        (format!("{shards} shards"), values)
    });
    let groups = groups.collect();
    Bars { title: format!("Writes per second: {}", growth.method), series, groups }
}

fn cost_bars(dimension: &str, router: Option<&CostSeries>, proxy: Option<&CostSeries>) -> Bars {
    let all = [proxy, router];
    let mut sizes: Vec<usize> =
        all.iter().flatten().flat_map(|series| series.costs.iter().map(|cost| cost.size)).collect();
    sizes.sort_unstable();
    sizes.dedup();
    let cost = |series: Option<&CostSeries>, size: usize| {
        let mut costs = series?.costs.iter();
        costs.find(|cost| cost.size == size).map(|cost| cost.cost_us)
    };
    let groups = sizes
        .iter()
        .map(|&size| (size.to_string(), all.iter().map(|series| cost(*series, size)).collect()));
    Bars {
        title: format!("CPU time per query in us, by number of {dimension}"),
        series: vec!["proxy process".to_owned(), "router alone".to_owned()],
        groups: groups.collect(),
    }
}

// Writing to a String cannot fail, so the results of `writeln!` are ignored below.

fn growth_table(text: &mut String, growth: &WriteScaling) {
    let _ = writeln!(text, "\n## Writes per second: {}\n", growth.method);
    let _ = writeln!(
        text,
        "One proxy; medians of {} s runs. Speedup is relative to one shard.\n\n| workload | \
         shards | clients | writes/s | speedup | proxy CPU/write, us | runs \
         |\n|---|---|---|---|---|---|---|",
        growth.seconds
    );
    for rate in &growth.rates {
        let runs: Vec<String> = rate.repetitions.iter().map(|run| format!("{run:.0}")).collect();
        let _ = writeln!(
            text,
            "| {} | {} | {} | {:.0} | {:.2} | {:.1} | {} |",
            rate.workload,
            rate.shards,
            rate.clients,
            rate.per_second,
            growth.of_one_shard(rate),
            rate.proxy_cpu_us,
            runs.join(", ")
        );
    }
}

fn cost_table(text: &mut String, what: &str, series: &CostSeries) {
    let _ = writeln!(
        text,
        "\n## {what}: by number of {}\n\n| {} | us per query | relative to smallest | queries/s \
         |\n|---|---|---|---|",
        series.dimension, series.dimension
    );
    for cost in &series.costs {
        let rate = cost.per_second.map_or("-".to_owned(), |rate| format!("{rate:.0}"));
        let times = series.of_smallest(cost);
        let _ = writeln!(text, "| {} | {:.3} | {times:.2} | {rate} |", cost.size, cost.cost_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scaling::cost::Cost;

    fn series(dimension: &str, costs: &[(usize, f64)]) -> CostSeries {
        let cost = |&(size, cost_us): &(usize, f64)| Cost {
            size,
            cost_us,
            repetitions: vec![cost_us],
            per_second: None,
        };
        CostSeries { dimension: dimension.to_owned(), costs: costs.iter().map(cost).collect() }
    }

    #[test]
    fn a_part_measured_again_replaces_itself_alone() {
        let mut results = Results::default();
        results.set_proxy(series("shards", &[(1, 20.0), (64, 22.0)]));
        results.set_proxy(series("plans", &[(10, 20.0)]));
        results.set_proxy(series("shards", &[(1, 10.0), (64, 12.0)]));
        let json = serde_json::to_string(&results).expect("plain data");
        let again: Results = serde_json::from_str(&json).expect("what was written");
        let text = again.markdown();
        assert!(text.contains("| 64 | 12.000 | 1.20 | - |"), "{text}");
        assert_eq!(again.plots().len(), 2);
        assert!(!text.contains("1.10") && text.contains("by number of plans"), "{text}");
    }
}
