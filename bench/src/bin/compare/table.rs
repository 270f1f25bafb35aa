//! Formats results as Markdown tables that are also readable in a terminal: medians, ratios and aims.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    plan::{Metric, Sample, System},
    rows::{Aim, Row},
};

/// The results of one benchmark, for all compared systems.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// The benchmark run's command line, date, hardware and software versions.
    pub(crate) about: String,
    pub(crate) cells: Vec<Cell>,
    /// The largest share of the CPUs that other processes used.
    pub(crate) others: f64,
}

/// The results of one system in one benchmark.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Cell {
    system: System,
    samples: Vec<Sample>,
    pub(crate) skipped: Option<String>,
    pub(crate) failure: Option<String>,
}

impl Cell {
    pub(crate) const fn new(system: System) -> Self {
        Self { system, samples: Vec::new(), skipped: None, failure: None }
    }

    pub(crate) fn add(&mut self, outcome: Result<Sample, String>) {
        match outcome {
            Ok(sample) => self.samples.push(sample),
            Err(reason) => self.failure = Some(reason),
        }
    }

    fn values(&self, metric: Metric) -> impl Iterator<Item = f64> {
        self.samples.iter().filter_map(move |sample| sample.get(&metric).copied())
    }

    fn value(&self, metric: Metric) -> Option<f64> {
        median(self.values(metric))
    }

    fn text(&self, metric: Metric, with_range: bool) -> Option<String> {
        let (least, most) =
            (self.values(metric).reduce(f64::min)?, self.values(metric).reduce(f64::max)?);
        let value = format_value(self.value(metric)?);
        Some(if metric.counts_errors() {
            most.to_string()
        } else if with_range && self.samples.len() > 1 {
            format!("{value} ({}–{})", format_value(least), format_value(most))
        } else {
            value
        })
    }
}

impl Measured {
    /// Each benchmarked system's label and the median of its main metric.
    pub(crate) fn medians(&self, row: &Row) -> impl Iterator<Item = (&'static str, f64)> {
        self.cells
            .iter()
            .filter_map(|cell| Some((cell.system.label(row.servers), cell.value(row.metric)?)))
    }

    /// Returns a metric of the benchmark's first system. If `other` is given, returns the ratio to that system's
    /// value instead.
    fn compare(&self, row: &Row, metric: Metric, other: Option<System>) -> Option<f64> {
        let value = |system| self.cells.iter().find(|cell| cell.system == system)?.value(metric);
        Some(value(row.systems[0])? / other.map_or(Some(1.0), value).filter(|it| *it > 0.0)?)
    }

    pub(crate) fn text(&self, row: &Row) -> String {
        let metrics = self.cells.iter().flat_map(|cell| &cell.samples).flat_map(Sample::keys);
        let metrics: BTreeSet<_> = metrics.copied().filter(|it| *it != row.metric).collect();
        let header = ["System", row.metric.label(), "Ratio"]
            .into_iter()
            .chain(metrics.iter().map(|it| it.label()));
        let mut lines = vec![header.map(str::to_owned).collect()];
        for cell in &self.cells {
            let label = cell.system.label(row.servers);
            let ratio = self.compare(row, row.metric, Some(cell.system)).map(format_value);
            let line = [Some(label.to_owned()), cell.text(row.metric, true), ratio];
            let line = line.into_iter().chain(metrics.iter().map(|it| cell.text(*it, false)));
            lines.push(line.map(|text| text.unwrap_or_else(|| "–".to_owned())).collect());
        }
        aligned(&lines, 1) + &self.notes(row)
    }

    /// Formats the notes on skipped systems, failures and disturbed measurements, one paragraph each.
    fn notes(&self, row: &Row) -> String {
        let mut notes = String::new();
        for cell in &self.cells {
            let label = cell.system.label(row.servers);
            notes.extend(
                cell.skipped.iter().map(|reason| format!("\n{label} was skipped: {reason}.\n")),
            );
            notes
                .extend(cell.failure.iter().map(|reason| format!("\n{label} failed: {reason}.\n")));
        }
        if self.others >= OTHERS_MAX {
            notes +=
                &format!("\nOther processes used up to {:.0}% of the CPUs.\n", self.others * 100.0);
        }
        notes
    }
}

/// Formats one table for benchmarks that differ only in their number of servers. Nonzero error counts always get a
/// column.
pub(crate) fn published(rows: &[(&Row, Measured)]) -> String {
    let mut metrics = rows[0].0.published_metrics().to_vec();
    let samples = rows.iter().flat_map(|(_, it)| &it.cells).flat_map(|cell| &cell.samples);
    for (metric, value) in samples.flatten() {
        if metric.counts_errors() && *value > 0.0 && !metrics.contains(metric) {
            metrics.push(*metric);
        }
    }
    let header = ["System", "Servers"].into_iter().chain(metrics.iter().map(|it| it.label()));
    let (mut lines, mut notes) = (vec![header.map(str::to_owned).collect()], String::new());
    for (row, measured) in rows {
        for cell in &measured.cells {
            let names = [cell.system.label(row.servers).to_owned(), row.servers.to_string()];
            let values = metrics.iter().map(|it| cell.text(*it, false));
            let values = values.map(|text| text.unwrap_or_else(|| "–".to_owned()));
            lines.push(names.into_iter().chain(values).collect());
        }
        notes.extend(
            measured
                .notes(row)
                .lines()
                .filter(|note| !note.is_empty())
                .map(|note| format!("\n`{}`: {note}\n", row.name)),
        );
    }
    aligned(&lines, 1) + &notes
}

/// Formats a table of these benchmarks' performance targets, or nothing if they have none.
pub(crate) fn aims(results: &[(&Row, Measured)]) -> String {
    let mut lines = vec![
        ["Row", "Metric", "Relative to", "Result", "Aim", "Status"].map(str::to_owned).to_vec(),
    ];
    for (row, measured) in results {
        for &Aim(metric, bound, other) in row.aims {
            let value = measured.compare(row, metric, other);
            let (sign, allowed) = if metric.higher_is_better() {
                ('≥', bound..=f64::MAX)
            } else {
                ('≤', f64::MIN..=bound)
            };
            let status = value
                .map_or("not measured", |it| if allowed.contains(&it) { "met" } else { "missed" });
            let unit = if other.is_some() { "×" } else { "" };
            lines.push(vec![
                row.name.to_owned(),
                metric.label().to_owned(),
                other.map_or("–", |it| it.label(row.servers)).to_owned(),
                value.map_or_else(|| "–".to_owned(), |it| format_value(it) + unit),
                format!("{sign} {bound}{unit}"),
                status.to_owned(),
            ]);
        }
    }
    if lines.len() > 1 { aligned(&lines, 3) } else { String::new() }
}

/// Pads the columns. The first `left` are aligned left, and the others right.
fn aligned(lines: &[Vec<String>], left: usize) -> String {
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        for (column, cell) in line.iter().enumerate() {
            let width =
                lines.iter().map(|line| line[column].chars().count()).max().unwrap_or_default();
            text += &if column < left {
                format!("| {cell:width$} ")
            } else {
                format!("| {cell:>width$} ")
            };
        }
        text += "|\n";
        if number == 0 {
            text += &format!("{}{}|\n", "|---".repeat(left), "|--:".repeat(line.len() - left));
        }
    }
    text
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() % 2 {
        1 => Some(values[middle]),
        _ => Some(f64::midpoint(*values.get(middle.checked_sub(1)?)?, values[middle])),
    }
}

/// Rounds to three significant digits, with thousands separators.
pub(crate) fn format_value(value: f64) -> String {
    if value < 99.95 {
        let decimals = if value < 9.995 { 2 } else { 1 };
        return format!("{value:.decimals$}");
    }
    let unit = 10_f64.powi(value.log10() as i32 - 2);
    let digits = format!("{:.0}", (value / unit).round() * unit);
    let begin = digits.len() % 3;
    let mut text = digits[..begin].to_owned();
    for three in digits.as_bytes()[begin..].chunks(3) {
        if !text.is_empty() {
            text.push(',');
        }
        text.extend(three.iter().map(|digit| char::from(*digit)));
    }
    text
}

/// A measurement counts as disturbed if unrelated processes use at least this share of the CPUs.
pub(crate) const OTHERS_MAX: f64 = 0.05;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::ROWS;

    #[test]
    fn values_are_rounded_to_three_digits() {
        for (value, text) in [
            (0.123, "0.12"),
            (9.99, "9.99"),
            (12.34, "12.3"),
            (99.96, "100"),
            (999.6, "1,000"),
            (1_234_567.0, "1,230,000"),
            (45_678.0, "45,700"),
        ] {
            assert_eq!(format_value(value), text);
        }
    }

    #[test]
    fn median_handles_odd_even_and_empty_input() {
        assert_eq!(median([3.0, 1.0, 2.0].into_iter()), Some(2.0));
        assert_eq!(median([4.0, 1.0, 2.0, 3.0].into_iter()), Some(2.5));
        assert_eq!(median(std::iter::empty()), None);
    }

    fn measured(metric: Metric) -> Measured {
        let mut cells = [System::Rollcall, System::SocketIo, System::Nats].map(Cell::new);
        for (cell, value, lost) in
            [(0, 100.0, 0.0), (0, 300.0, 7.0), (0, 200.0, 0.0), (1, 400.0, 0.0)]
        {
            cells[cell].add(Ok(Sample::from([(metric, value), (Metric::Lost, lost)])));
        }
        cells[2].add(Err("timed out".to_owned()));
        Measured { about: String::new(), cells: cells.into(), others: 0.0 }
    }

    fn assert_contains(table: &str, expected: &str) {
        assert!(
            table.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected),
            "{table}"
        );
    }

    #[test]
    fn a_table_shows_ratios_failures_and_the_worst_loss() {
        let table = measured(Metric::Deliveries).text(&ROWS[0]);
        assert_contains(&table, "| Rollcall | 200 (100–300) | 1.00 | 7 |");
        assert_contains(&table, "| Socket.IO with Redis | 400 | 0.50 | 0 |");
        assert_contains(&table, "Core NATS failed: timed out.");
    }

    #[test]
    fn a_published_table_has_few_columns_but_hides_no_error() {
        let table = published(&[&ROWS[0], &ROWS[1]].map(|row| (row, measured(row.metric))));
        assert_contains(
            &table,
            "| Servers | Deliveries/s | p99, ms | Memory, MiB | Lost deliveries | |---",
        );
        assert_contains(&table, "| Rollcall | 3 | 200 | – | – | 7 |");
        assert_contains(&table, "| Socket.IO | 1 | 400 | – | – | 0 |");
        assert_contains(&table, "`chat-max-1`: Core NATS failed: timed out.");
    }

    #[test]
    fn aims_respect_the_direction_of_their_metric() {
        let table = aims(&[&ROWS[0], &ROWS[2]].map(|row| (row, measured(row.metric))));
        assert_contains(&table, "| 0.50× | ≥ 2× | missed |");
        assert_contains(&table, "| 0.50× | ≤ 0.8× | met |");
        assert_contains(&table, "| Core NATS | – | ≥ 1× | not measured |");
    }
}
