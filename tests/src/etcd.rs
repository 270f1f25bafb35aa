//! A real etcd, from Debian's package `etcd-server`: as many members as wanted, on ports of loopback, for as long as a test
//! lasts.
//!
//! It is asked over HTTP, as JSON, and knows nothing of what Rollcall keeps in it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rcgen::{CertifiedKey, generate_simple_self_signed};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    foreign::Process,
    http::fetch,
    server::{free_port, new_directory},
    wire::eventually,
};

/// What is started.
pub const PROGRAM: &str = "etcd";

/// Starts so many members of one cluster, with further flags. With a folder of certificates ([`certificates`]) they speak
/// TLS with clients, and want to see one.
pub fn launch(size: usize, flags: &[&str], certificates: Option<&Path>) -> Vec<Process> {
    let ports: Vec<_> = (0..size).map(|_| (free_port(), free_port())).collect();
    let all = (0..).zip(&ports).map(|(id, (_, peer))| format!("e{id}=http://127.0.0.1:{peer}"));
    let all = all.collect::<Vec<_>>().join(",");
    let start = |(id, (port, peer)): (usize, &(u16, u16))| {
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let client = format!("{scheme}://127.0.0.1:{port}");
        let peer = format!("http://127.0.0.1:{peer}");
        Process::start(*port, |folder| {
            let mut command = Command::new(PROGRAM);
            command.args(["--name", &format!("e{id}"), "--initial-cluster", &all]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            command.args(["--logger", "zap", "--log-level", "error"]).args(flags);
            command.arg("--data-dir").arg(folder.join(DATA));
            if let Some(folder) = certificates {
                for flag in ["--cert-file", "--trusted-ca-file"] {
                    command.arg(flag).arg(folder.join(CERTIFICATE));
                }
                command.arg("--key-file").arg(folder.join(KEY)).arg("--client-cert-auth");
            }
            command
        })
    };
    ports.iter().enumerate().map(start).collect()
}

/// Members of one cluster. They end with this.
#[derive(Debug)]
pub struct Etcd {
    members: Vec<Process>,
    /// Whether each was neither killed nor paused.
    running: Vec<bool>,
}

impl Etcd {
    /// Starts so many, and waits until they have a leader.
    ///
    /// # Panics
    /// Where etcd is not installed.
    pub async fn start(size: usize) -> Self {
        Self::start_with(size, &[]).await
    }

    /// Starts a cluster with additional flags.
    pub async fn start_with(size: usize, flags: &[&str]) -> Self {
        // What a process has written outlives it, as long as the machine runs.
        let members = launch(size, &[&["--unsafe-no-fsync"], flags].concat(), None);
        let etcd = Self { members, running: vec![true; size] };
        for member in &etcd.members {
            member.listens().await;
        }
        etcd.leader().await;
        etcd
    }

    /// How Rollcall is told of it.
    pub fn address(&self, name: &str) -> String {
        format!("etcd://{}/{name}", self.members())
    }

    /// Where its members are, with commas between them.
    pub fn members(&self) -> String {
        let members: Vec<_> = self.members.iter().map(|it| it.address().to_string()).collect();
        members.join(",")
    }

    /// kill -9.
    pub fn kill(&mut self, member: usize) {
        self.members[member].kill();
        self.running[member] = false;
    }

    /// Starts a member again that was killed.
    pub async fn start_again(&mut self, member: usize) {
        self.members[member].start_again();
        self.members[member].listens().await;
        self.running[member] = true;
    }

    /// Copies what the only member has, which is killed for that.
    pub async fn copy(&mut self) -> TempDir {
        let copy = new_directory();
        self.kill(0);
        copy_folder(&self.data(), copy.path());
        self.start_again(0).await;
        self.leader().await;
        copy
    }

    /// Puts that copy back, as an operator restores a backup.
    pub async fn put_back(&mut self, copy: &TempDir) {
        self.kill(0);
        fs::remove_dir_all(self.data()).expect("it has been killed");
        copy_folder(copy.path(), &self.data());
        self.start_again(0).await;
    }

    fn data(&self) -> PathBuf {
        self.members[0].folder().join(DATA)
    }

    /// SIGSTOP.
    pub fn pause(&mut self, member: usize) {
        self.members[member].pause();
        self.running[member] = false;
    }

    /// SIGCONT.
    pub fn resume(&mut self, member: usize) {
        self.members[member].resume();
        self.running[member] = true;
    }

    /// Which member leads the others, as soon as one does.
    pub async fn leader(&self) -> usize {
        eventually("etcd has a leader", async || {
            for member in (0..self.members.len()).filter(|member| self.running[*member]) {
                let status = self.ask(member, "maintenance/status", &json!({})).await;
                if status["leader"].is_string() && status["leader"] == status["header"]["member_id"]
                {
                    return Ok(member);
                }
            }
            Err("none says so".to_owned())
        })
        .await
    }

    /// Lets all history go, as an operator does; what is newest stays.
    pub async fn compact(&self) {
        let leader = self.leader().await;
        let found = self.ask(leader, "kv/range", &json!({ "key": "AA==" })).await;
        let newest = &found["header"]["revision"];
        let answer = self.ask(leader, "kv/compaction", &json!({ "revision": newest })).await;
        assert!(answer.get("error").is_none(), "{found}: {answer}");
    }

    /// Sends a request of etcd's interface to a member: `kv/range` for `/v3/kv/range`.
    pub async fn ask(&self, member: usize, request: &str, body: &Value) -> Value {
        let (address, body) = (self.members[member].address(), body.to_string());
        let answer = fetch(address, &format!("POST /v3/{request}"), "", &body).await;
        serde_json::from_slice(&answer.body).unwrap_or_else(|why| panic!("{answer:?}: {why}"))
    }
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-rT").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()), "{} is not copied", from.display());
}

/// Makes a certificate that vouches for 127.0.0.1, for itself and for clients, and its key.
pub fn certificates() -> TempDir {
    let folder = new_directory();
    let CertifiedKey { cert, key_pair } =
        generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("an address is a valid name");
    for (name, text) in [(CERTIFICATE, cert.pem()), (KEY, key_pair.serialize_pem())] {
        fs::write(folder.path().join(name), text).expect("the folder is writable");
    }
    folder
}

/// The folder of a member's data in its own.
const DATA: &str = "data";

/// The files of [`certificates`].
pub const CERTIFICATE: &str = "cert.pem";
/// The other one.
pub const KEY: &str = "key.pem";
