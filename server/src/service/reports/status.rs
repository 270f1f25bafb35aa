//! The status of this server and its cluster, as reported to clients and operators.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::http::uri::Uri;
use rollcall_shared::wire::{FormatSwitch, MemberState, Status, StatusWarning};

use super::write_faults::Audience;
use crate::auth::Grant;
use crate::backend::{self, Cluster};
use crate::context::VERSION;
use crate::health::OUTBOX_UNAVAILABLE;
use crate::runtime::clock;
use crate::service::Service;
use crate::service::url_choice::{self, UrlChoice};

impl Service {
    /// Whether this is the only server that is up, so that its clients have nowhere to move.
    pub(crate) fn is_alone(&self) -> bool {
        let members = self.backend.cluster().members;
        members.iter().filter(|it| it.status.state == MemberState::Up).count() < 2
    }

    /// The origins of the cluster's web consoles. They come only from configuration; URLs that
    /// peers report are not trusted for this.
    pub(crate) fn console_origins(&self, local: SocketAddr) -> impl Iterator<Item = String> {
        let tls = self.context.config.tls_cert.is_some();
        let own = self.context.urls.iter().filter_map(|url| origin_of(url, url.starts_with("wss")));
        let members = self.backend.cluster().peer_urls.into_iter();
        let members = members.filter_map(move |url| origin_of(&url, tls));
        own.chain(members).chain(origin_of(&url_choice::url_at(local, tls), tls))
    }

    /// Whether the response to `GetStatus` includes the fields for operators, such as the server's
    /// version. They need the `admin` permission, except on a local server without authentication,
    /// which sends them to every caller.
    pub(crate) fn shows_full_status(&self, grant: Option<&Grant>) -> bool {
        grant.is_some_and(|grant| grant.rights.admin) || self.context.config.is_local_and_open()
    }

    /// The status of this server and the cluster, with URLs that suit the caller. Operators also
    /// get the version and counts.
    pub(crate) fn status(&self, url_choice: UrlChoice, is_full: bool) -> Status {
        let (metrics, state) = (&self.context.metrics, self.backend.state());
        let database = &state.database;
        let cluster = self.backend.cluster();
        let audience = if is_full { Audience::Operator } else { Audience::Public };
        let archive_faults =
            Some(self.archive_faults(&cluster, audience)).filter(|it| !it.is_empty());
        let write_faults = Some(self.write_faults(&cluster, audience)).filter(|it| !it.is_empty());
        let format_switch = self.format_switch().filter(|_| is_full);
        let mut warnings =
            if is_full { self.warnings(format_switch.as_ref()) } else { self.public_warnings() };
        // Every caller, not only an operator, is warned that this gateway is not up to date with
        // its log store. Without the warning, such a gateway would seem to be electing a leader.
        warnings.extend(self.store_warning());
        if database.is_rehearsal() {
            warnings.insert(0, StatusWarning::new("rehearsal".to_owned(), REHEARSAL.to_owned()));
        }
        let Cluster { id, role, leader, epoch, commit, members, readable, .. } = cluster;
        let members = members.iter().map(|member| {
            let mut status = member.status.clone().url(url_choice.choose(&member.urls));
            status.draining = self.is_draining(&status).then_some(true);
            if is_full {
                let local = (status.node == self.context.node()).then(|| url_choice.local());
                status.address = own_address(member, &status.url, &members, local);
            } else {
                (status.links, status.polling_links, status.version) = (None, None, None);
                status.latency = None;
            }
            status
        });
        let uptime = clock::now().since(self.context.started);
        Status::new(
            self.context.node(),
            id,
            role,
            epoch,
            readable,
            commit,
            database.revision(),
            members.collect(),
        )
        .leader(leader)
        .version(is_full.then(|| VERSION.to_owned()))
        .ends_in_ms(self.context.drain().map(|drain| millis(drain.left(clock::now()))))
        .uptime_ms(is_full.then(|| millis(uptime)))
        .connections(is_full.then(|| metrics.connections()))
        .sessions(is_full.then(|| metrics.sessions()))
        .registrations(is_full.then(|| database.registrations() as u64))
        .users(is_full.then(|| database.user_count() as u64))
        .subscriptions(is_full.then(|| metrics.subscriptions()))
        .archive_faults(archive_faults)
        .write_faults(write_faults)
        .warnings(Some(warnings).filter(|it| !it.is_empty()))
        .format_switch(format_switch)
        .backup_age_ms(if is_full { self.archive.backups.age().map(millis) } else { None })
    }

    /// Adds the servers' latencies to a status that was built without the fields for operators, and
    /// so lacks them.
    pub(crate) fn add_latencies(&self, status: &mut Status) {
        for known in self.backend.cluster().members {
            let member = status.members.iter_mut().find(|member| member.node == known.status.node);
            if let Some(member) = member {
                member.latency = known.status.latency;
            }
        }
    }

    /// The problems that need an operator, except those that make the server refuse writes. The
    /// status lists those separately, in `write_faults` and `archive_faults`.
    fn warnings(&self, format_switch: Option<&FormatSwitch>) -> Vec<StatusWarning> {
        let mut warnings = self.clock_warnings();
        warnings.extend(self.capacity_warnings());
        warnings.extend(self.context.config_watch.warning());
        warnings.extend(self.rule_warnings());
        if let Some(outbox) = &self.context.outbox
            && !self.context.is_rehearsal()
        {
            warnings.extend(outbox.monitor.warnings(&self.backend.cluster().id));
        }
        warnings.extend(self.postponement_warning());
        warnings.extend(format_switch.map(super::format_switch::warning));
        warnings
    }

    /// The warnings for callers who are not operators, who would otherwise read "Healthy" during an
    /// outage of the outbox. The cause is left out, because it can name the database's host and
    /// user.
    fn public_warnings(&self) -> Vec<StatusWarning> {
        let Some(outbox) = &self.context.outbox else { return Vec::new() };
        let all = outbox.monitor.warnings(&self.backend.cluster().id);
        if !all.iter().any(|warning| warning.code == OUTBOX_UNAVAILABLE) {
            return Vec::new();
        }

        let message = "The outbox's database is unavailable; operators see the cause";
        vec![StatusWarning::new(OUTBOX_UNAVAILABLE.to_owned(), message.to_owned())]
    }
}

/// The host and port that tell a member from others with the same `url`, as behind a load balancer.
///
/// A server may not know its own peer URL. It then uses `local`, the address at which the caller
/// reached it.
fn own_address(
    member: &backend::Member,
    url: &String,
    all: &[backend::Member],
    local: Option<SocketAddr>,
) -> Option<String> {
    let is_shared = |url| all.iter().filter(|it| it.urls.contains(url)).nth(1).is_some();
    if !is_shared(url) {
        return None;
    }
    let own = member.urls.iter().find(|url| !is_shared(url)).or(member.peer_url.as_ref());
    own.and_then(|url| Some(url.parse::<Uri>().ok()?.authority()?.to_string()))
        .or_else(|| local.map(|address| address.to_string()))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The origin of the web pages that the server at this URL serves.
fn origin_of(url: &str, tls: bool) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    Some(format!("{}://{}", if tls { "https" } else { "http" }, uri.authority()?))
}

const REHEARSAL: &str = "This cluster is a rehearsal: it calls no webhook, takes no outbox and stores no periodic \
    backup. To replace the original cluster, restore again with --take-over";

#[cfg(test)]
mod tests {
    use rollcall_shared::id::NodeId;
    use rollcall_shared::wire::MemberStatus;

    use super::*;

    #[test]
    fn members_behind_one_url_are_told_apart() {
        let member = |urls: &[&str], peer_url: Option<&str>| backend::Member {
            urls: urls.iter().map(ToString::to_string).collect(),
            peer_url: peer_url.map(str::to_owned),
            status: MemberStatus::new(NodeId(1), String::new(), MemberState::Up),
        };
        let all = [
            member(&["wss://all/ws"], Some("ws://one:1/peer")),
            member(&["wss://all/ws", "ws://two:2/ws"], None),
            member(&["wss://three/ws"], Some("ws://three:3/peer")),
        ];
        let found = all.each_ref().map(|it| own_address(it, &it.urls[0], &all, None));
        assert_eq!(found.each_ref().map(Option::as_deref), [Some("one:1"), Some("two:2"), None]);
    }

    #[test]
    fn a_console_has_the_origin_of_its_server() {
        let origin = |url, tls| origin_of(url, tls).unwrap();
        assert_eq!(origin("ws://127.0.0.1:7102/peer", false), "http://127.0.0.1:7102");
        assert_eq!(origin("wss://rollcall.example/ws", true), "https://rollcall.example");
    }
}
