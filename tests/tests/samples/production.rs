//! Builds the TLS cluster of the deployment pages from their own samples, and runs an operator's
//! commands against it.
//!
//! Each host is a directory and a port. Host names become `localhost` and private addresses
//! `127.0.0.1`. As in production, the certificate covers only the names.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use rollcall_tests::{
    port::Port,
    program::Program,
    server::{binary, new_directory, wrapped_command},
    wire::settles,
};
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) use crate::samples::transcript::Figures;
use crate::samples::{output, page, transcript};

/// Three servers with TLS, private rooms and the manual's `ops` token.
pub(crate) struct Production {
    /// The running servers by id. They are killed before their directories are removed.
    servers: BTreeMap<u64, Program>,
    ports: BTreeMap<u64, Port>,
    ops_token: String,
    directory: TempDir,
}

impl Production {
    pub(crate) async fn start() -> Self {
        Self::start_with("", "").await
    }

    /// Adds top-level `keys` and `tables` to each server's configuration.
    pub(crate) async fn start_with(keys: &str, tables: &str) -> Self {
        let mut this = Self {
            servers: BTreeMap::new(),
            ports: HOSTS.map(|id| (id, Port::reserve())).into(),
            ops_token: String::new(),
            directory: new_directory(),
        };
        symlink(binary(), this.directory.path().join("rollcall")).expect("writable");
        for id in HOSTS {
            fs::create_dir(this.host(id)).expect("writable");
        }
        let token_table = this.create_secrets().await;
        for id in HOSTS {
            let config = page::code(CLUSTER, "members =")
                .replace("id = 1 ", &format!("id = {id} "))
                .replace("wss://rollcall-1.", &format!("wss://rollcall-{id}."))
                .replace("0.0.0.0:", &format!("10.0.0.{id}:"))
                .replace("/var/lib/rollcall", "data");
            let config = this.localize(&format!("{keys}\n{config}{token_table}{tables}\n"));
            fs::write(this.host(id).join("rollcall.toml"), config).expect("writable");
        }
        for id in 1..=3 {
            this.serve(id, SERVE);
        }
        this.wait_until_healthy(&[1, 2, 3]).await;
        this
    }

    /// Gives each host the certificate and the secrets. Returns the `[auth.tokens]` table.
    async fn create_secrets(&mut self) -> String {
        let steps = [
            page::code(SINGLE_SERVER, "openssl req").replace(",IP:127.0.0.1", ""),
            page::code(SINGLE_SERVER, "> jwt.secret"),
            page::code(CLUSTER, "> cluster.secret"),
            "for host in ../[2-9]; do cp * $host; done\n".to_owned(),
            page::code(AUTHENTICATION, "--lasting").replace('\n', " 2> ops.line"),
        ];
        self.ops_token = self.shell(&steps.concat()).await.trim().to_owned();
        let printed = fs::read_to_string(self.host(1).join("ops.line")).expect("readable");
        let line = printed.lines().last().expect("the token's line");
        let documented = page::code(AUTHENTICATION, "[auth.tokens]");
        let entry = |text: &str| {
            let (_, entry) = text.split_once('=').expect("a key and a value");
            let mut fields: Vec<_> = entry.split([',', '{', '}']).map(str::trim).collect();
            fields.sort_unstable();
            fields.join(" ")
        };
        assert_eq!(entry(&documented), entry(line), "{AUTHENTICATION}");
        format!("[auth.tokens]\n{line}\n")
    }

    /// Starts the server of a host with a `rollcall serve` command. It logs to `server.log`.
    pub(crate) fn serve(&mut self, id: u64, command: &str) {
        let script = format!("exec 2>> server.log\nexec {command}");
        self.servers.insert(id, Program::start(&mut self.command_on(id, &script)));
    }

    /// Takes over the process of a server, to wait for its exit or to kill it.
    pub(crate) fn take_server(&mut self, id: u64) -> Program {
        self.servers.remove(&id).expect("the server was started")
    }

    /// Waits until each of these hosts reports a healthy cluster of that many servers.
    pub(crate) async fn wait_until_healthy(&self, hosts: &[u64]) {
        let headline = format!("Healthy: {0} of {0}", hosts.len());
        for &id in hosts {
            self.wait_for_status(id, &headline).await;
        }
    }

    /// Waits until a host's server responds with a status that contains `text`.
    pub(crate) async fn wait_for_status(&self, id: u64, text: &str) {
        let script = format!("curl -s https://rollcall-{id}.example:7101/v1/status || true");
        settles(text, async || {
            let status = self.shell(&script).await;
            let log = || fs::read_to_string(self.host(id).join("server.log")).unwrap_or_default();
            if status.contains(text) { Ok(()) } else { Err(format!("{status}\n{}", log())) }
        })
        .await;
    }

    /// Runs a script on host 1 as the operator. Returns its standard output.
    pub(crate) async fn shell(&self, script: &str) -> String {
        self.shell_on(1, script).await
    }

    pub(crate) async fn shell_on(&self, id: u64, script: &str) -> String {
        output(script, &mut self.command_on(id, script)).await
    }

    /// Starts a script whose input stays open. Dropping it kills only the shell, so `exec` a
    /// command that keeps running.
    pub(crate) fn spawn(&self, script: &str) -> Program {
        Program::start(&mut self.command_on(1, script))
    }

    /// Signs a user's token as `single-server.md` does.
    pub(crate) async fn token(&self, subject: &str, rights: &str) -> String {
        let script = format!("rollcall token {subject} --config rollcall.toml --rights '{rights}'");
        self.shell(&script).await.trim().to_owned()
    }

    /// Runs a page's unmarked shell samples, and checks the output that it shows.
    pub(crate) async fn run_page(&self, page: &str) {
        self.run_page_with(page, Figures::Exact).await;
    }

    pub(crate) async fn run_page_with(&self, page: &str, figures: Figures) {
        let mut samples = page::samples(page);
        samples.retain(|it| it.language == "sh" && it.mark.is_empty());
        assert!(!samples.is_empty(), "{page} has no shell sample");
        for sample in samples {
            let printed = self.shell(&sample.code).await;
            let documented = self.localize(&sample.prints);
            let is_same =
                documented.is_empty() || transcript::matches(&printed, &documented, figures);
            assert!(is_same, "{} printed:\n{printed}\ninstead of:\n{documented}", sample.location);
        }
    }

    pub(crate) fn url(&self, id: u64) -> String {
        self.localize(&format!("wss://rollcall-{id}.example:7101/ws"))
    }

    /// The self-signed certificate of all servers.
    pub(crate) fn ca(&self) -> PathBuf {
        self.host(1).join("cert.pem")
    }

    /// The directory that stands for a host's `/etc/rollcall`.
    pub(crate) fn host(&self, id: u64) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    /// Replaces the manual's hosts with those of this cluster.
    pub(crate) fn localize(&self, text: &str) -> String {
        let mut text = text.replace("rollcall.example:7101", "rollcall-1.example:7101");
        for (id, port) in &self.ports {
            let port = port.number();
            text = text
                .replace(&format!("rollcall-{id}.example:7101"), &format!("localhost:{port}"))
                .replace(&format!("10.0.0.{id}:7101"), &format!("127.0.0.1:{port}"));
        }
        assert!(!text.contains(":7101"), "this names a server outside the cluster:\n{text}");
        text
    }

    fn command_on(&self, id: u64, script: &str) -> Command {
        let script =
            self.localize(&(page::code(AUTHENTICATION, "export ROLLCALL_SERVER") + script));
        let path = std::env::var("PATH").expect("PATH is set");
        let mut shell = wrapped_command(Path::new("bash"), &self.host(id), &[]);
        shell.args(["-euc", &script]);
        shell.env("PATH", format!("{}:{path}", self.directory.path().display()));
        shell.env("ROLLCALL_TOKEN", &self.ops_token).env("ROLLCALL_TIMEOUT", "30s");
        shell.env("ROLLCALL_CA", self.ca()).env("CURL_CA_BUNDLE", self.ca());
        shell.env("no_proxy", "localhost");
        shell.into()
    }
}

/// The command of the package's service.
pub(crate) const SERVE: &str = "rollcall serve --config rollcall.toml";

/// The three servers, and the hosts to which `upgrades.md` adds and moves one.
const HOSTS: [u64; 5] = [1, 2, 3, 4, 9];
const SINGLE_SERVER: &str = "docs/deployment/single-server.md";
const CLUSTER: &str = "docs/deployment/cluster.md";
const AUTHENTICATION: &str = "docs/operations/authentication.md";
