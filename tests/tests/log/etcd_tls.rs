//! The TLS handshakes of the etcd client, as a server sees them.

use std::sync::Arc;

use rollcall_io::{crypto, pem};
use rollcall_log_store::{Settings, open};
use rollcall_tests::{
    etcd::{CERTIFICATE, KEY, certificates},
    wire::within,
};
use tokio::{
    io::{AsyncWriteExt as _, copy, sink},
    net::TcpListener,
};
use tokio_rustls::{TlsAcceptor, rustls::HandshakeKind};

/// A resumed session would skip a changed CA file or client certificate.
#[tokio::test]
async fn a_reconnection_resumes_no_session() {
    let folder = certificates();
    let ca = folder.path().join(CERTIFICATE);
    let key = pem::private_key(&folder.path().join(KEY)).unwrap();
    let builder = crypto::server_builder().with_no_client_auth();
    let mut config = builder.with_single_cert(pem::certificates(&ca).unwrap(), key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("etcds://{}/it", listener.local_addr().unwrap());
    let settings = Settings { ca: Some(ca), ..Settings::new(address.parse().unwrap()) };
    let serve = async {
        for _ in 0..2 {
            let (socket, _) = listener.accept().await.unwrap();
            let mut stream = acceptor.accept(socket).await.unwrap();
            assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
            // The client reads its session tickets before the end of the stream.
            let _ = stream.shutdown().await;
            let _ = copy(&mut stream, &mut sink()).await;
        }
    };

    tokio::select! {
        biased;
        () = within("two handshakes", serve) => {}
        _ = async { (open(settings, vec![]).await, std::future::pending::<()>().await) } => {}
    }
}
