//! Asks the other gateways whether they still reach the log store, while this one does not. If none
//! does, this gateway's clients would gain nothing by reconnecting elsewhere.
//!
//! The gateway's state machine uses the result to decide whether to keep its clients connected
//! (rule G12 of docs/internals/gateways.md).

use std::convert::Infallible;
use std::time::Duration;

use rollcall_shared::wire::StatusWarning;
use serde::{Deserialize, Serialize};
use tokio::time::{MissedTickBehavior, interval};

use super::Service;
use super::reports::survey::{Query, Reach, Survey};
use crate::health::STORE_UNAVAILABLE;

/// A gateway's response to [`Query::Store`]. A gateway can send it without reaching the store.
#[derive(Serialize, Deserialize)]
pub(super) struct StoreReport {
    /// Whether the gateway is up to date with the store.
    has_store: bool,
    /// The time since the store last responded to the gateway.
    silence: Duration,
}

impl Service {
    pub(crate) async fn watch_for_outages(&self) -> Infallible {
        if self.context.config.log.is_none() {
            return std::future::pending().await;
        }

        let mut ticks = interval(SURVEY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if self.backend.is_in_contact() || self.context.metrics.connections() == 0 {
                continue;
            }

            let silence = self.backend.store_silence();
            let survey = self.survey_of(self.surveyed_servers(), &Query::Store, DEADLINE).await;
            match confirm(&survey, silence) {
                Ok(()) => self.backend.confirm_shared_outage(),
                // No warning is needed if this gateway was only slow and has caught up by now, or
                // if it is still starting.
                Err(_) if self.backend.is_in_contact() || self.backend.is_starting() => {}
                Err(cause) => {
                    let text = format!("cannot confirm an outage of the store: {cause}");
                    self.context.throttled_log.warn("outage", &text);
                }
            }
        }
    }

    pub(super) fn store_warning(&self) -> Option<StatusWarning> {
        let lacks_store = self.context.config.log.is_some() && !self.backend.cluster().readable;
        let message = "this gateway is not up to date with its store, and refuses requests; check \
                       the database, and the gateway's logs";
        lacks_store.then(|| StatusWarning::new(STORE_UNAVAILABLE.to_owned(), message.to_owned()))
    }

    pub(super) fn store_report(&self) -> StoreReport {
        let silence = self.backend.store_silence();
        StoreReport { has_store: self.backend.is_in_contact(), silence }
    }
}

/// Checks that a survey confirms a shared outage: a majority of the gateways, including this one
/// and at least one other, has responded, and none is better connected to the store.
///
/// The gateways compare how long the store has been silent, so no fixed limit has to define a slow
/// store. This also keeps the connections while all gateways lag behind an overloaded store, where
/// reconnecting clients would only add load.
fn confirm(survey: &Survey<StoreReport>, own_silence: Duration) -> Result<(), String> {
    let is_better_off =
        |report: &StoreReport| report.has_store || report.silence + SILENCE_MARGIN < own_silence;
    if let Some(report) = survey.reports.iter().find(|report| is_better_off(&report.body)) {
        return Err(format!("the store responds to server {}", report.node));
    }

    let confirmations = survey.reports.len();
    if confirmations > 1 && 2 * confirmations > survey.servers.len() {
        return Ok(());
    }
    let missing = survey.servers.iter().find(|server| server.status != Reach::Ok);
    Err(missing.map_or_else(|| "no other gateway is known".to_owned(), ToString::to_string))
}

const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// How long another gateway may take to report whether it reaches the log store.
///
/// A gateway that has lost the store closes its connections after the time `cutoff`, unless the
/// others confirm that they have lost it too. This deadline is short enough for the first
/// confirmation to arrive in time, even with one frozen gateway. A confirmation is valid for
/// `cutoff` too, so it outlasts one failed round of queries.
const DEADLINE: Duration = Duration::from_secs(2);
/// How much the gateways' times since the store's last response may differ, if the store has failed
/// for all of them at once.
const SILENCE_MARGIN: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use rollcall_shared::id::NodeId;
    use serde_json::{Value, json};

    use super::*;

    fn silent(seconds: u64) -> Value {
        json!({ "has_store": false, "silence": Duration::from_secs(seconds) })
    }

    /// Whether these reports of the other gateways confirm an outage. `null` is a missing one.
    fn is_confirmed(own_silence_s: u64, others: &[&Value]) -> bool {
        let mut survey = Survey { reports: Vec::new(), servers: Vec::new(), late: Vec::new() };
        for (node, report) in (1..).zip([&silent(own_silence_s)].iter().chain(others)) {
            let report = StoreReport::deserialize(*report).map_err(|error| error.to_string());
            survey.add(NodeId(node), report);
        }
        confirm(&survey, Duration::from_secs(own_silence_s)).is_ok()
    }

    #[test]
    fn an_outage_needs_a_majority_with_another_gateway() {
        let out = &silent(9);
        let dead = &Value::Null;
        assert!(is_confirmed(10, &[out]));
        assert!(is_confirmed(10, &[out, dead]));
        assert!(is_confirmed(10, &[out, out, dead, dead]));

        assert!(!is_confirmed(10, &[]));
        assert!(!is_confirmed(10, &[dead]));
        assert!(!is_confirmed(10, &[out, dead, dead]));
    }

    #[test]
    fn one_gateway_with_the_store_outweighs_a_majority_however_slow_it_is() {
        let out = &silent(20);
        assert!(!is_confirmed(20, &[out, out, &silent(1)]));
        assert!(!is_confirmed(20, &[out, out, &silent(12)]));
    }

    #[test]
    fn a_lagging_gateway_gives_way_only_to_a_current_one() {
        let current = &json!({ "has_store": true, "silence": Duration::ZERO });
        assert!(is_confirmed(0, &[&silent(0), &silent(0)]));
        assert!(!is_confirmed(0, &[&silent(0), current]));
    }
}
