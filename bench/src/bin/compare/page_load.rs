//! Measures the time from a navigation until the page shows a room's history, and until it can send, in Chromium behind
//! a slow link.
//!
//! The page comes from an application's own origin, and its client library and WebSocket from the server under test.
//! Both origins use TLS and are behind the link, and the page contains the user's token.
//!
//! Chromium needs no driver: the page reports its result by navigating to a control page, which is not behind the
//! link, and which starts the next visit.

use std::{
    fs,
    io::{self, BufReader, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::{
        Arc,
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::digest::{SHA256, digest};
use rollcall_io::crypto;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tokio_rustls::rustls::{
    ClientConnection, ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use crate::{
    http::{publish_request, read_head},
    payload::{HISTORY, after, history, number},
    plan::{Contestant, Metric, Plan, Result, Sample, System},
    programs,
    servers::{Servers, command},
    slow_line::SlowLine,
};

pub(crate) struct PageLoad {
    _servers: Servers,
    directory: PathBuf,
    /// The link's entrances, each with the address that it leads to. They keep their ports, which are part of the
    /// browser's cache keys.
    entrances: [(TcpListener, SocketAddr); 2],
    control_url: String,
    /// The query string of each request for the control page.
    reports: Receiver<String>,
}

impl PageLoad {
    pub(crate) fn start(plan: &Plan, servers: Servers, directory: &Path) -> Result<Self> {
        let issuer = servers.issuer.as_ref().expect("the workload has tokens");
        if plan.system != System::SocketIo {
            publish_history(&servers, &issuer.sign_with("app", &json!({ "publish": ["*"] })))?;
        }
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let (site, to_site, to_server) = (listen()?, listen()?, listen()?);
        let (site_address, server) = (site.local_addr()?, to_server.local_addr()?);
        // `localhost` is a different site than 127.0.0.1, so the control page shares no renderer with the visits.
        let control_url = format!("https://localhost:{}/control", site_address.port());
        let page = page(plan.system, server, &issuer.sign(USER), &control_url);
        let pages = [page, control_page(to_site.local_addr()?)];
        let tls = site_tls(directory)?;
        let (sender, reports) = mpsc::sync_channel(4);
        thread::spawn(move || {
            for stream in site.incoming().flatten() {
                let (pages, sender) = (pages.clone(), sender.clone());
                let connection =
                    ServerConnection::new(Arc::clone(&tls)).expect("the settings are valid");
                thread::spawn(move || {
                    respond(StreamOwned::new(connection, stream), &pages, &sender)
                });
            }
        });
        let entrances =
            [(to_site, site_address), (to_server, (Ipv4Addr::LOCALHOST, servers.ports[0]).into())];
        let directory = directory.to_owned();
        Ok(Self { _servers: servers, directory, entrances, control_url, reports })
    }

    /// Runs the link until the page reports. Stopping the link closes its connections, so the next visit reuses none.
    fn visit(&self) -> Result<Visit> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let _context = runtime.enter();
        let line = SlowLine::new(ROUND_TRIP, BYTES_PER_S);
        for (listener, target) in &self.entrances {
            line.serve(listener.try_clone()?, *target, ROUND_TRIP);
        }
        let report = self.report("the page did not join its room")?;
        let millis = |name| {
            let millis = after(report.as_bytes(), name).and_then(number);
            millis.map(|it| it as f64).ok_or_else(|| format!("the page failed: {report}"))
        };
        Ok(Visit {
            shown_ms: millis("shown=")?,
            joined_ms: millis("joined=")?,
            downloaded_kb: line.downloaded() as f64 / 1e3,
        })
    }

    fn report(&self, failure: &str) -> Result<String> {
        Ok(self.reports.recv_timeout(TIMEOUT).map_err(|_| format!("{failure} in {TIMEOUT:?}"))?)
    }
}

impl Contestant for PageLoad {
    fn turn(&mut self) -> Result<Sample> {
        let profile = tempfile::tempdir_in(&self.directory)?;
        let mut chromium = command(&programs::chromium()?, FLAGS);
        chromium.arg(format!("--user-data-dir={}", profile.path().display()));
        chromium.arg(trust_flag(&self.directory)?);
        chromium.args([LOOPBACK_ONLY, &format!("{}?start", self.control_url)]);
        chromium.env("HOME", profile.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let _browser = Browser(chromium.spawn()?);
        self.report("Chromium did not start")?;
        let first = self.visit()?;
        let next = self.visit()?;
        Ok(Sample::from([
            (Metric::FirstMessages, first.shown_ms),
            (Metric::FirstVisit, first.joined_ms),
            (Metric::NextVisit, next.joined_ms),
            (Metric::FirstDownload, first.downloaded_kb),
            (Metric::NextDownload, next.downloaded_kb),
        ]))
    }
}

struct Visit {
    shown_ms: f64,
    joined_ms: f64,
    downloaded_kb: f64,
}

struct Browser(Child);

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

/// The application's origin uses the certificate of the server under test.
fn site_tls(directory: &Path) -> Result<Arc<ServerConfig>> {
    let chain = vec![CertificateDer::from_pem_file(directory.join("cert.pem"))?];
    let key = PrivateKeyDer::from_pem_file(directory.join("key.pem"))?;
    Ok(Arc::new(crypto::server_builder().with_no_client_auth().with_single_cert(chain, key)?))
}

/// Makes Chromium trust that certificate's key. If it only ignored certificate errors, it would cache no response.
fn trust_flag(directory: &Path) -> Result<String> {
    let key = rcgen::KeyPair::from_pem(&fs::read_to_string(directory.join("key.pem"))?)?;
    let hash = STANDARD.encode(digest(&SHA256, &key.public_key_der()));
    Ok(format!("--ignore-certificate-errors-spki-list={hash}"))
}

fn publish_history(servers: &Servers, token: &str) -> Result {
    let port = servers.ports[0];
    let tls = servers.tls.clone().expect("the workload has TLS");
    let connection = ClientConnection::new(tls, Ipv4Addr::LOCALHOST.into())?;
    let mut stream = StreamOwned::new(connection, TcpStream::connect((Ipv4Addr::LOCALHOST, port))?);
    let authorization = format!("Authorization: Bearer {token}\r\n");
    let body = json!({ "messages": history() }).to_string();
    stream.write_all(publish_request(port, &authorization, &body).as_bytes())?;
    let head = read_head(&mut BufReader::new(stream))?;
    if !head.starts_with("HTTP/1.1 200") {
        return Err(format!("publishing the history failed: {head:?}").into());
    }
    Ok(())
}

/// The guide's inline script, and one that shows its messages.
fn early_join(server: SocketAddr) -> String {
    let script = include_str!("../../../../docs/guides/early-join-script.txt");
    let options = format!(
        r#"{{ server: "wss://{server}/ws", token, room: "general", as: name, history: {HISTORY} }}"#
    );
    script.replace("OPTIONS", &options)
        + "<script>rollcallEarly.messages.then((messages) => messages && show(messages));</script>"
}

/// A page that joins a room as the product's documentation shows, and reports the time since its navigation began.
fn page(system: System, server: SocketAddr, token: &str, control_url: &str) -> String {
    let early =
        if system == System::RollcallEarlyJoin { early_join(server) } else { String::new() };
    let join = if system == System::SocketIo {
        format!(
            r#"import {{ io }} from "https://{server}/socket.io.esm.min.js";
            const socket = io("https://{server}", {{ auth: {{ token }} }});
            const {{ messages }} = await socket.emitWithAck("join", "general", name, true);"#
        )
    } else {
        format!(
            r#"import {{ Rollcall }} from "https://{server}/client/rollcall.js";
            const rollcall = await Rollcall.connect({{ servers: ["wss://{server}/ws"], token }});
            const room = await rollcall.join("general", {{ as: name, history: {HISTORY} }});
            const messages = [];
            while (messages.length < {HISTORY}) messages.push((await room.next()).value);"#
        )
    };
    format!(
        r#"<!doctype html><link rel="icon" href="data:,">
        <script>
        const name = "{USER}";
        const token = "{token}";
        const report = (query) => location.replace("{control_url}?" + query);
        addEventListener("error", (event) => report(event.message ?? "a script did not load"), true);
        const now = () => Math.round(performance.now());
        let shown;
        function show(messages) {{
          document.body.textContent = messages.map(({{ data }}) => data.text).join(" ");
          if (messages.length === {HISTORY}) shown ??= now();
        }}
        </script>{early}
        <script type="module">{join} show(messages); report("shown=" + shown + "&joined=" + now());</script>"#
    )
}

/// A page that starts a visit after a pause, in which the browser finishes its startup or the last visit.
fn control_page(site: SocketAddr) -> String {
    format!(
        r#"<!doctype html><link rel="icon" href="data:,">
        <script>setTimeout(() => location.replace("https://{site}/"), {PAUSE_MS});</script>"#
    )
}

/// Responds to one request, with the control page or else with the application's page.
fn respond(
    mut stream: StreamOwned<ServerConnection, TcpStream>,
    [page, control]: &[String; 2],
    reports: &SyncSender<String>,
) -> io::Result<()> {
    stream.sock.set_nodelay(true)?;
    let head = read_head(&mut BufReader::new(&mut stream))?;
    let target = head.split(' ').nth(1).unwrap_or_default();
    let query = after(target.as_bytes(), "/control?");
    let body = query.map_or(page, |query| {
        let _ = reports.try_send(String::from_utf8_lossy(query).replace("%20", " "));
        control
    });
    let headers = "Content-Type: text/html\r\nCache-Control: no-store\r\nConnection: close";
    let response =
        format!("HTTP/1.1 200 OK\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes())?;
    stream.flush()
}

const USER: &str = "ann";
const ROUND_TRIP: Duration = Duration::from_millis(150);
const BYTES_PER_S: u32 = 1_600_000 / 8;
const PAUSE_MS: u32 = 600;
const TIMEOUT: Duration = Duration::from_secs(40);
/// Flags for a headless Chromium without background services or toolbar renderers. It has no sandbox, because it may
/// run as root, and loads only these pages.
const FLAGS: &str = "--headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run --no-proxy-server \
    --disable-background-networking --disable-component-update --disable-sync --disable-breakpad --disable-extensions \
    --disable-features=InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxAimPopup,\
    WebUIOmniboxFullPopup,WebUIOmniboxPopup,WebUIReloadButton";
const LOOPBACK_ONLY: &str =
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1";
