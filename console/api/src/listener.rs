//! The HTTP port's listener: plain TCP is allowed on loopback, and TLS is required elsewhere.

use axum::serve::Listener;
use shardline_admin::exit::{ExitReason, Failure};
use shardline_base::chain;
use std::{fs, io, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// Maximum number of concurrent TLS handshakes.
const HANDSHAKES_MAX: usize = 256;
/// Timeout of a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Delay before retrying a failed `accept`, as when file descriptors run out.
const PAUSE: Duration = Duration::from_secs(1);

/// Paths of the HTTP port's TLS certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminTls {
    /// The certificate chain (PEM).
    pub certificate: PathBuf,
    /// The private key (PEM).
    pub key: PathBuf,
}

/// A bound listener for the HTTP port.
pub enum AdminListener {
    /// Plain TCP, on loopback only.
    Plain(TcpListener),
    /// TLS, on any address.
    Tls(TcpListener, TlsAcceptor),
}

impl AdminListener {
    /// Returns whether connections are encrypted.
    pub fn has_tls(&self) -> bool {
        match self {
            AdminListener::Plain(_) => false,
            AdminListener::Tls(..) => true,
        }
    }
}

/// Binds the HTTP port.
///
/// # Errors
/// The address is in use, or it is not a loopback address and there is no certificate.
pub async fn listen(address: SocketAddr, tls: Option<&AdminTls>) -> Result<AdminListener, Failure> {
    let acceptor = tls.map(acceptor).transpose()?;
    if acceptor.is_none() && !address.ip().is_loopback() {
        let message = format!(
            "cannot listen on {address}: a non-loopback address requires a TLS certificate"
        );
        return Err(Failure::new(ExitReason::Usage, message)
            .hint("pass --admin-tls-cert and --admin-tls-key, or listen on 127.0.0.1"));
    }
    let listener = TcpListener::bind(address).await.map_err(|error| {
        let holder = shardline_local::ports::holder(address.port());
        let holder =
            holder.map_or_else(String::new, |holder| format!("; the port is in use by {holder}"));
        Failure::new(ExitReason::Failed, format!("cannot listen on {address}: {error}{holder}"))
    })?;
    Ok(match acceptor {
        Some(acceptor) => AdminListener::Tls(listener, acceptor),
        None => AdminListener::Plain(listener),
    })
}

fn acceptor(tls: &AdminTls) -> Result<TlsAcceptor, Failure> {
    let read = |path: &PathBuf| {
        fs::read(path).map_err(|error| {
            Failure::new(ExitReason::Usage, format!("cannot read {}: {error}", path.display()))
        })
    };
    let (chain_pem, key_pem) = (read(&tls.certificate)?, read(&tls.key)?);
    let config =
        shardline_wire::tls::server_config(&chain_pem, &key_pem, None).map_err(|error| {
            let path = tls.certificate.display();
            Failure::new(
                ExitReason::Usage,
                format!("cannot load the certificate {path}: {}", chain(&error)),
            )
        })?;
    Ok(TlsAcceptor::from(config))
}

/// Yields connections that have completed the TLS handshake. A slow one does not block others.
pub struct TlsListener {
    address: SocketAddr,
    ready: mpsc::Receiver<(TlsStream<TcpStream>, SocketAddr)>,
}

impl TlsListener {
    /// Starts accepting connections until the listener is dropped.
    ///
    /// # Errors
    /// The socket's local address cannot be determined.
    pub fn new(listener: TcpListener, acceptor: TlsAcceptor) -> io::Result<Self> {
        let (sender, ready) = mpsc::channel(1);
        let address = listener.local_addr()?;
        tokio::spawn(accept(listener, acceptor, sender));
        Ok(Self { address, ready })
    }
}

async fn accept(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    sender: mpsc::Sender<(TlsStream<TcpStream>, SocketAddr)>,
) {
    let turns = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Ok(turn) = turns.clone().acquire_owned().await {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = sender.closed() => return,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the HTTP port");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        let (acceptor, sender) = (acceptor.clone(), sender.clone());
        tokio::spawn(async move {
            let _turn = turn;
            match tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await {
                // The listener may have been dropped.
                Ok(Ok(stream)) => drop(sender.send((stream, from)).await),
                Ok(Err(error)) => tracing::debug!(%from, %error, "TLS handshake failed"),
                Err(_) => tracing::debug!(%from, "TLS handshake timed out"),
            }
        });
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.ready.recv().await {
            Some(accepted) => accepted,
            // The accept task ends only after this listener is dropped.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(self.address)
    }
}
