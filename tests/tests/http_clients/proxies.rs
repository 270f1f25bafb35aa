//! Starts reverse proxies on loopback, without root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rollcall_tests::{foreign::Process, program::optional_tool};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Program {
    /// The system's Caddy, which is 2.6 on Debian and Ubuntu.
    Caddy,
    /// A recent Caddy if micromamba could install it, and otherwise the system's.
    RecentCaddy,
    Haproxy,
    Nginx,
}

impl Program {
    /// Adds global settings to `site`, which must listen on `port`, and runs it.
    pub(crate) async fn start(self, port: u16, site: &str) -> Process {
        let arguments = match self {
            Self::Caddy | Self::RecentCaddy => "run --adapter caddyfile --config",
            Self::Haproxy => "-db -f",
            Self::Nginx => "-e stderr -p . -c",
        };
        let process = Process::start(port, |directory| {
            fs::write(directory.join("config"), self.config(site)).unwrap();
            self.command(arguments, directory)
        });
        process.listens().await;
        process
    }

    /// A command whose last argument is the configuration file in `directory`.
    pub(crate) fn command(self, arguments: &str, directory: &Path) -> Command {
        let mut command = Command::new(self.executable());
        command.args(arguments.split(' ')).arg(directory.join("config")).current_dir(directory);
        command.envs(["HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME"].map(|name| (name, directory)));
        command
    }

    /// The manual's configuration, changed to listen on loopback without TLS.
    pub(crate) fn documented(self, port: u16) -> String {
        let manual = include_str!("../../../docs/deployment/tls-and-reverse-proxy.md");
        let (_, rest) = manual.split_once(&format!("```{}", self.name())).expect("a block");
        let lines = rest.lines().skip(1).take_while(|line| *line != "```");
        let adapt = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["listen", "443", ..] => format!("listen 127.0.0.1:{port};"),
            ["bind", ..] => format!("bind 127.0.0.1:{port}"),
            ["rollcall.example", "{"] => format!("http://127.0.0.1:{port} {{\nbind 127.0.0.1"),
            ["ssl_certificate" | "ssl_certificate_key", _] => String::new(),
            ["stream_close_delay", _] if !self.has_close_delay() => String::new(),
            _ => line.to_owned(),
        };
        lines.map(adapt).collect::<Vec<_>>().join("\n")
    }

    /// Whether this Caddy has version 2.7 or later.
    pub(crate) fn has_close_delay(self) -> bool {
        let output = Command::new(self.executable()).arg("version").output().expect("Caddy runs");
        let version = String::from_utf8_lossy(&output.stdout);
        let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
        minor.expect("a version of Caddy 2") >= 7
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Caddy | Self::RecentCaddy => "caddy",
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }

    fn executable(self) -> PathBuf {
        if self == Self::RecentCaddy {
            return optional_tool("caddy", "caddy");
        }
        // Debian installs servers outside the `PATH` of ordinary users.
        let debian = Path::new("/usr/sbin").join(self.name());
        if debian.exists() { debian } else { self.name().into() }
    }

    fn config(self, site: &str) -> String {
        match self {
            Self::Caddy | Self::RecentCaddy => format!("{{\nadmin unix/admin.sock\n}}\n{site}\n"),
            Self::Haproxy => format!("global\n nbthread 1\n maxconn 128\n{site}\n"),
            Self::Nginx => format!(
                "daemon off; master_process off; pid nginx.pid; events {{}}
                http {{
                    access_log off;
                    client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
                    {site}
                }}"
            ),
        }
    }
}
