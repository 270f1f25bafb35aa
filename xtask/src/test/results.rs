//! The outcomes and durations of single tests, from cargo-nextest's JUnit reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::suite::{Suite, UNITS};

#[derive(Default)]
pub(super) struct Results(Vec<TestResult>);

struct TestResult {
    /// The suite or step by which `cargo xtask test` selects the test.
    suite: String,
    name: String,
    seconds: f64,
    has_failed: bool,
}

impl Results {
    /// Adds the tests of a report on these suites.
    pub(super) fn add_junit(&mut self, report: &str, suites: &[Suite]) {
        // A test's own output is escaped, so it cannot contain a tag.
        let cases = report.split("<testcase").skip(1);
        self.0.extend(cases.filter_map(|case| TestResult::parse(case, suites)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// For each failed test, the arguments of `cargo xtask test` that select it.
    pub(super) fn failures(&self) -> BTreeSet<String> {
        let failed = self.0.iter().filter(|test| test.has_failed);
        failed.map(|test| format!("'{}' {}", test.suite, test.name)).collect()
    }
}

/// Lists the time of each suite, and the slowest tests.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return Ok(());
        }
        let mut suites = BTreeMap::<&str, Vec<f64>>::new();
        for test in &self.0 {
            suites.entry(&test.suite).or_default().push(test.seconds);
        }
        writeln!(f, "\nsuites, with the sum of their tests' times:")?;
        for (suite, times) in suites {
            writeln!(f, "{:>8.1} s  {suite} ({})", times.iter().sum::<f64>(), times.len())?;
        }
        let mut tests: Vec<_> = self.0.iter().collect();
        tests.sort_by(|left, right| right.seconds.total_cmp(&left.seconds));
        // List a repeated test once, with its slowest round.
        let mut listed = BTreeSet::new();
        tests.retain(|test| listed.insert((&test.suite, &test.name)));
        writeln!(f, "\nslowest tests:")?;
        for test in tests.iter().take(SLOWEST_TESTS) {
            writeln!(f, "{:>8.1} s  {} {}", test.seconds, test.suite, test.name)?;
        }
        writeln!(f)
    }
}

impl TestResult {
    fn parse(case: &str, suites: &[Suite]) -> Option<Self> {
        let attribute = |name: &str| case.split(&format!(" {name}=\"")).nth(1)?.split('"').next();
        // A repetition appends `@stress-N` to the id of the executable.
        let executable = attribute("classname")?.split('@').next()?;
        let target = match executable.split_once("::") {
            Some((_, target)) if !target.starts_with("bin/") => target,
            Some(_) | None => UNITS,
        };
        let name = attribute("name")?;
        let suite = suites.iter().find(|suite| suite.program == target && suite.contains(name));
        let module = suite.map(Suite::module).unwrap_or_default();
        Some(Self {
            suite: suite.map_or(target, |suite| &suite.step).to_owned(),
            name: name.strip_prefix(&module)?.to_owned(),
            seconds: attribute("time")?.parse().ok()?,
            has_failed: case.contains("<failure") || case.contains("<error"),
        })
    }
}

const SLOWEST_TESTS: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<testsuite name="tests::wire" time="9">
        <testcase name="a::quick" classname="tests::wire@stress-0" time="0.5"/>
        <testcase name="a::quick" classname="tests::wire@stress-1" time="1.5"/>
        <testcase name="hung" classname="cli::bin/rollcall" time="300.0"><failure type="test timeout"/></testcase>
        </testsuite>"#;

    #[test]
    fn the_slowest_tests_come_first_and_failures_name_their_suite() {
        let mut results = Results::default();
        let others = Suite { skipped: vec!["hung"], ..Suite::all(UNITS) };
        let slow = Suite { step: "slow".into(), prefixes: vec!["hu"], ..Suite::all(UNITS) };
        results.add_junit(REPORT, &[others, slow]);
        let text = results.to_string();
        assert!(text.contains(" 2.0 s  wire (2)\n"), "{text}");
        assert!(text.ends_with(" 300.0 s  slow hung\n     1.5 s  wire a::quick\n\n"), "{text}");
        assert_eq!(Vec::from_iter(results.failures()), ["'slow' hung"]);
    }
}
