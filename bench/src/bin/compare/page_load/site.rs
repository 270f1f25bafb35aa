//! The application's web server, for its page, its bundle and the control page.

use std::{
    fs,
    io::{self, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    sync::{Arc, mpsc::SyncSender},
    thread,
};

use rollcall_io::crypto;
use tokio_rustls::rustls::{
    NamedGroup, ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use crate::{
    http::read_head,
    payload::after,
    plan::{Result, System},
};

pub(super) struct Site {
    pub(super) system: System,
    pub(super) page: String,
    pub(super) control_page: String,
    /// The directory that has the folder `assets`, if the page is bundled.
    pub(super) bundle: PathBuf,
    /// Receives the query string of each request for the control page.
    pub(super) reports: SyncSender<String>,
}

impl Site {
    /// Serves with the certificate of the server under test, which is in `directory`.
    pub(super) fn start(self, listener: TcpListener, directory: &Path) -> Result {
        let tls = tls(directory)?;
        let site = Arc::new(self);

        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let site = Arc::clone(&site);
                let connection =
                    ServerConnection::new(Arc::clone(&tls)).expect("the settings are valid");
                thread::spawn(move || site.serve(StreamOwned::new(connection, stream)));
            }
        });
        Ok(())
    }

    /// Responds to requests until the connection ends.
    fn serve(&self, stream: StreamOwned<ServerConnection, TcpStream>) -> io::Result<()> {
        stream.sock.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);

        loop {
            let head = read_head(&mut stream)?;
            let (headers, body) = self.respond(head.split(' ').nth(1).unwrap_or_default())?;
            let head =
                format!("HTTP/1.1 200 OK\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
            stream.get_mut().flush()?;
        }
    }

    /// The headers and the body for a request target.
    fn respond(&self, target: &str) -> io::Result<(String, Vec<u8>)> {
        if let Some(name) = target.strip_prefix("/assets/").filter(|name| !name.contains('/')) {
            return self.asset(name);
        }

        let page = after(target.as_bytes(), "/control?").map_or(&self.page, |query| {
            let _ = self.reports.try_send(String::from_utf8_lossy(query).replace("%20", " "));
            &self.control_page
        });
        Ok(("Content-Type: text/html\r\nCache-Control: no-store".to_owned(), page.clone().into()))
    }

    fn asset(&self, name: &str) -> io::Result<(String, Vec<u8>)> {
        let is_module = name.ends_with(".wasm");
        let kind = if is_module { "application/wasm" } else { "text/javascript" };
        let headers = format!("Content-Type: {kind}\r\nCache-Control: max-age=31536000, immutable");
        let assets = self.bundle.join("assets");

        if is_module && self.system == System::RollcallUncompressed {
            return Ok((headers, fs::read(assets.join(name))?));
        }
        Ok((headers + "\r\nContent-Encoding: br", fs::read(assets.join(format!("{name}.br")))?))
    }
}

fn tls(directory: &Path) -> Result<Arc<ServerConfig>> {
    let chain = vec![CertificateDer::from_pem_file(directory.join("cert.pem"))?];
    let key = PrivateKeyDer::from_pem_file(directory.join("key.pem"))?;

    // Like a usual web server, accept a key share that Chromium sends, without another round trip.
    let mut provider = crypto::provider();
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);

    let builder = ServerConfig::builder_with_provider(provider.into());
    let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
    Ok(Arc::new(builder.with_single_cert(chain, key)?))
}
