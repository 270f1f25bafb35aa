//! Compares the settings that allow the server to fill memory (budgets) with the memory limit, and
//! suggests values that fit. The budgets are those uses of memory in `docs/internals/memory.md`
//! that a setting in bytes limits.

use rollcall_io::units::Unit;
use rollcall_replica::Rules;

use super::limit::Limit;
use crate::config::Tuning;

/// A setting that allows the server to fill memory.
struct Budget {
    key: &'static str,
    /// Names the setting's TOML table in the warning, such as ` in the rule "chat/"`. It is empty
    /// for a top-level setting.
    table: String,
    /// The memory that the setting allows in all.
    bytes: u64,
    /// How many separate queues or buffers may each grow to the setting's value. It is 1 except for
    /// `history_bytes`, which limits each of several queues of retained changes.
    count: u64,
}

/// A warning if the configured memory budgets add up to more than three quarters of the memory
/// limit. `backlogs` has each webhook's name and `backlog_bytes`.
pub(crate) fn warning<'a>(
    limit: Limit,
    tuning: &Tuning,
    rules: &Rules,
    backlogs: impl Iterator<Item = (&'a str, u64)>,
) -> Option<String> {
    let budgets = list(tuning, rules, backlogs);
    let total: u64 = budgets.iter().map(|budget| budget.bytes).sum();
    if total <= limit.bytes() / 4 * 3 {
        return None;
    }

    // The suggested budgets fill five eighths of the limit. The rest is for connections, sessions
    // and a restart.
    let cap = common_cap(&budgets, limit.bytes() / 8 * 5);
    let lowered: Vec<_> = budgets.iter().filter(|budget| budget.bytes > cap).collect();
    let settings = lowered.iter().map(|Budget { key, table, count, .. }| {
        let value = Unit::Bytes.format((cap / count / MIB).max(1) * MIB);
        format!("{key} = \"{value}\"{table}")
    });
    let settings = settings.collect::<Vec<_>>().join(", ");
    let evicts = lowered.iter().any(|budget| budget.key == "message_bytes");
    Some(format!(
        "the memory budgets add up to {} MiB, which is over three quarters of {limit}; add memory, or set {settings}{}",
        total.div_ceil(MIB),
        if evicts { " (a lower message_bytes evicts the messages beyond it)" } else { "" }
    ))
}

fn list<'a>(
    tuning: &Tuning,
    rules: &Rules,
    backlogs: impl Iterator<Item = (&'a str, u64)>,
) -> Vec<Budget> {
    let top =
        |key, bytes: usize| Budget { key, table: String::new(), bytes: bytes as u64, count: 1 };
    let history = top("history_bytes", HISTORY_QUEUES * tuning.history_bytes());
    let history = Budget { count: HISTORY_QUEUES as u64, ..history };
    let mut budgets = vec![top("buffer_bytes", tuning.buffer_bytes), history];

    for rule in std::iter::once(rules.top()).chain(rules.iter()) {
        let table = rule.prefix.as_ref().map(|prefix| format!(" in the rule {prefix:?}"));
        let table = table.unwrap_or_default();
        for (key, bytes) in
            [("state_bytes", rule.state_bytes), ("message_bytes", rule.message_bytes)]
        {
            budgets.extend(bytes.map(|bytes| Budget { table: table.clone(), ..top(key, bytes) }));
        }
    }

    budgets.extend(backlogs.map(|(name, bytes)| Budget {
        key: "backlog_bytes",
        table: format!(" in the webhook {name:?}"),
        bytes,
        count: 1,
    }));
    budgets
}

/// The largest cap, in whole MiB, such that the budgets fit into `available` once every budget
/// above the cap is lowered to it.
fn common_cap(budgets: &[Budget], mut available: u64) -> u64 {
    let mut sizes: Vec<_> = budgets.iter().map(|budget| budget.bytes).collect();
    sizes.sort_unstable();

    let mut cap = available;
    for (at, bytes) in sizes.iter().enumerate() {
        cap = available / (sizes.len() - at) as u64;
        if *bytes > cap {
            break;
        }
        available -= bytes;
    }
    (cap / MIB).max(1) * MIB
}

/// The number of history queues, each of which may grow to `history_bytes`: presence events,
/// deletions, edits, reactions and state changes.
const HISTORY_QUEUES: usize = 5;
const MIB: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use rollcall_replica::Rule;

    use super::*;

    fn check(limit: Limit, rules: Vec<Rule>, backlogs: &[(&'static str, u64)]) -> Option<String> {
        let tuning = Tuning::default();
        warning(limit, &tuning, &Rules::new(tuning.top_rule(), rules), backlogs.iter().copied())
    }

    #[test]
    fn only_the_largest_budgets_are_lowered() {
        assert_eq!(check(Limit::Cgroup(2048 * MIB), Vec::new(), &[]), None);
        assert_eq!(
            check(Limit::Swapping(1024 * MIB), Vec::new(), &[]).unwrap(),
            "the memory budgets add up to 1504 MiB, which is over three quarters of the machine's memory of \
             1024 MiB; add memory, or set buffer_bytes = \"208MiB\", state_bytes = \"208MiB\""
        );
        let small = check(Limit::Cgroup(256 * MIB), Vec::new(), &[]).unwrap();
        let settings = r#"set buffer_bytes = "40MiB", history_bytes = "8MiB", state_bytes = "40MiB", message_bytes = "40MiB" (a lower"#;
        assert!(small.contains(settings), "{small}");
    }

    #[test]
    fn the_budgets_of_rules_and_webhooks_count() {
        let rule = Rule {
            prefix: Some("docs/".into()),
            state_bytes: Some(1 << 30),
            message_bytes: None,
            ..Rule::default()
        };
        let text = check(Limit::Cgroup(2048 * MIB), vec![rule], &[("app", 512 * MIB)]).unwrap();
        let settings = r#"set buffer_bytes = "266MiB", state_bytes = "266MiB" in the rule "docs/", backlog_bytes = "266MiB" in the webhook "app""#;
        assert!(text.contains("add up to 3040 MiB") && text.ends_with(settings), "{text}");
    }
}
