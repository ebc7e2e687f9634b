//! Opens a connection: TCP, the TLS handshake, the login and the choice of database.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use quorate_client_core::{AttemptEnd, Mode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::mode_command;
use crate::Endpoint;
use crate::resp::{self, Reply};

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

pub(super) type Socket = Pin<Box<dyn Duplex>>;

/// Why there is no connection.
#[derive(Clone, Debug)]
pub(super) enum NotOpened {
    /// Another attempt may succeed.
    Failed(String),
    /// The login or the URL is wrong, so retrying is pointless. This error becomes the command's reply.
    Refused(String),
}

impl From<io::Error> for NotOpened {
    fn from(error: io::Error) -> Self {
        Self::Failed(quorate_tls::explain(error).to_string())
    }
}

impl From<NotOpened> for AttemptEnd {
    fn from(not_opened: NotOpened) -> Self {
        match not_opened {
            NotOpened::Failed(why) => Self::NotSent(why),
            NotOpened::Refused(text) => Self::Reply(Reply::Error(text)),
        }
    }
}

/// Connects, logs in and selects the database. These steps are not pipelined with commands: if the node refused one,
/// the commands would run as the default user or in database 0.
pub(super) async fn open(
    addr: &str,
    resolved: &[SocketAddr],
    common: &Endpoint,
) -> Result<Socket, NotOpened> {
    let stream = TcpStream::connect(resolved).await?;
    stream.set_nodelay(true)?;
    let mut socket: Socket = match common.credentials.tls.clone() {
        Some(files) => {
            let config = tokio::task::spawn_blocking(move || files.load())
                .await
                .map_err(io::Error::other)??;
            Box::pin(
                TlsConnector::from(config)
                    .connect(quorate_tls::server_name(addr)?, stream)
                    .await?,
            )
        }
        None => Box::pin(stream),
    };
    if let Some(login) = &common.credentials.login {
        ask(&mut socket, &login.command(), "the login").await?;
    }
    if common.database > 0 {
        // Cluster mode has no other databases, as in Redis, so the node is asked to forward what it does not lead.
        let (number, what) = (
            common.database.to_string(),
            format!("database {}", common.database),
        );
        ask(&mut socket, mode_command(Mode::Proxy), &what).await?;
        ask(&mut socket, &[b"SELECT", number.as_bytes()], &what).await?;
    }
    Ok(socket)
}

async fn ask(socket: &mut Socket, command: &[&[u8]], what: &str) -> Result<(), NotOpened> {
    let (mut out, mut input) = (Vec::new(), Vec::new());
    resp::encode(&mut out, command);
    socket.write_all(&out).await?;
    socket.flush().await?;
    loop {
        return match resp::decode(&input) {
            Ok(Some((Reply::Error(why), _))) => Err(match why.split(' ').next() {
                Some("NOAUTH" | "NOPERM" | "WRONGPASS") => NotOpened::Refused(why),
                _ => NotOpened::Failed(format!("{what} was refused: {why}")),
            }),
            Ok(Some(_)) => Ok(()),
            Ok(None) if socket.read_buf(&mut input).await? > 0 => continue,
            Ok(None) => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            Err(_) => Err(NotOpened::Failed("the answer is not RESP".to_owned())),
        };
    }
}
