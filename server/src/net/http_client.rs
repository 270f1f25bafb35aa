//! Outbound HTTP/1.1 requests to a configured URL, bounded in time and size.
//!
//! Follows no redirects and uses no proxy. Retry policy is the caller's.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::http::{request, uri::Authority};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, crypto};

/// An `http` or `https` URL. It is displayed without its query, which may hold a secret.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Url {
    is_tls: bool,
    authority: Authority,
    /// The path and query.
    target: String,
}

impl Url {
    /// Parses and validates a URL.
    ///
    /// # Errors
    /// The cause and the fix. The URL is omitted because it may hold a secret.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let invalid =
            |cause: &str| format!("invalid URL: {cause}; expected https://HOST[:PORT]/PATH");
        let uri = text.trim().parse::<Uri>().map_err(|error| invalid(&error.to_string()))?;
        let is_tls = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(invalid("the scheme is neither https nor http")),
        };
        let authority = uri.authority().filter(|it| !it.host().is_empty());
        let authority = authority.ok_or_else(|| invalid("the host is missing"))?.clone();
        if authority.as_str().contains('@') {
            return Err(invalid("a user name or password is not supported"));
        }
        if authority.as_str() != authority.host() && authority.port_u16().unwrap_or(0) == 0 {
            return Err(invalid("the port is not between 1 and 65535"));
        }
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self { is_tls, authority, target: format!("{}{query}", uri.path()) })
    }

    /// Whether requests would leave this machine unencrypted.
    pub(crate) fn is_plaintext_to_remote_host(&self) -> bool {
        let is_loopback = self.host().parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        !(self.is_tls || is_loopback || self.host().eq_ignore_ascii_case("localhost"))
    }

    fn host(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        let path = self.target.split('?').next().unwrap_or_default();
        write!(f, "{scheme}://{}{path}", self.authority)
    }
}

impl fmt::Debug for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Sends one request at a time to one URL. Cancelling a request closes its connection.
pub(crate) struct HttpClient {
    url: Url,
    timeout: Duration,
    idle: Option<Connection>,
}

impl HttpClient {
    /// `timeout` covers a whole request, from name resolution to the response.
    pub(crate) const fn new(url: Url, timeout: Duration) -> Self {
        Self { url, timeout, idle: None }
    }

    /// Downloads a JSON document.
    ///
    /// # Errors
    /// The request failed or timed out, the status is not 200, or the body exceeds `max_bytes`.
    pub(crate) async fn get(&mut self, max_bytes: usize) -> io::Result<Bytes> {
        let request = self.request(Method::GET).header(ACCEPT, "application/json, */*");
        let request = request.body(Full::default()).map_err(io::Error::other)?;
        within(self.timeout, async {
            let (_connection, response) = self.send(request).await?;
            match response.status() {
                StatusCode::OK => read_body(response, max_bytes).await,
                status if status.is_redirection() => Err(io::Error::other(format!(
                    "HTTP status {status}; redirects are not followed, so configure the final URL"
                ))),
                status => Err(io::Error::other(format!("HTTP status {status}"))),
            }
        })
        .await
    }

    /// Posts `body` and keeps the connection for the next request. The server may receive the request twice.
    ///
    /// # Errors
    /// No response arrived in time.
    pub(crate) async fn post(&mut self, headers: HeaderMap, body: Bytes) -> io::Result<StatusCode> {
        let request = self.request(Method::POST).body(Full::new(body));
        let mut request = request.map_err(io::Error::other)?;
        request.headers_mut().extend(headers);
        let (connection, response) = within(self.timeout, self.send(request)).await?;
        let status = response.status();
        if within(DISCARD_TIMEOUT, read_body(response, BUFFER_BYTES)).await.is_ok() {
            self.idle = Some(connection);
        }
        Ok(status)
    }

    fn request(&self, method: Method) -> request::Builder {
        let request = Request::builder().method(method).uri(&self.url.target);
        request.header(HOST, self.url.authority.as_str()).header(USER_AGENT, AGENT)
    }

    async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> io::Result<(Connection, Response<Incoming>)> {
        // Retry on a new connection if the idle one fails, because a server may close it just as it is reused.
        if let Some(mut connection) = self.idle.take()
            && let Ok(response) = connection.send(request.clone()).await
        {
            return Ok((connection, response));
        }
        let mut connection = Connection::open(&self.url).await?;
        let response = connection.send(request).await.map_err(io::Error::other)?;
        Ok((connection, response))
    }
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The task that drives the socket. Dropping it closes the connection.
    _driver: JoinSet<hyper::Result<()>>,
}

impl Connection {
    async fn open(url: &Url) -> io::Result<Self> {
        let port = url.authority.port_u16().unwrap_or(if url.is_tls { 443 } else { 80 });
        let stream = TcpStream::connect((url.host(), port)).await?;
        stream.set_nodelay(true)?;
        if !url.is_tls {
            return Self::start(stream).await;
        }
        let name = ServerName::try_from(url.host().to_owned()).map_err(io::Error::other)?;
        let tls = TLS.get_or_try_init(async || spawn_blocking(tls_connector).await?).await?;
        Self::start(tls.connect(name, stream).await.map_err(explain_tls)?).await
    }

    async fn start(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<Self> {
        let mut builder = http1::Builder::new();
        let handshake = builder.max_buf_size(BUFFER_BYTES).handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Self { sender, _driver: driver })
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        self.sender.ready().await?;
        self.sender.send_request(request).await
    }
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {limit:?}"));
    timeout(limit, work).await.map_err(timed_out)?
}

async fn read_body(response: Response<Incoming>, max_bytes: usize) -> io::Result<Bytes> {
    match Limited::new(response.into_body(), max_bytes).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(io::Error::other(format!("the response exceeds {max_bytes} bytes")))
        }
        Err(error) => Err(io::Error::other(error)),
    }
}

fn tls_connector() -> io::Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    if roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs).0 == 0 {
        return Err(io::Error::other(
            "no CA certificates found; install ca-certificates, or set SSL_CERT_FILE to a PEM file",
        ));
    }
    let config = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config).into())
}

fn explain_tls(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => io::Error::other("the certificate is not trusted; set SSL_CERT_FILE to its CA"),
        _ => error,
    }
}

static TLS: OnceCell<TlsConnector> = OnceCell::const_new();

const AGENT: &str = concat!("rollcall/", env!("CARGO_PKG_VERSION"));
/// Limit of a response's head, and of a body that is read only to reuse the connection.
const BUFFER_BYTES: usize = 64 * 1024;
/// How long to wait for a response body that is read only to reuse the connection.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_validated_and_never_reveal_secrets() {
        let url = Url::parse("https://id.example?key=hunter2").unwrap();
        assert_eq!((&*url.to_string(), &*url.target), ("https://id.example/", "/?key=hunter2"));
        for text in ["", "a/b", "ftp://a", "https://", "https://u:hunter2@a", "http://a:99999"] {
            assert!(!Url::parse(text).unwrap_err().contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn only_loopback_hosts_count_as_local() {
        let is_exposed = |text| Url::parse(text).unwrap().is_plaintext_to_remote_host();
        for text in ["http://127.0.0.1:1", "http://[::1]", "HTTP://Localhost", "https://a.example"]
        {
            assert!(!is_exposed(text), "{text}");
        }
        for text in ["http://192.0.2.1", "http://localhost.example", "http://127.0.0.1.example"] {
            assert!(is_exposed(text), "{text}");
        }
    }
}
