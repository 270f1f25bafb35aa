//! Tells the operator about the rules that the leader holds back, and about retention that has fallen.

use std::convert::Infallible;
use std::time::Duration;

use rollcall_replica::archive::{HeldRule, HoldCause, Lowered};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::backend::Backend;
use crate::context::Context;
use crate::telemetry::throttled_log::throttled_warn;

/// Warns about each held rule for as long as it is held.
pub(super) async fn watch(backend: &dyn Backend, context: &Context) -> Infallible {
    loop {
        sleep(WATCH_INTERVAL).await;
        let rules = backend.state().database.held_rules(&context.access().rooms);
        for rule in rules {
            let (prefix, held, fix) = (&rule.prefix, settings(&rule), fix(rule.cause));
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

/// Logs the limits of archived rooms that the leader lowers.
pub(crate) fn log_lowered(limits: Vec<Lowered>) {
    for Lowered { prefix, key, from, to } in limits {
        tracing::warn!(
            prefix,
            key,
            from,
            to,
            "retention of archived rooms lowered; data beyond the new limit is deleted"
        );
    }
}

/// A held rule in the response to `GET /archive`.
pub(crate) fn to_json(rule: &HeldRule) -> Value {
    let values = rule.values.iter().map(|(key, value)| ((*key).to_owned(), json!(value)));
    json!({ "prefix": rule.prefix, "held": values.collect::<Map<_, _>>(), "fix": fix(rule.cause) })
}

fn settings(rule: &HeldRule) -> String {
    let settings = rule.values.iter().map(|(key, value)| format!("{key} = {value}"));
    settings.collect::<Vec<_>>().join(", ")
}

const fn fix(cause: HoldCause) -> &'static str {
    match cause {
        HoldCause::Defaults => "write these keys into the rule, with these or other values",
        HoldCause::TooLarge => "raise the rule's message_bytes, or write archive_bytes into it",
        HoldCause::Removed => {
            "give a shorter prefix an archive with at least these limits, or restore the rule and, before you remove it, lower its limits to that prefix's or turn its archive off"
        }
    }
}

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
