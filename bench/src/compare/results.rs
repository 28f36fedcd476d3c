//! What a contest measured, as tables and as JSON.

use serde_json::{Value, json};

use crate::figures::{Ratio, RatioSummary, Run, RunSummary, Spread};
use crate::markdown::{figure, fine_range, range, table};
use crate::nodes::Shape;
use crate::rig::Load;

/// The name of the system that runs an earlier server.
pub(super) const BASELINE: &str = "Baseline";

/// What a contest measured.
pub(crate) struct Results {
    /// The reference of the ratios, the subject, then the others.
    pub(super) systems: Vec<System>,
    pub(super) rows: Vec<Row>,
    /// A raw durable write before each load of each round, in µs.
    pub(crate) probes_us: Vec<f64>,
}

pub(super) struct System {
    pub(super) name: String,
    /// Whether it is the subject with another setting, under one load. Tables give it a line instead of a column.
    pub(super) is_variant: bool,
    /// How many groups served slots at the end: a cluster with default settings decides that itself.
    pub(super) groups: Option<usize>,
}

pub(super) struct Row {
    pub(super) load: Load,
    /// By system, then by round. Empty for a system that does not run this load.
    pub(super) samples: Vec<Vec<Sample>>,
}

/// One run of one system, with the CPU time per operation of single servers.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) run: Run,
    /// CPU time per operation of the leader or primary.
    pub(super) leader_cpu_us: f64,
    /// CPU time per operation of the server that used most.
    pub(super) busiest_cpu_us: f64,
}

/// A line of a table.
struct Line<'a> {
    label: String,
    row: &'a Row,
    /// The system in the subject's column: the subject, or a variant of it.
    subject: usize,
}

impl Results {
    /// The subject's figures, and its throughput over the reference's, if `load` was measured.
    pub(crate) fn of_subject(&self, load: &Load) -> Option<(RunSummary, f64)> {
        let row = self.rows.iter().find(|it| it.load == *load)?;
        Some((summary(&row.samples[SUBJECT]), row.ratio(SUBJECT, REFERENCE).throughput.median))
    }

    /// The throughput of the system called `name` over the reference's, if it ran `load`.
    pub(crate) fn ratio_of(&self, name: &str, load: &Load) -> Option<f64> {
        let (system, row) = (self.position(name)?, self.rows.iter().find(|it| it.load == *load)?);
        row.has(system).then(|| row.ratio(system, REFERENCE).throughput.median)
    }

    /// A table of throughput and the CPU time of all servers.
    pub(crate) fn throughput_table(&self) -> String {
        let line = |line: Line<'_>| {
            let cells = self.cells(&line, |samples| summary(samples).throughput());
            format!("{cells} | {}", range(line.row.ratio(line.subject, REFERENCE).throughput))
        };
        let groups = |system: usize| self.systems[system].groups.map(|count| count.to_string());
        let groups: Vec<_> = self.columns().map(|it| groups(it).unwrap_or_default()).collect();
        let last = format!("Groups in use at the end | | {} |", groups.join(" | "));
        table(&self.head_with_ratio(), self.lines().map(line).chain([last]))
    }

    /// A table of the CPU time of the busiest server, and of all.
    pub(crate) fn cpu_table(&self) -> String {
        let cell = |samples: &[Sample]| {
            let all = summary(samples).server_cpu_s_per_mop.median;
            format!("{} / {}", figure(spread(samples, BUSIEST).median), figure(all))
        };
        let line = |line: Line<'_>| {
            let ratio = line.row.cpu_ratio(BUSIEST, line.subject, REFERENCE);
            format!("{} | {}", self.cells(&line, cell), range(ratio))
        };
        table(&self.head_with_ratio(), self.lines().map(line))
    }

    /// A table of the latency of the loads without pipelines.
    pub(crate) fn latency_table(&self) -> String {
        let lines = self.lines().filter(|line| line.row.load.pipeline == 1);
        table(&self.head(), lines.map(|line| self.cells(&line, |it| summary(it).latency())))
    }

    /// A table of the subject beside the baseline, if there is one.
    pub(crate) fn baseline_table(&self) -> Option<String> {
        let (baseline, subject) = (self.position(BASELINE)?, &self.systems[SUBJECT].name);
        let line = |row: &Row| {
            let cpu = [baseline, SUBJECT].map(|it| figure(spread(&row.samples[it], LEADER).median));
            let cpu_ratio = row.cpu_ratio(LEADER, SUBJECT, baseline);
            let ratios = [cpu_ratio, row.ratio(SUBJECT, baseline).throughput].map(fine_range);
            format!("{} | {} | {}", row.load.label(), cpu.join(" | "), ratios.join(" | "))
        };
        let head = format!("{LABEL} | {BASELINE} | {subject} | Ratio of CPU | Ratio of throughput");
        Some(table(&head, self.rows.iter().map(line)))
    }

    /// Prints a JSON line for each load, and tables on standard error.
    pub(super) fn print(&self, shape: Shape) {
        for row in &self.rows {
            println!("{}", self.json(row, shape));
        }
        eprintln!("Thousands of commands per second (CPU µs of the servers per command):");
        eprintln!("{}", self.throughput_table());
        eprintln!("CPU µs per command, of the busiest server / of all:\n{}", self.cpu_table());
        if let Some(table) = self.baseline_table() {
            eprintln!("The leader's CPU µs per command:\n{table}");
        }
    }

    fn json(&self, row: &Row, shape: Shape) -> Value {
        let ratio = |system, other| {
            let mut ratio = json!(row.ratio(system, other));
            ratio["leader_cpu"] = json!(row.cpu_ratio(LEADER, system, other));
            ratio["busiest_cpu"] = json!(row.cpu_ratio(BUSIEST, system, other));
            ratio
        };
        let system = |position: usize| {
            let (System { name, groups, .. }, samples) =
                (&self.systems[position], &row.samples[position]);
            let mut figures = json!(summary(samples));
            figures["leader_cpu_s_per_mop"] = json!(spread(samples, LEADER));
            figures["busiest_cpu_s_per_mop"] = json!(spread(samples, BUSIEST));
            let ratio = ratio(position, REFERENCE);
            json!({ "name": name, "groups": groups, "figures": figures, "ratio": ratio })
        };
        let systems = (0..self.systems.len()).filter(|&position| row.has(position));
        json!({
            "nodes": shape.nodes,
            "cores": shape.cores,
            "load": row.load,
            "probe_us": Spread::of(self.probes_us.iter().copied()),
            "systems": systems.map(system).collect::<Value>(),
            "over_baseline": self.position(BASELINE).map(|baseline| ratio(SUBJECT, baseline)),
        })
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.systems.iter().position(|system| system.name == name)
    }

    /// The systems that have a column. The baseline has a table of its own.
    fn columns(&self) -> impl Iterator<Item = usize> {
        let has_column = |system: &System| !system.is_variant && system.name != BASELINE;
        (0..self.systems.len()).filter(move |&position| has_column(&self.systems[position]))
    }

    fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.rows.iter().flat_map(|row| {
            let systems = self.systems.iter().enumerate();
            let variants = systems.filter(|&(at, system)| system.is_variant && row.has(at));
            let variant = move |(subject, system): (usize, &System)| Line {
                label: format!("{}: {}", system.name, row.load.label()),
                row,
                subject,
            };
            let first = Line { label: row.load.label(), row, subject: SUBJECT };
            std::iter::once(first).chain(variants.map(variant))
        })
    }

    fn head(&self) -> String {
        let names: Vec<_> = self.columns().map(|it| self.systems[it].name.as_str()).collect();
        format!("{LABEL} | {}", names.join(" | "))
    }

    fn head_with_ratio(&self) -> String {
        let [subject, reference] = [SUBJECT, REFERENCE].map(|it| &self.systems[it].name);
        format!("{} | {subject} ÷ {reference}", self.head())
    }

    /// The label and a cell for each column. A variant's line shows only the reference and the variant.
    fn cells(&self, line: &Line<'_>, cell: impl Fn(&[Sample]) -> String) -> String {
        let cell = |column| match column {
            SUBJECT => cell(&line.row.samples[line.subject]),
            _ if column == REFERENCE || line.subject == SUBJECT => cell(&line.row.samples[column]),
            _ => String::new(),
        };
        format!("{} | {}", line.label, self.columns().map(cell).collect::<Vec<_>>().join(" | "))
    }
}

impl Row {
    fn has(&self, system: usize) -> bool {
        !self.samples[system].is_empty()
    }

    fn ratio(&self, system: usize, other: usize) -> RatioSummary {
        let rounds = self.samples[system].iter().zip(&self.samples[other]);
        RatioSummary::of(&rounds.map(|(sample, other)| Ratio::of(&sample.run, &other.run)))
    }

    fn cpu_ratio(&self, cpu: fn(&Sample) -> f64, system: usize, other: usize) -> Spread {
        let rounds = self.samples[system].iter().zip(&self.samples[other]);
        Spread::of(rounds.map(|(sample, other)| cpu(sample) / cpu(other)))
    }
}

fn summary(samples: &[Sample]) -> RunSummary {
    RunSummary::of(&samples.iter().map(|sample| &sample.run))
}

fn spread(samples: &[Sample], cpu: fn(&Sample) -> f64) -> Spread {
    Spread::of(samples.iter().map(cpu))
}

const REFERENCE: usize = 0;
const SUBJECT: usize = 1;
const LEADER: fn(&Sample) -> f64 = |sample| sample.leader_cpu_us;
const BUSIEST: fn(&Sample) -> f64 = |sample| sample.busiest_cpu_us;
const LABEL: &str = "Command | Clients × pipeline";

#[cfg(test)]
mod tests {
    use super::*;

    /// Three rounds of `SET` on A, B, C and a baseline, and on a variant of B if `has_variant`.
    fn results(has_variant: bool) -> Results {
        let sample = |(ops_per_s, leader_cpu_us)| Sample {
            run: Run {
                ops_per_s,
                p50_us: 250.0,
                p99_us: 1_500.0,
                server_cpu_s_per_mop: 9.0,
                client_cpu_s_per_mop: 1.0,
                ops: 1,
                errors: 0,
            },
            leader_cpu_us,
            busiest_cpu_us: leader_cpu_us + 1.0,
        };
        let rounds = [
            [(1e3, 1.0), (2e3, 1.0), (4e3, 1.0)],
            [(3e3, 2.0), (1e3, 3.0), (8e3, 4.0)],
            [(5e3, 1.0); 3],
            [(2e3, 4.0); 3],
            [(4e3, 5.0); 3],
        ];
        let mut samples = rounds.map(|rounds| rounds.map(sample).to_vec());
        samples[4].retain(|_| has_variant);
        let system = |name: &str| System {
            name: name.into(),
            is_variant: name == "Tuned",
            groups: (name != "A").then_some(1),
        };
        Results {
            systems: ["A", "B", "C", BASELINE, "Tuned"].map(system).into(),
            rows: vec![Row { load: Load::set(), samples: samples.into() }],
            probes_us: vec![90.0],
        }
    }

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_of_each_round() {
        let results = results(true);
        let expected = [
            "| Command | Clients × pipeline | A | B | C | B ÷ A |",
            "|---|---:|---:|---:|---:|---:|",
            "| `SET` | 50 × 1 | 2.0 (9.0) | 3.0 (9.0) | 5.0 (9.0) | 2.0 (0.50 to 3.0) |",
            "| Tuned: `SET` | 50 × 1 | 2.0 (9.0) | 4.0 (9.0) |  | 2.0 (1.0 to 4.0) |",
            "| Groups in use at the end | |  | 1 | 1 | |",
        ];
        assert_eq!(results.throughput_table().lines().collect::<Vec<_>>(), expected);
        assert!(results.latency_table().contains("| 0.25 / 1.5 | 0.25 / 1.5 | 0.25 / 1.5 |\n"));
        assert!(results.cpu_table().contains("| 4.0 / 9.0 | 2.0 / 9.0 | 2.0 (1.5 to 2.5) |\n"));
    }

    #[test]
    fn the_leader_is_compared_with_that_of_the_baseline() {
        let results = results(false);
        let line = "| `SET` | 50 × 1 | 4.0 | 3.0 | 0.75 (0.50 to 1.00) | 1.50 (0.50 to 4.00) |\n";
        assert!(results.baseline_table().unwrap().ends_with(line));
        let json = results.json(&results.rows[0], Shape::forwarding());
        assert_eq!(json["over_baseline"]["leader_cpu"]["median"], 0.75);
        assert_eq!(json["systems"][1]["ratio"]["throughput"]["median"], 2.0);
        assert_eq!(json["systems"][1]["figures"]["busiest_cpu_s_per_mop"]["max"], 5.0);
    }

    #[test]
    fn what_was_not_measured_is_left_out() {
        let results = results(false);
        assert!(results.of_subject(&Load::get()).is_none());
        assert_eq!(results.ratio_of("Tuned", &Load::set()), None);
        assert!(!results.throughput_table().contains("Tuned"));
        assert!(!results.json(&results.rows[0], Shape::forwarding()).to_string().contains("Tuned"));
    }
}
