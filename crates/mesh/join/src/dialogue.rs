//! Sends and receives the messages of [`sinew_access::introduction`], within limits of size and time.

use std::io;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_access::introduction::{Hello, realm_proof};
use sinew_access::{MAX_MESSAGE_BYTES, Realm};
use sinew_overlay::Introduction;
use sinew_wire::PeerId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The time for a whole introduction, which may contain the list.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The largest message that needs no permit. Only a list is larger.
const SMALL_BYTES: usize = 16 << 10;

/// The time for the first two messages, and for the end of the stream.
const SHORT_TIMEOUT: Duration = Duration::from_secs(8);

/// The first two steps. Returns the other end's hello.
pub async fn open(with: &mut Introduction, realm: &Realm, own: PeerId, hello: &Hello) -> io::Result<Hello> {
    let peer = with.peer;
    let opening = async {
        let proof: String = exchange(with, &realm_proof(realm, own, peer), None).await?;
        if proof != realm_proof(realm, peer, own) {
            return Err(io::Error::other("it belongs to another realm"));
        }
        exchange(with, hello, None).await
    };
    timeout(SHORT_TIMEOUT, opening).await?
}

/// Writes and reads at once, because both ends may send more than the stream buffers.
pub async fn exchange<T: Serialize + DeserializeOwned>(
    with: &mut Introduction,
    ours: &T,
    large: Option<&Semaphore>,
) -> io::Result<T> {
    let (mut reader, mut writer) = tokio::io::split(&mut with.stream);
    let ((), theirs) = tokio::try_join!(send(&mut writer, ours), receive(&mut reader, large))?;
    Ok(theirs)
}

/// Writes one message, after its length.
pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let body = serde_json::to_vec(message)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;

    stream.write_all(&[&length.to_be_bytes()[..], &body].concat()).await?;
    stream.flush().await
}

/// A large message waits for a permit of `large`, and is refused without one.
pub async fn receive<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    large: Option<&Semaphore>,
) -> io::Result<T> {
    let length = stream.read_u32().await?;
    let _permit = match (length as usize, large) {
        (..=SMALL_BYTES, _) => None,
        (..=MAX_MESSAGE_BYTES, Some(permits)) => permits.acquire().await.ok(),
        _ => return Err(io::Error::other(format!("a message of {length} bytes is too large"))),
    };

    let mut body = Vec::new();
    stream.take(length.into()).read_to_end(&mut body).await?;
    Ok(serde_json::from_slice(&body)?)
}

/// Waits until the other end has read everything. A refused connection is closed next, and would lose the reason.
pub async fn close(with: &mut Introduction) {
    let closing = async {
        with.stream.shutdown().await?;
        with.stream.read_u8().await
    };
    let _ended = timeout(SHORT_TIMEOUT, closing).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_message_needs_a_permit() {
        let mut bytes = Vec::new();
        send(&mut bytes, &"a".repeat(SMALL_BYTES)).await.unwrap();
        let permits = Semaphore::new(1);

        assert!(receive::<String>(&mut &bytes[..], None).await.unwrap_err().to_string().contains("too large"));
        assert_eq!(receive::<String>(&mut &bytes[..], Some(&permits)).await.unwrap().len(), SMALL_BYTES);

        let endless = receive::<String>(&mut &[0xff; 4][..], Some(&permits)).await;
        assert!(endless.unwrap_err().to_string().contains("too large"));
    }
}
