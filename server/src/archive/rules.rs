//! Tells the operator when a room rule is *held*, and when the retention of archived rooms was
//! lowered. A held rule keeps its earlier values although the configuration has changed, because
//! the new ones would delete archived data.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use rollcall_replica::archive::{HeldRule, HoldCause, Lowered, Reporter};
use rollcall_shared::id::NodeId;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::backend::Backend;
use crate::config::retention::quantity;
use crate::context::Context;
use crate::telemetry::throttled_log::throttled_warn;

/// Keeps warning about each *held* room rule: one that keeps its earlier values because the
/// configured ones would delete archived data.
pub(super) async fn watch(backend: &dyn Backend, context: &Context) -> Infallible {
    loop {
        sleep(WATCH_INTERVAL).await;
        let rules = backend.state().database.held_rules(context.node(), &context.access().rooms);
        for rule in rules {
            let prefix = &rule.prefix;
            let held = settings(&rule, |_, value| value.to_string()).join(", ");
            let fix = fix(&rule);
            throttled_warn!(
                context.throttled_log,
                "archive_rule",
                &format!("{prefix} {held}"),
                prefix,
                held,
                fix,
                "keeping settings of a rule, because archived data would be lost"
            );
        }
    }
}

/// Logs the settings of archived rooms that the leader has lowered.
pub(crate) fn log_lowered(settings: Vec<Lowered>) {
    for Lowered { prefix, key, from, to } in settings {
        if to.is_none() {
            tracing::warn!(prefix, "archive turned off for a prefix; a full budget evicts again");
            continue;
        }
        tracing::warn!(
            prefix,
            key,
            from,
            to,
            "retention of archived rooms lowered; data beyond the new limit is deleted"
        );
    }
}

/// Describes, for the response to `GET /archive`, a room rule that keeps its earlier values to
/// protect archived data.
pub(crate) fn to_json(rule: &HeldRule) -> Value {
    // Leave out the rule's limits that are set to unlimited. Released versions of the `rollcall`
    // command read this response, and expect every value to be a number.
    let values = rule.values.iter();
    let values = values.filter_map(|&(key, value)| Some((key.to_owned(), value?.into())));
    let waiting_for: BTreeSet<_> =
        rule.waiting_for.iter().map(|reporter| reporter.server.node.0).collect();
    json!({
        "prefix": rule.prefix,
        "held": values.collect::<Map<_, _>>(),
        "fix": fix(rule),
        "waiting_for": waiting_for,
    })
}

/// Describes, for a status warning, a room rule that keeps its earlier values to protect archived
/// data.
pub(crate) fn describe(rule: &HeldRule) -> String {
    let mut held = settings(rule, |key, value| format!("\"{}\"", quantity(key, value)));
    held.sort();
    format!("rule \"{}\" keeps {}; {}", rule.prefix, held.join(", "), fix(rule))
}

/// Names one or more servers, as in `servers 1, 2`.
pub(crate) fn servers(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", if names.len() == 1 { "server" } else { "servers" }, names.join(", "))
}

fn settings(rule: &HeldRule, show: fn(&str, u64) -> String) -> Vec<String> {
    let settings = rule.values.iter().map(|&(key, value)| match value {
        Some(value) => format!("{key} = {}", show(key, value)),
        None => format!("{key} unlimited"),
    });
    settings.collect()
}

fn fix(rule: &HeldRule) -> String {
    let text = match rule.cause {
        HoldCause::Disputed => {
            let blockers = blockers(&rule.waiting_for);
            return format!(
                "a lower setting waits for {blockers}, and would delete data permanently; to keep the data, \
                 state the kept value on every server"
            );
        }
        HoldCause::Omitted => {
            "write these keys into the rule on every server, with these or other values"
        }
        HoldCause::TooLarge => "raise the rule's message_bytes, or write archive_bytes into it",
        HoldCause::Removed => {
            "no server has this rule, but its rooms hold data; restore it, or give a shorter prefix an archive with at least these limits"
        }
    };
    text.to_owned()
}

fn blockers(reporters: &BTreeSet<Reporter>) -> String {
    let named = |select: fn(&Option<u64>) -> bool| {
        let selected = reporters.iter().filter(|reporter| select(&reporter.left_at_ms));
        let nodes: BTreeSet<_> = selected.map(|reporter| reporter.server.node).collect();
        (!nodes.is_empty()).then(|| servers(&nodes))
    };
    let departed =
        named(Option::is_some).map(|servers| format!("an hour after the departure of {servers}"));
    let parts: Vec<_> = named(Option::is_none).into_iter().chain(departed).collect();
    parts.join(" and for ")
}

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
