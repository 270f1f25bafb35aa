//! A server's configuration, with its defaults and validation.
//!
//! The binary reads the command line, the environment and the configuration file
//! (`cli/settings.rs`).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

pub use ipnet::IpNet;
pub use rollcall_archive::Location as ArchiveLocation;
pub use rollcall_log_store::Address;
pub use rollcall_replica::consensus::config::MAX_MEMBERS;
use rollcall_shared::id::NodeId;
use tokio_tungstenite::tungstenite::http::{HeaderName, Uri};

pub(crate) mod access;
pub(crate) mod archive;
mod broker;
mod origins;
pub(crate) mod passwords;
pub(crate) mod pusher;
pub(crate) mod retention;
pub(crate) mod rooms;
pub(crate) mod tables;
mod tuning;
pub(crate) mod watch;

pub use broker::Broker;
pub use origins::origin;
pub(crate) use origins::{origin_matches, warning as origin_warning};
pub use tuning::{Tuning, whole};

/// The configuration of one server. [`Config::faults`] validates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The server's node id: 1 or more, and unique in its cluster.
    pub id: NodeId,
    /// The address to listen on, for clients, peers, the console and operators. Port 0 picks a free
    /// port.
    pub listen: SocketAddr,
    /// The *other* servers of the cluster: id and `ws://host:port/peer`. Default none.
    pub members: Vec<(NodeId, String)>,
    /// The log store, which makes this server a gateway and assigns [`Config::id`]. Default none:
    /// the server belongs to a built-in cluster.
    pub log: Option<Log>,
    /// A file with the secret by which servers authenticate each other. Default none, which is
    /// allowed only on loopback without a proxy.
    pub cluster_secret: Option<PathBuf>,
    /// The WebSocket URLs at which clients reach this server, if they differ from `listen` (all
    /// interfaces, or a proxy). A client is given the URL whose host it connected to, or else the
    /// first, and the other servers' URLs at the same index. Default none: derived from `listen`.
    pub advertise: Vec<String>,
    /// The data directory. Default none: the state is kept in memory and lost when the process
    /// exits.
    pub data_dir: Option<PathBuf>,
    /// A TOML file whose `[auth]` table configures authentication and permissions. Default none:
    /// clients need no token, and each client id is its own principal.
    pub auth: Option<PathBuf>,
    /// Whether a server without `auth` may be reached from other machines, also through a proxy.
    /// Default no.
    pub open_to_all: bool,
    /// A PEM file with the TLS certificate for client connections. Default none: no TLS, although a
    /// proxy may terminate it.
    pub tls_cert: Option<PathBuf>,
    /// A PEM file with the private key for `tls_cert`.
    pub tls_key: Option<PathBuf>,
    /// A separate address for peers and operators, who are then not served on `listen`. Default
    /// none.
    pub listen_inside: Option<SocketAddr>,
    /// Proxies whose `X-Forwarded-For` header is trusted. Default none.
    pub trust_proxies: Vec<IpNet>,
    /// Browser origins (`https://app.example`) that may connect, in addition to the cluster's own.
    /// Default none. Without `auth`, loopback origins may connect to a loopback address.
    pub allow_origins: Vec<String>,
    /// Timeouts, sizes and limits.
    pub tuning: Tuning,
    /// The commit that the program was built from, shown to operators. Default empty: unknown.
    pub commit: &'static str,
}

impl Config {
    /// A configuration with this id and address, and defaults for everything else.
    #[must_use]
    pub fn new(id: NodeId, listen: SocketAddr) -> Self {
        Self {
            id,
            listen,
            members: Vec::new(),
            log: None,
            cluster_secret: None,
            advertise: Vec::new(),
            data_dir: None,
            auth: None,
            open_to_all: false,
            tls_cert: None,
            tls_key: None,
            listen_inside: None,
            trust_proxies: Vec::new(),
            allow_origins: Vec::new(),
            tuning: Tuning::default(),
            commit: "",
        }
    }

    /// Sets a gateway's broker. A server of the built-in cluster ignores it.
    pub fn set_broker(&mut self, broker: Broker) {
        self.tuning.broker = broker;
    }

    /// Sets the header in which the proxies of [`Config::trust_proxies`] send the client's address,
    /// such as `X-Real-IP`. Default none: the address comes from `X-Forwarded-For`.
    ///
    /// The name is stored in [`Config::tuning`], so assigning a new value to that field resets it.
    pub fn set_client_address_header(&mut self, name: Option<String>) {
        self.tuning.client_address_header = name;
    }

    /// The `archive` setting, if it is given.
    #[must_use]
    pub const fn archive(&self) -> Option<&ArchiveLocation> {
        self.tuning.archive.as_ref()
    }

    /// Whether clients of Rollcall's own protocol must authenticate. This is true if `[auth]` is
    /// configured.
    ///
    /// It is also true if the server has Pusher apps and does not set `open_to_all`. Without
    /// configured tokens, such a server serves only Pusher clients.
    #[must_use]
    pub const fn requires_token(&self) -> bool {
        let is_for_pusher = self.tuning.pusher_apps.is_some() && !self.open_to_all;
        self.auth.is_some() || is_for_pusher
    }

    /// Validates the settings and their combinations. Returns all errors.
    #[must_use]
    pub fn faults(&self) -> Vec<InvalidConfig> {
        let mut errors = Vec::new();
        let mut check = |key, checked: Result<(), String>| {
            errors.extend(checked.err().map(|reason| InvalidConfig { key, reason }));
        };
        check("id", must(self.id.0 > 0, "must be 1 or more"));
        for (index, (id, url)) in self.members.iter().enumerate() {
            let is_new = self.members[..index].iter().all(|(other, _)| other != id);
            check("members", must(is_new, format!("lists server {id} twice; remove one entry")));
            let others = format!("must name the other servers, not this one ({})", self.id);
            check("members", must(*id != self.id, others));
            check("members", must(id.0 > 0, "must have ids of 1 or more"));
            check("members", peer_url(url).map(drop));
        }
        let fits = self.members.len() < MAX_MEMBERS;
        check(
            "members",
            must(
                fits,
                format!("has too many entries: a cluster has at most {MAX_MEMBERS} servers"),
            ),
        );
        let is_private = self.is_loopback_only();
        let on_loopback = is_private
            && self.members.iter().all(|(_, url)| is_plain_loopback(url))
            && (self.members.is_empty() || !self.is_behind_proxy());
        let is_alone = self.members.is_empty() && self.log.is_none();
        let secret_is_ok = is_alone || on_loopback || self.cluster_secret.is_some();
        let secret_required = "must be given if the cluster is reachable from other machines, including through a \
            proxy (trust_proxies, advertise); save the output of `openssl rand -hex 32` to a file \
            and pass it to every server with --cluster-secret";
        check("cluster_secret", must(secret_is_ok, secret_required));
        let guarded = is_private || self.requires_token() || self.open_to_all;
        let unguarded = "must be given if the server is reachable from other machines; configure authentication \
            with an [auth] table in the --config file, or accept unauthenticated clients with the \
            variable ROLLCALL_OPEN_TO_ALL=true, or with --open-to-all after `serve` or `gateway`";
        check("auth", must(guarded, unguarded));
        let contradicts = self.requires_token() && self.open_to_all;
        check(
            "open_to_all",
            must(!contradicts, "conflicts with authentication ([auth]); remove one of them"),
        );
        let both = self.tls_cert.is_some() == self.tls_key.is_some();
        check("tls_cert", must(both, "and tls_key must be given together"));
        if let Some(log) = &self.log {
            log.check(&mut check);
        }
        let apart =
            self.listen_inside.is_none_or(|inside| inside.port() == 0 || inside != self.listen);
        check("listen_inside", must(apart, "must differ from listen"));
        for url in &self.advertise {
            check("advertise", websocket_url(url).map(drop));
        }
        check("advertise", self.check_number_of_urls());
        check("backup_every_s", archive::check_backups(self));
        let has_backups = self.tuning.backup_every_s.is_some();
        let keeps_backups = self.tuning.backup_keep_s > Some(0);
        check("backup_keep_s", must(has_backups || !keeps_backups, "needs `backup_every_s`"));
        check("client_address_header", self.check_client_address_header());
        for text in &self.allow_origins {
            check("allow_origins", origin(text).map(drop));
        }
        errors
    }
}

/// The address of a gateway's log store, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The log store's endpoints, and the name under which it keeps this cluster's log.
    pub address: Address,
    /// The user name, if the store requires one.
    pub user: Option<String>,
    /// A file with the user's password.
    pub password_file: Option<PathBuf>,
    /// A PEM file with the CA certificates for the store, used instead of the system's.
    pub ca: Option<PathBuf>,
    /// A PEM file with this gateway's client certificate, if the store requires one.
    pub cert: Option<PathBuf>,
    /// A PEM file with the private key for `cert`.
    pub key: Option<PathBuf>,
}

impl Log {
    fn check(&self, check: &mut impl FnMut(&'static str, Result<(), String>)) {
        let both = self.cert.is_some() == self.key.is_some();
        check("store_cert", must(both, "and store_key must be given together"));
        let has_user =
            self.password_file.is_none() || self.user.is_some() || self.address.has_user();
        check("store_password_file", must(has_user, "must be given with store_user"));
    }
}

impl Config {
    /// Whether a local process may connect as a peer without the cluster secret.
    ///
    /// That requires that no secret is configured, and that this server is reachable only through
    /// loopback. If this server authenticates clients, `members` must also not be empty.
    pub(crate) fn trusts_this_machine(&self) -> bool {
        let expects = !self.requires_token() || !self.members.is_empty();
        let is_private = self.is_loopback_only() && !self.is_behind_proxy();
        self.cluster_secret.is_none() && is_private && expects
    }

    /// Whether the server runs without authentication and is reachable only through loopback.
    pub(crate) fn is_local_and_open(&self) -> bool {
        !self.requires_token() && self.is_loopback_only() && !self.is_behind_proxy()
    }

    /// Whether the server accepts clients without a token, although the operator has not allowed
    /// that for other machines with the setting `open_to_all`. Such a configuration is valid only
    /// if the server listens on loopback.
    pub(crate) const fn relies_on_loopback(&self) -> bool {
        !self.requires_token() && !self.open_to_all
    }

    /// Whether the settings imply a proxy, which may run on this machine and forward requests from
    /// anywhere.
    fn is_behind_proxy(&self) -> bool {
        let is_local = |url: &String| url.parse().is_ok_and(|url| leads_here(&url));
        !self.trust_proxies.is_empty() || !self.advertise.iter().all(is_local)
    }

    /// Whether the server listens only on loopback addresses.
    const fn is_loopback_only(&self) -> bool {
        self.listen.ip().is_loopback()
            && !matches!(self.listen_inside, Some(inside) if !inside.ip().is_loopback())
    }

    /// Whether `ip` is in one of the networks of [`Config::trust_proxies`].
    pub(crate) fn trusts_proxy(&self, ip: IpAddr) -> bool {
        self.trust_proxies.iter().any(|net| net.contains(&ip.to_canonical()))
    }

    fn check_client_address_header(&self) -> Result<(), String> {
        let Some(name) = &self.tuning.client_address_header else { return Ok(()) };
        let header = HeaderName::try_from(name)
            .map_err(|_| format!("must be a header name such as X-Real-IP, not {name:?}"))?;
        let is_list = matches!(header.as_str(), "x-forwarded-for" | "forwarded");
        let single = format!(
            "must name a header with a single address, not {name}; remove it to use X-Forwarded-For"
        );
        must(!is_list, single)?;
        must(!self.trust_proxies.is_empty(), "must be given with trust_proxies (--trust-proxy)")
    }

    fn check_number_of_urls(&self) -> Result<(), String> {
        let has_no_url = self.advertise.is_empty() && self.listen.ip().is_unspecified();
        let unnamed = "must be given if a gateway listens on all interfaces; set it to the URL that clients \
            use to reach this gateway";
        must(!has_no_url || self.log.is_none(), unnamed)?;
        must(self.advertise.len() <= MAX_URLS, format!("must be at most {MAX_URLS} URLs"))
    }
}

impl Default for Config {
    /// A configuration with node id 1 and the default listen address, [`LISTEN`].
    fn default() -> Self {
        Self::new(NodeId(1), LISTEN)
    }
}

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidConfig {
    /// The invalid key, as spelled in the configuration file.
    pub key: &'static str,
    /// The part of the error message that follows the setting's name, such as "must …".
    pub reason: String,
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.key, self.reason)
    }
}

impl std::error::Error for InvalidConfig {}

/// Validates a client WebSocket URL. A missing path defaults to `/ws`. Brackets around an IPv4
/// address are removed, so that a template such as `ws://[$(POD_IP)]` suits both families.
///
/// # Errors
/// A message that describes the expected form.
pub fn websocket_url(text: &str) -> Result<String, String> {
    let expected = || "must be a WebSocket URL such as ws://127.0.0.1:7101/ws".to_owned();
    let uri: Uri = text.parse().map_err(|_| expected())?;
    let scheme = matches!(uri.scheme_str(), Some("ws" | "wss"));
    if text.len() > URL_BYTES {
        return Err(format!("must have at most {URL_BYTES} bytes"));
    }
    if !scheme || !has_plain_authority(&uri) || text.contains('#') {
        return Err(expected());
    }
    let after_scheme = text.find("://").map_or(0, |at| at + "://".len());
    let end = text[after_scheme..].find(['/', '?']).map_or(text.len(), |at| after_scheme + at);
    let (server, rest) = text.split_at(end);

    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_ipv4 = host.parse::<std::net::Ipv4Addr>().is_ok();
    let server = if is_ipv4 { server.replace(['[', ']'], "") } else { server.to_owned() };
    let path = if rest.starts_with('/') { "" } else { "/ws" };
    Ok(format!("{server}{path}{rest}"))
}

/// Validates a peer URL.
///
/// # Errors
/// A message that describes the expected form.
pub fn peer_url(text: &str) -> Result<String, String> {
    let expected = || "must be a URL with a port, such as ws://127.0.0.1:7102/peer".to_owned();
    let uri: Uri = text.parse().map_err(|_| expected())?;
    let scheme = matches!(uri.scheme_str(), Some("ws" | "wss"));
    let shape = scheme && uri.port_u16().is_some() && uri.path() == "/peer";
    if !shape || !has_plain_authority(&uri) || uri.query().is_some() || text.contains('#') {
        return Err(expected());
    }
    Ok(text.to_owned())
}

/// Whether a peer URL points to loopback and does not use TLS.
pub(crate) fn is_plain_loopback(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return true };
    uri.scheme_str() == Some("ws") && leads_here(&uri)
}

/// Whether the host of a URL is this machine's loopback.
#[must_use]
pub fn leads_here(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether the URL's authority is a host with an optional port and no user name.
fn has_plain_authority(uri: &Uri) -> bool {
    let plain =
        |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
    uri.authority().filter(|authority| authority.as_str().chars().all(plain)).is_some_and(
        |authority| {
            let port_is_absent_or_valid = authority.as_str().len() == authority.host().len()
                || authority.port_u16() > Some(0);
            !authority.host().is_empty()
                && !authority.as_str().contains('@')
                && port_is_absent_or_valid
        },
    )
}

fn must(holds: bool, reason: impl Into<String>) -> Result<(), String> {
    if holds { Ok(()) } else { Err(reason.into()) }
}

/// Maximum number of client URLs per server. All of them are sent to peers and browsers.
pub const MAX_URLS: usize = 8;
/// Maximum length of a server's client URL, which is sent to every client.
pub const URL_BYTES: usize = 1024;
/// The default listen address.
pub const LISTEN: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), BASE_PORT);
/// The port of the first server of a local cluster. The others use the following ports.
pub const BASE_PORT: u16 = 7101;
/// How long a server keeps serving after a shutdown signal by default, in milliseconds. Long enough
/// for a load balancer that polls `/readyz` several times a second, without slowing shutdown much.
pub const SHUTDOWN_NOTICE_MS: u64 = 500;
/// The allowed range for how long a server keeps serving after a shutdown signal, in milliseconds.
pub const SHUTDOWN_NOTICE_MS_RANGE: RangeInclusive<u64> = 0..=600_000;
/// The allowed duration of a drain, in milliseconds. A drain is the period over which a server
/// gradually closes its client connections.
pub const DRAIN_MS_RANGE: RangeInclusive<u64> = 0..=3_600_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_after(change: impl FnOnce(&mut Config)) -> String {
        let mut config = Config::default();
        change(&mut config);
        let errors: Vec<_> = config.faults().iter().map(ToString::to_string).collect();
        errors.join("; ")
    }

    #[test]
    fn the_default_configuration_is_valid() {
        assert_eq!(Config::default().faults(), []);
    }

    #[test]
    fn members_must_be_distinct_and_exclude_this_server() {
        let member = |id| (NodeId(id), "ws://127.0.0.1:7102/peer".to_owned());
        assert_eq!(
            errors_after(|config| config.members = vec![member(1)]),
            "members must name the other servers, not this one (1)"
        );
        assert_eq!(
            errors_after(|config| config.members = vec![member(2), member(2)]),
            "members lists server 2 twice; remove one entry"
        );
        let config = Config { members: vec![member(2), member(3)], ..Config::default() };
        assert_eq!(config.faults(), []);
    }

    #[test]
    fn values_from_code_are_checked_too() {
        assert_eq!(errors_after(|config| config.id = NodeId(0)), "id must be 1 or more");
        assert!(errors_after(|config| config.advertise = vec!["example".into()]).contains("ws://"));
    }

    #[test]
    fn websocket_and_peer_urls_are_validated() {
        for good in ["ws://127.0.0.1:7101/ws", "wss://example.org/ws", "ws://[::1]:80/ws"] {
            assert_eq!(websocket_url(good).as_deref(), Ok(good));
        }
        for (short, full) in [
            ("ws://127.0.0.1:7101", "ws://127.0.0.1:7101/ws"),
            ("wss://a.example?b=c/d", "wss://a.example/ws?b=c/d"),
            ("wss://a.example/", "wss://a.example/"),
        ] {
            assert_eq!(websocket_url(short).as_deref(), Ok(full));
        }
        for bad in [
            "",
            "127.0.0.1:7101",
            "http://a/ws",
            "ws://",
            "ws://u@a/ws",
            "ws://a;sandbox;x/ws",
            "ws://a,b/ws",
            "ws://a b/",
            "ws://a:0/ws",
            "ws://a:/ws",
            "ws://a:99999/ws",
            "ws://a/ws#x",
            "/ws",
        ] {
            assert!(websocket_url(bad).is_err(), "{bad}");
        }
        for good in ["ws://127.0.0.1:7102/peer", "wss://a:1/peer"] {
            assert!(peer_url(good).is_ok(), "{good}");
        }
        for bad in ["ws://127.0.0.1/peer", "ws://127.0.0.1:7102/ws", "http://a:1/peer"] {
            assert!(peer_url(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_cluster_that_is_not_on_one_machine_needs_a_secret() {
        let needs_secret = |listen: &str, member: &str| {
            let mut config = Config::new(NodeId(1), listen.parse().unwrap());
            config.members = vec![(NodeId(2), member.to_owned())];
            let needs_secret = config.faults().iter().any(|error| error.key == "cluster_secret");
            (config.cluster_secret, config.auth) = (Some("secret".into()), Some("auth".into()));
            assert!(config.faults().is_empty());
            needs_secret
        };
        assert!(!needs_secret("127.0.0.1:1", "ws://[::1]:2/peer"));
        assert!(!needs_secret("127.0.0.1:1", "ws://localhost:2/peer"));
        assert!(needs_secret("0.0.0.0:1", "ws://127.0.0.1:2/peer"));
        assert!(needs_secret("127.0.0.1:1", "ws://b.example:2/peer"));
        assert!(needs_secret("127.0.0.1:1", "wss://127.0.0.1:2/peer"));
    }

    #[test]
    fn a_cluster_behind_a_local_proxy_needs_a_secret() {
        let needs_secret = |members: &[&str], url: &str, proxies: &[&str]| {
            let errors = errors_after(|config| {
                config.members = members.iter().map(|url| (NodeId(2), (*url).to_owned())).collect();
                config.advertise = vec![url.to_owned()];
                config.trust_proxies = proxies.iter().map(|net| net.parse().unwrap()).collect();
            });
            errors.starts_with("cluster_secret must be given")
        };
        let (others, here) = (&["ws://127.0.0.1:2/peer"], "ws://localhost:7101/ws");
        assert!(!needs_secret(others, here, &[]));
        assert!(needs_secret(others, here, &["127.0.0.1/32"]));
        assert!(needs_secret(others, "wss://rollcall.example/ws", &[]));
        // A single server behind a proxy accepts no peers, so it needs no secret.
        assert!(!needs_secret(&[], "wss://rollcall.example/ws", &["127.0.0.1/32"]));
    }

    #[test]
    fn client_address_header_needs_a_valid_name_and_a_trusted_proxy() {
        let errors = |name: &str, proxies: &[&str]| {
            errors_after(|config| {
                config.set_client_address_header(Some(name.to_owned()));
                config.trust_proxies = proxies.iter().map(|net| net.parse().unwrap()).collect();
            })
        };
        assert_eq!(errors("X-Real-IP", &["10.0.0.0/8"]), "");
        assert!(errors("X-Real-IP", &[]).contains("with trust_proxies"));
        for bad in ["", "X-Real-IP:", "X Real", "X-Forwarded-For", "forwarded"] {
            assert!(
                errors(bad, &["10.0.0.0/8"]).starts_with("client_address_header must"),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_public_listener_needs_auth_or_open_to_all() {
        let open = |config: &mut Config| config.listen = "0.0.0.0:1".parse().unwrap();
        assert!(errors_after(open).starts_with("auth must be given"));
        assert_eq!(errors_after(|config| (open(config), config.open_to_all = true).0), "");
        assert_eq!(errors_after(|config| (open(config), config.auth = Some("a".into())).0), "");
        let inside = |config: &mut Config| config.listen_inside = "0.0.0.0:1".parse().ok();
        assert!(errors_after(inside).starts_with("auth must be given"));
        let both =
            errors_after(|config| (config.open_to_all, config.auth) = (true, Some("a".into())));
        assert!(both.starts_with("open_to_all"), "{both}");
        assert!(errors_after(|config| config.tls_key = Some("a".into())).starts_with("tls_cert"));
    }

    #[test]
    fn incomplete_store_credentials_are_rejected() {
        let log = || Log {
            address: "etcd://a".parse().unwrap(),
            user: None,
            password_file: None,
            ca: None,
            cert: None,
            key: None,
        };
        let half = |log| errors_after(|config| config.log = Some(log));
        assert_eq!(half(log()), "");
        assert!(half(Log { key: Some("a".into()), ..log() }).starts_with("store_cert"));
        let without_user = half(Log { password_file: Some("a".into()), ..log() });
        assert!(without_user.starts_with("store_password_file"), "{without_user}");
    }
}
