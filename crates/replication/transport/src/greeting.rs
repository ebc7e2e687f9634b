//! The handshake's messages (hello, accept, refuse) and their encoding.
//!
//! Their prefix and the fields of version 1 never change. Later versions may append fields, which older readers ignore.
//! So even two builds without a common protocol version can tell each other why they cannot connect.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use bytes::{Buf, BufMut, TryGetError};
use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};

use crate::Channel;

/// The oldest protocol version that this build speaks. A cluster that has switched to a newer one refuses it
/// ([`Peers::speak_from`](crate::Peers::speak_from)).
pub const PROTOCOL_VERSION_MIN: u16 = quorate_proto::CLUSTER_VERSION_MIN;
/// The newest protocol version that this build speaks. It also tells other nodes which cluster versions this build
/// supports.
pub const PROTOCOL_VERSION_MAX: u16 = quorate_proto::CLUSTER_VERSION_MAX;

/// The reply of a node that requires TLS to a plaintext connection: TLS's `handshake_failure` alert.
pub(crate) const TLS_REQUIRED: &[u8] = &[0x15, 3, 3, 0, 2, 2, 40];

pub(crate) const MAGIC: [u8; 4] = *b"QRTP";
/// Magic, kind, versions, length of the body, checksum of those and the body.
const PREFIX_BYTES: usize = 17;
/// The offset of the checksum in the prefix.
const CRC_AT: usize = 13;
/// Enough for three addresses and whatever later versions append.
const BODY_BYTES_MAX: usize = 8 << 10;
/// The longest address. Three of them and the fixed fields stay well below [`BODY_BYTES_MAX`].
pub(crate) const ADDRESS_BYTES_MAX: usize = 1024;

const KIND_HELLO: u8 = 1;
const KIND_ACCEPT: u8 = 2;
const KIND_REFUSE: u8 = 3;

const CHANNEL_RAFT: u8 = 1;
const CHANNEL_BULK: u8 = 2;

/// A message of the handshake, with the range of versions that its sender speaks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Greeting {
    pub(crate) versions: (u16, u16),
    pub(crate) body: GreetingBody,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum GreetingBody {
    /// The sender's identity. Both sides send one, the dialing side first.
    Hello(Hello),
    /// The dialing side accepts the other's hello. Frames follow.
    Accept,
    /// A refusal with its reason. The sender closes the connection.
    Refuse(Refusal),
}

/// The identity and addresses of one side.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    pub(crate) identity: Identity,
    pub(crate) process: u64,
    /// The store that the dialing side wants to reach; in the answer, the store that is answered.
    pub(crate) target: StoreId,
    pub(crate) channel: Channel,
    pub(crate) client_address: String,
    pub(crate) http_address: String,
    /// The address on which the sender listens for peers. Empty if it advertises none.
    pub(crate) peer_address: String,
    /// See [`Peers::tell_settings`](crate::Peers::tell_settings). Versions before 8 send none.
    pub(crate) settings: String,
    /// How many workers the sender has.
    pub(crate) workers: u8,
    /// The number of the [`WorkerLink`](crate::WorkerLink) that this connection will be; 0 for the channel itself.
    pub(crate) worker_link: u8,
}

/// Why one side refuses the other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Refusal {
    pub(crate) code: RefusalCode,
    /// The identity of the refusing side, so that the other can tell whether it reached the right store.
    pub(crate) by: Identity,
    pub(crate) reason: String,
}

/// The kind of a refusal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RefusalCode {
    /// No version in common.
    Version,
    /// The refused side belongs to another cluster.
    Cluster,
    /// The refused side uses the id of a store with another incarnation (P7).
    Incarnation,
    /// The connection leads to the store itself, or to another one than intended.
    Misdirected,
    /// The refused side dialed although it has the lower id. It did so to announce its address, which has been noted.
    Direction,
    /// A code of a later version.
    Other(u8),
}

/// Why bytes are not a handshake message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum GreetingError {
    #[error("not a Quorate peer: the connection does not begin with {MAGIC:?}")]
    Magic,
    #[error(
        "the other side speaks TLS, and this connection does not: all nodes need --cluster-secret-file or --tls-ca"
    )]
    Encrypted,
    #[error("handshake of {0} bytes, the limit is {BODY_BYTES_MAX}")]
    TooLong(usize),
    #[error("checksum of the handshake is wrong")]
    Checksum,
    #[error("unknown kind of handshake message {0}")]
    Kind(u8),
    #[error("unknown channel {0}")]
    Channel(u8),
    #[error("handshake ends inside a field")]
    Truncated,
    #[error("handshake text is not UTF-8")]
    Text,
    #[error("handshake message out of order")]
    Order,
}

impl From<TryGetError> for GreetingError {
    fn from(_: TryGetError) -> Self {
        GreetingError::Truncated
    }
}

impl Greeting {
    /// Appends its bytes.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut body = vec![];
        let kind = match &self.body {
            GreetingBody::Hello(hello) => {
                hello.encode(&mut body);
                KIND_HELLO
            }
            GreetingBody::Accept => KIND_ACCEPT,
            GreetingBody::Refuse(refusal) => {
                refusal.encode(&mut body);
                KIND_REFUSE
            }
        };
        let at = out.len();
        out.put_slice(&MAGIC);
        out.put_u8(kind);
        out.put_u16_le(self.versions.0);
        out.put_u16_le(self.versions.1);
        out.put_u32_le(body.len() as u32);
        let crc = crc32c::crc32c_append(crc32c::crc32c(&out[at..]), &body);
        out.put_u32_le(crc);
        out.put_slice(&body);
    }

    /// Reads a message from the beginning of `data`, and returns it with its length, or `None` if not all of it has
    /// arrived.
    pub(crate) fn parse(data: &[u8]) -> Result<Option<(Greeting, usize)>, GreetingError> {
        // Compare whatever has arrived, so that other protocols are rejected at their first byte.
        let seen = data.len().min(MAGIC.len());
        if data[..seen] != MAGIC[..seen] {
            let is_tls = matches!(data, [0x15 | quorate_tls::HANDSHAKE, 3, ..]);
            return Err(if is_tls {
                GreetingError::Encrypted
            } else {
                GreetingError::Magic
            });
        }
        if data.len() < PREFIX_BYTES {
            return Ok(None);
        }
        let mut prefix = &data[MAGIC.len()..PREFIX_BYTES];
        let kind = prefix.try_get_u8()?;
        let versions = (prefix.try_get_u16_le()?, prefix.try_get_u16_le()?);
        let length = prefix.try_get_u32_le()? as usize;
        let crc = prefix.try_get_u32_le()?;
        if length > BODY_BYTES_MAX {
            return Err(GreetingError::TooLong(length));
        }
        let Some(mut body) = data.get(PREFIX_BYTES..PREFIX_BYTES + length) else {
            return Ok(None);
        };
        if crc32c::crc32c_append(crc32c::crc32c(&data[..CRC_AT]), body) != crc {
            return Err(GreetingError::Checksum);
        }
        let body = match kind {
            KIND_HELLO => GreetingBody::Hello(Hello::parse(&mut body)?),
            KIND_ACCEPT => GreetingBody::Accept,
            KIND_REFUSE => GreetingBody::Refuse(Refusal::parse(&mut body)?),
            kind => return Err(GreetingError::Kind(kind)),
        };
        Ok(Some((Greeting { versions, body }, PREFIX_BYTES + length)))
    }
}

impl Hello {
    /// A hello on the Raft channel, without addresses, settings or worker links.
    pub(crate) fn bare(identity: Identity, process: u64, target: StoreId) -> Self {
        Self {
            identity,
            process,
            target,
            channel: Channel::Raft,
            client_address: String::new(),
            http_address: String::new(),
            peer_address: String::new(),
            settings: String::new(),
            workers: 1,
            worker_link: 0,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_identity(out, self.identity);
        out.put_u64_le(self.process);
        out.put_u64_le(self.target.0);
        out.put_u8(match self.channel {
            Channel::Raft => CHANNEL_RAFT,
            Channel::Bulk => CHANNEL_BULK,
        });
        put_text(out, &self.client_address);
        put_text(out, &self.http_address);
        put_text(out, &self.peer_address);
        put_text(out, &self.settings);
        if (self.workers, self.worker_link) != (1, 0) {
            out.put_slice(&[self.workers, self.worker_link]);
        }
    }

    fn parse(body: &mut &[u8]) -> Result<Hello, GreetingError> {
        Ok(Hello {
            identity: get_identity(body)?,
            process: body.try_get_u64_le()?,
            target: StoreId(body.try_get_u64_le()?),
            channel: match body.try_get_u8()? {
                CHANNEL_RAFT => Channel::Raft,
                CHANNEL_BULK => Channel::Bulk,
                channel => return Err(GreetingError::Channel(channel)),
            },
            client_address: get_text(body)?,
            http_address: get_text(body)?,
            peer_address: get_appended_text(body)?,
            settings: get_appended_text(body)?,
            workers: body.try_get_u8().unwrap_or(1),
            worker_link: body.try_get_u8().unwrap_or(0),
        })
    }
}

impl Refusal {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(match self.code {
            RefusalCode::Version => 1,
            RefusalCode::Cluster => 2,
            RefusalCode::Incarnation => 3,
            RefusalCode::Misdirected => 4,
            RefusalCode::Direction => 5,
            RefusalCode::Other(code) => code,
        });
        put_identity(out, self.by);
        put_text(out, &self.reason);
    }

    fn parse(body: &mut &[u8]) -> Result<Refusal, GreetingError> {
        Ok(Refusal {
            code: match body.try_get_u8()? {
                1 => RefusalCode::Version,
                2 => RefusalCode::Cluster,
                3 => RefusalCode::Incarnation,
                4 => RefusalCode::Misdirected,
                5 => RefusalCode::Direction,
                code => RefusalCode::Other(code),
            },
            by: get_identity(body)?,
            reason: get_text(body)?,
        })
    }
}

fn put_identity(out: &mut Vec<u8>, identity: Identity) {
    out.put_u128_le(identity.cluster.0);
    out.put_u64_le(identity.store.0);
    out.put_u128_le(identity.incarnation.0);
}

fn get_identity(body: &mut &[u8]) -> Result<Identity, GreetingError> {
    Ok(Identity {
        cluster: ClusterId(body.try_get_u128_le()?),
        store: StoreId(body.try_get_u64_le()?),
        incarnation: Incarnation(body.try_get_u128_le()?),
    })
}

/// Texts are short: `bind` bounds the addresses, and `admission` writes the reasons.
fn put_text(out: &mut Vec<u8>, text: &str) {
    debug_assert!(text.len() <= ADDRESS_BYTES_MAX, "text of {} bytes", text.len());
    out.put_u16_le(text.len() as u16);
    out.put_slice(text.as_bytes());
}

/// Reads a text that the first releases do not send. Their hello must parse, so that it can be refused with a reason.
fn get_appended_text(body: &mut &[u8]) -> Result<String, GreetingError> {
    if body.is_empty() {
        Ok(String::new())
    } else {
        get_text(body)
    }
}

fn get_text(body: &mut &[u8]) -> Result<String, GreetingError> {
    let length = usize::from(body.try_get_u16_le()?);
    let Some((text, rest)) = body.split_at_checked(length) else {
        return Err(TryGetError {
            requested: length,
            available: body.len(),
        }
        .into());
    };
    *body = rest;
    std::str::from_utf8(text)
        .map(str::to_owned)
        .map_err(|_| GreetingError::Text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Greeting> {
        let identity = Identity {
            cluster: ClusterId(1 << 100),
            store: StoreId(2),
            incarnation: Incarnation(3 << 90),
        };
        let hello = Hello {
            identity,
            process: 4,
            target: StoreId(5),
            channel: Channel::Bulk,
            client_address: "host:6".into(),
            http_address: String::new(),
            peer_address: "host:7".into(),
            settings: "tick_ms=8".into(),
            workers: 4,
            worker_link: 3,
        };
        let refusal = Refusal {
            code: RefusalCode::Incarnation,
            by: identity,
            reason: "because".into(),
        };
        [
            GreetingBody::Hello(hello),
            GreetingBody::Accept,
            GreetingBody::Refuse(refusal),
        ]
        .map(|body| Greeting {
            versions: (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX),
            body,
        })
        .into()
    }

    #[test]
    fn round_trips_and_truncations() {
        for greeting in samples() {
            let mut bytes = vec![];
            greeting.encode(&mut bytes);
            assert_eq!(Greeting::parse(&bytes), Ok(Some((greeting, bytes.len()))));
            for end in 0..bytes.len() {
                assert_eq!(Greeting::parse(&bytes[..end]), Ok(None), "{end}");
            }
        }
    }

    #[test]
    fn altered_bytes_are_refused() {
        for greeting in samples() {
            let mut bytes = vec![];
            greeting.encode(&mut bytes);
            for at in 0..bytes.len() {
                let mut altered = bytes.clone();
                altered[at] ^= 0x10;
                // With a larger length the parser waits for more bytes, until the checksum or the timeout fails.
                let parsed = Greeting::parse(&altered);
                assert!(matches!(parsed, Err(_) | Ok(None)), "byte {at}: {parsed:?}");
            }
        }
    }

    #[test]
    fn a_hello_of_the_first_versions_does_not_say_where_its_sender_listens() {
        let mut greeting = samples().remove(0);
        let GreetingBody::Hello(hello) = &mut greeting.body else {
            panic!("the first sample is a hello");
        };
        hello.peer_address.clear();
        hello.settings.clear();
        (hello.workers, hello.worker_link) = (1, 0);
        let mut bytes = vec![];
        greeting.encode(&mut bytes);
        // Without the lengths of the last two texts.
        bytes.truncate(bytes.len() - 4);
        let length = (bytes.len() - PREFIX_BYTES) as u32;
        bytes[9..13].copy_from_slice(&length.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..CRC_AT]), &bytes[PREFIX_BYTES..]);
        bytes[CRC_AT..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Greeting::parse(&bytes), Ok(Some((greeting, bytes.len()))));
    }

    #[test]
    fn fields_appended_by_a_later_version_are_ignored() {
        let greeting = &samples()[0];
        let mut bytes = vec![];
        greeting.encode(&mut bytes);
        bytes.extend_from_slice(b"later");
        let length = (bytes.len() - PREFIX_BYTES) as u32;
        bytes[9..13].copy_from_slice(&length.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..CRC_AT]), &bytes[PREFIX_BYTES..]);
        bytes[CRC_AT..PREFIX_BYTES].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Greeting::parse(&bytes), Ok(Some((greeting.clone(), bytes.len()))));
    }
}
