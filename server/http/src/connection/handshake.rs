//! The TLS handshake with a client.
//!
//! The port also takes plain HTTP, for probes. All other plain requests get an error that names the cause.

use std::io;

use tokio::net::TcpStream;
use tokio_util::either::Either;
use trandb_security::tls::{ClientTls, MaybeTlsStream};

/// The first byte of a TLS connection: the content type of a handshake record.
const TLS_HANDSHAKE: u8 = 22;

/// The protection that the server requires and a connection lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    Tls,
    ClientCertificate,
}

/// Returns whether the client has chosen HTTP/2.
pub(super) fn is_http2(stream: &MaybeTlsStream) -> bool {
    matches!(stream, Either::Right(tls) if tls.get_ref().1.alpn_protocol() == Some(b"h2"))
}

/// Makes the kernel drop the unsent bytes when the socket closes.
pub(super) fn reset_on_close(stream: &MaybeTlsStream) {
    let _ = match stream {
        Either::Left(socket) => socket.set_zero_linger(),
        Either::Right(tls) => tls.get_ref().0.set_zero_linger(),
    };
}

/// Runs the handshake, if the client begins one.
pub(super) async fn accept(
    stream: TcpStream,
    tls: &ClientTls,
) -> io::Result<(MaybeTlsStream, Option<Missing>)> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [TLS_HANDSHAKE] {
        return Ok((Either::Left(stream), Some(Missing::Tls)));
    }
    let stream = Box::pin(tls.acceptor().accept(stream)).await?;
    let lacks_certificate = tls.is_mutual() && stream.get_ref().1.peer_certificates().is_none();
    Ok((
        Either::Right(Box::new(stream.into())),
        lacks_certificate.then_some(Missing::ClientCertificate),
    ))
}
