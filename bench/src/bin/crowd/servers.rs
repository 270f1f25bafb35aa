//! Starts a system's servers with their default settings, and puts them through the events.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rollcall_tests::{
    etcd::{CERTIFICATE, KEY, certificates},
    foreign::Process,
    postgres::Postgres,
    random_client_id,
    server::{Server, StorageMode, bare_command, free_port},
    wire::settles,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::{Event, Options, Result, System};

pub(crate) struct Servers {
    pub(crate) system: System,
    /// The running Rollcall servers, the newest last.
    rollcall: Vec<Server>,
    killed: Option<Server>,
    flags: Vec<String>,
    /// The database of the gateways' log, and of the presence table.
    postgres: Option<Postgres>,
    has_table: bool,
    socket_io: Vec<Process>,
    redis: Option<Process>,
    certificates: Option<TempDir>,
}

impl Servers {
    pub(crate) async fn start(options: &Options, system: System) -> Result<Self> {
        let mut servers = Self {
            system,
            rollcall: Vec::new(),
            killed: None,
            flags: options.flags.clone(),
            postgres: None,
            has_table: options.presence_table && system != System::SocketIo,
            socket_io: Vec::new(),
            redis: None,
            certificates: options.tls.then(certificates),
        };
        if let Some(directory) = &servers.certificates {
            fs::write(directory.path().join(SECRET), random_client_id() + &random_client_id())?;
            let files = [("tls-cert", CERTIFICATE), ("tls-key", KEY), ("cluster-secret", SECRET)];
            for (flag, file) in files {
                servers.flags.push(format!("--{flag}={}", directory.path().join(file).display()));
            }
        }

        if system == System::Gateways || servers.has_table {
            servers.start_postgres().await?;
        }
        match system {
            System::Gateways => servers.start_gateways(options.servers).await,
            System::Cluster => servers.start_cluster(),
            System::SocketIo => servers.start_socket_io(options.servers).await?,
        }
        servers.await_ready().await;
        Ok(servers)
    }

    async fn start_postgres(&mut self) -> Result {
        let postgres = self.postgres.insert(Postgres::syncing(&[]).await);
        if self.system == System::Gateways {
            self.flags.push(format!("--store={}", postgres.address("crowd")));
        }

        if self.has_table {
            let schema = bare_command(Path::new("/")).args(["outbox", "sql"]).output()?;
            // psql would take a leading comment for an option.
            postgres.execute(&format!("\n{}", String::from_utf8(schema.stdout)?));
            self.flags.push(format!("--outbox-url={}", postgres.database()));
            self.flags.push("--outbox-presence=".to_owned());
        }
        Ok(())
    }

    async fn start_gateways(&mut self, count: u8) {
        for _ in 0..count {
            self.add_gateway().await;
        }
    }

    async fn add_gateway(&mut self) {
        let mut gateway = Server::begin_with_storage(1, StorageMode::OnDisk, self.flags.clone());
        gateway.listens().await;
        self.rollcall.push(gateway);
    }

    fn start_cluster(&mut self) {
        let members = [1, 2, 3].map(|id| (id, free_port()));
        let flags = members.map(|(id, port)| format!("--member={id}=ws://127.0.0.1:{port}/peer"));
        self.flags.extend(flags);

        let begin =
            |(id, port)| Server::begin_at(id, port, StorageMode::OnDisk, self.flags.clone());
        self.rollcall = members.map(begin).into();
    }

    async fn start_socket_io(&mut self, count: u8) -> Result {
        let packages = env::var_os("BENCH_PACKAGES").ok_or("run `cargo xtask bench crowd`")?;
        let port = free_port();
        let redis = self.redis.insert(Process::start(port, |_| {
            let mut command = Command::new("redis-server");
            command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
            command
        }));
        redis.listens().await;

        let redis = format!("redis://{}", redis.address());
        for _ in 0..count {
            let port = free_port();
            let mut command = Command::new("node");
            command.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
            command.env("NODE_PATH", &packages).env("NODE_ENV", "production");
            command.env("REDIS_URL", &redis).args([SOCKET_IO, &port.to_string()]);
            if let Some(directory) = &self.certificates {
                let path = |file| directory.path().join(file);
                command.env("TLS_CERT", path(CERTIFICATE)).env("TLS_KEY", path(KEY));
            }
            self.socket_io.push(Process::start(port, |_| command));
        }
        Ok(())
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        let addresses = self.rollcall.iter().map(Server::address);
        addresses.chain(self.socket_io.iter().map(Process::address)).map(|it| it.port()).collect()
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        self.ports().into_iter().map(|port| self.url(port)).collect()
    }

    fn url(&self, port: u16) -> String {
        let scheme = if self.certificates.is_some() { "wss" } else { "ws" };
        let path = match self.system {
            System::SocketIo => "/socket.io/?EIO=4&transport=websocket",
            System::Gateways | System::Cluster => "/ws",
        };
        format!("{scheme}://127.0.0.1:{port}{path}")
    }

    pub(crate) fn certificate(&self) -> Option<PathBuf> {
        self.certificates.as_ref().map(|directory| directory.path().join(CERTIFICATE))
    }

    pub(crate) fn presence_table(&self) -> Option<&Postgres> {
        self.postgres.as_ref().filter(|_| self.has_table)
    }

    /// The number of names in the directory.
    pub(crate) async fn online(&self) -> Result<usize> {
        let status = self.status(&self.rollcall[0]).await;
        Ok(serde_json::from_value(status["users"].clone())?)
    }

    /// A command of the CLI that asks the oldest server, and prints JSON.
    pub(crate) fn ask(&self, name: &str) -> Command {
        self.command(name, &self.rollcall[0])
    }

    fn command(&self, name: &str, server: &Server) -> Command {
        let mut command = bare_command(Path::new("/"));
        command.args([name, "--json", "--server", &self.url(server.address().port())]);
        command.args(self.certificate().map(|file| format!("--ca={}", file.display())));
        command
    }

    /// Restarts a killed server, unless the next event replaces it.
    pub(crate) async fn prepare(&mut self, event: Event) {
        if let Some(mut killed) = self.killed.take()
            && event != Event::Add
        {
            killed.begin_restart();
            self.rollcall.push(killed);
            self.await_ready().await;
        }
    }

    /// Runs an event, and returns when its last process has been started or killed.
    pub(crate) async fn apply(&mut self, event: Event, options: &Options) -> Result {
        match event {
            Event::Kill => self.kill_leader().await?,
            Event::Add => self.add_gateway().await,
            Event::Arrival | Event::Disconnect => {}
            Event::Rolling => self.restart_in_turn().await,
            Event::Outage => self.interrupt_store(Duration::from_secs(options.outage)).await,
            Event::Restart => self.restart_everything().await,
        }
        Ok(())
    }

    async fn kill_leader(&mut self) -> Result {
        let mut leader = None;
        for (index, server) in self.rollcall.iter().enumerate() {
            let status = self.status(server).await;
            if status["leader"] == status["node"] {
                leader = Some(index);
            }
        }

        let leader = self.rollcall.remove(leader.ok_or("no server is the leader")?);
        self.killed.insert(leader).kill9();
        Ok(())
    }

    async fn restart_in_turn(&mut self) {
        for index in 0..self.rollcall.len() {
            let server = &mut self.rollcall[index];
            server.terminate();
            server.exited().await;
            server.begin_restart();
            self.status(&self.rollcall[index]).await;
        }
    }

    async fn interrupt_store(&mut self, duration: Duration) {
        if let (System::Gateways, Some(postgres)) = (self.system, &mut self.postgres) {
            postgres.crash();
            tokio::time::sleep(duration).await;
            postgres.start_again().await;
        } else {
            let majority = &mut self.rollcall[1..];
            majority.iter_mut().for_each(Server::kill9);
            tokio::time::sleep(duration).await;
            majority.iter_mut().for_each(Server::begin_restart);
        }
    }

    async fn restart_everything(&mut self) {
        // An exit takes seconds under this load, in which the others would serve its users.
        self.rollcall.iter().for_each(Server::begin_kill);
        self.rollcall.iter_mut().for_each(Server::kill9);
        self.socket_io.iter_mut().for_each(Process::kill);

        if let Some(postgres) = &mut self.postgres {
            postgres.crash();
            postgres.start_again().await;
        }
        if let Some(redis) = &mut self.redis {
            redis.kill();
            redis.start_again();
            redis.listens().await;
        }

        self.rollcall.iter_mut().for_each(Server::begin_restart);
        self.socket_io.iter_mut().for_each(Process::start_again);
    }

    async fn await_ready(&self) {
        for server in &self.rollcall {
            self.status(server).await;
        }
        for server in &self.socket_io {
            server.listens().await;
        }
    }

    /// Waits until a server is ready, and returns its status.
    async fn status(&self, server: &Server) -> Value {
        let mut command = self.command("status", server);
        settles("the server is ready", async || {
            let output = command.output().map_err(|error| error.to_string())?;
            if !output.status.success() {
                return Err(format!("{output:?}\n{}", server.log()));
            }
            serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
        })
        .await
    }
}

const SECRET: &str = "cluster.secret";
const SOCKET_IO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bin/compare/socket-io.cjs");
