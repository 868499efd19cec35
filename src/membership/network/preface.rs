//! The first bytes of a connection between members, before libp2p takes over: each end proves that it has the cluster's
//! key.
//!
//! ```text
//!   "LARDER/2\r\n", versions,         <------>   "LARDER/2\r\n", versions,
//!   instance, nonce, more                        instance, nonce, more
//!   HMAC(key, "dials", both)           ------>
//!                                     <------    HMAC(key, "listens", both)
//! ```
//!
//! Future releases keep this format. `versions` are the lowest and the highest version of the member protocol that an
//! end supports. After both have proved the key, they need a common one (`cluster/protocol/versions.rs`). `more` is a length,
//! and words separated by spaces. Older releases skip those that they do not know. So far, they name the cluster
//! (`membership/network/affiliation.rs`), which must not be another one.
//!
//! The preface distinguishes connections to members with another key, to members of another cluster, to a port for
//! clients, to the member itself, and to other servers. Until a member has proved the key, it takes one of a limited
//! number of places ([`Pending`]). The line break makes servers for RESP or HTTP answer at once. Everything that
//! follows is encrypted with the same key and by Noise.

use super::affiliation::{Affiliation, Own};
use crate::cluster::{MEMBER_PROTOCOL, Versions};
use crate::membership::ClusterKey;
use crate::server::Pending;
use crate::server::descriptors::Purpose;
use hmac::{Hmac, KeyInit, Mac};
use libp2p::core::ConnectedPoint;
use libp2p::futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::{Digest, Sha256};
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::time::timeout;

/// The format of this exchange. The protocol that follows has versions of its own.
const MAGIC: &[u8; 10] = b"LARDER/2\r\n";
const INSTANCE_BYTES: usize = 16;
const NONCE_BYTES: usize = 32;
/// The positions of the fields after [`MAGIC`]: two versions, the instance, the nonce, and the length of `more`.
const LOWEST: usize = MAGIC.len();
const HIGHEST: usize = LOWEST + 2;
const INSTANCE: usize = HIGHEST + 2;
const NONCE: usize = INSTANCE + INSTANCE_BYTES;
const MORE: usize = NONCE + NONCE_BYTES;
const HELLO_BYTES: usize = MORE + 2;
/// Maximum length of `more`, in bytes.
const MORE_MAX: usize = 1024;
/// Timeout for the other end to prove the key.
const LIMIT: Duration = Duration::from_secs(2);

/// Why a connection failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The other end has another key.
    OtherKey,
    /// The other end has the key, but no common version of the member protocol.
    OtherVersion(Versions),
    /// The other end has the key, but belongs to another cluster.
    OtherCluster,
    /// One end is joining a cluster through other members than those of the other end.
    Joining,
    /// The other end is this process.
    Oneself,
    /// The other end is a server for clients.
    ClientPort,
    /// The other end is something else, or a version of Larder that this one does not understand.
    NoMember,
    /// The other end has sent nothing.
    Silent,
    /// The other end closed the connection before proving the key.
    Closed,
    /// Newer connections from the same address have taken its place.
    Evicted,
}

impl Failure {
    const ALL: [Failure; 9] = [
        Failure::OtherKey,
        Failure::OtherCluster,
        Failure::Joining,
        Failure::Oneself,
        Failure::ClientPort,
        Failure::NoMember,
        Failure::Silent,
        Failure::Closed,
        Failure::Evicted,
    ];

    /// Finds the failure that caused an error of libp2p, if there is one.
    pub(crate) fn behind(error: &dyn std::error::Error) -> Option<Self> {
        // Transports wrap each other's errors, and keep only the text.
        let text = super::address::in_words(error);
        let versions = Versions::find("member", &text).map(Failure::OtherVersion);
        versions.or_else(|| Failure::ALL.into_iter().find(|failure| text.contains(failure.text())))
    }

    /// Describes it for the member that has dialled, with advice. The fingerprint is that of this member's key.
    pub(crate) fn explain(self, fingerprint: &str) -> String {
        match self {
            Failure::OtherKey => format!(
                "{self}; the fingerprint of this one's is {fingerprint}, and all members need the same --cluster-key-file"
            ),
            Failure::Oneself => format!("{self}; give another one with --join"),
            Failure::ClientPort | Failure::NoMember => format!(
                "{self}; --join takes the --cluster-addr of a member, by default its port for clients + 10000"
            ),
            Failure::Silent => format!("{self}: it is frozen, overloaded, or not a cluster member"),
            _ => self.to_string(),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Failure::OtherVersion(_) => "it speaks another version of the member protocol",
            Failure::OtherKey => "it has another cluster key",
            Failure::OtherCluster => "it belongs to another cluster, which has the same key",
            Failure::Joining => "one end is joining a cluster through other members",
            Failure::Oneself => "it is this member itself",
            Failure::ClientPort => "it is a port for clients",
            Failure::NoMember => "it is not a member of a Larder cluster, or has another version",
            Failure::Silent => "it accepts connections but does not respond",
            Failure::Closed => "it closed the connection before it had shown the key",
            Failure::Evicted => "newer connections from its address have replaced it",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::OtherVersion(versions) => {
                write!(f, "it {}", MEMBER_PROTOCOL.mismatch("member", *versions))
            }
            other => f.write_str(other.text()),
        }
    }
}

impl std::error::Error for Failure {}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        io::Error::other(failure)
    }
}

/// The state for the preface of every connection.
#[derive(Clone)]
pub(crate) struct Preface {
    key: [u8; 64],
    instance: [u8; INSTANCE_BYTES],
    pending: Pending,
    affiliation: Own,
}

impl Preface {
    /// # Errors
    /// The system provides no random numbers.
    pub(crate) fn new(key: &ClusterKey, pending: Pending, affiliation: Own) -> io::Result<Self> {
        let digest =
            Sha256::new().chain_update(b"larder member\0").chain_update(key.bytes()).finalize();
        // HMAC pads a key that is shorter than a block of the hash with zeros.
        let mut block = [0; 64];
        block[..digest.len()].copy_from_slice(&digest);
        Ok(Preface { key: block, instance: random()?, pending, affiliation })
    }

    /// Proves the key on a new connection, and verifies the other end's proof.
    ///
    /// # Errors
    /// The connection does not lead to another member of the cluster.
    pub(crate) async fn exchange<S>(self, mut socket: S, end: ConnectedPoint) -> io::Result<S>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut registration = match &end {
            ConnectedPoint::Listener { send_back_addr, .. } => {
                let ip = super::address::socket_addr(send_back_addr).map(|addr| addr.ip());
                let ip = ip.unwrap_or(IpAddr::from([0, 0, 0, 0]));
                Some(self.pending.admit(ip, Purpose::Member).ok_or(Failure::Evicted)?)
            }
            ConnectedPoint::Dialer { .. } => None,
        };
        let shown = match &mut registration {
            None => timeout(LIMIT, self.show(&mut socket, true, || {})).await,
            Some(registration) => {
                let mark = registration.marker();
                tokio::select! {
                    shown = timeout(LIMIT, self.show(&mut socket, false, mark)) => shown,
                    () = registration.evicted() => return Err(Failure::Evicted.into()),
                }
            }
        };
        match shown {
            Ok(Ok(())) => Ok(socket),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Failure::Silent.into()),
        }
    }

    /// Returns the first message.
    fn hello(&self, affiliation: Affiliation) -> io::Result<Vec<u8>> {
        let Versions { lowest, highest } = MEMBER_PROTOCOL;
        let more = affiliation.wire();
        Ok([
            &MAGIC[..],
            &lowest.to_be_bytes(),
            &highest.to_be_bytes(),
            &self.instance,
            &random::<NONCE_BYTES>()?,
            &(more.len() as u16).to_be_bytes(),
            more.as_bytes(),
        ]
        .concat())
    }

    async fn show<S>(&self, socket: &mut S, dials: bool, heard: impl Fn()) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let affiliation = self.affiliation.get();
        let own = self.hello(affiliation)?;
        socket.write_all(&own).await?;
        socket.flush().await?;
        let mut theirs = vec![0; HELLO_BYTES];
        let (magic, rest) = theirs.split_at_mut(MAGIC.len());
        // The first few bytes already reveal most other protocols.
        let mut filled = 0;
        while filled < magic.len() {
            match socket.read(&mut magic[filled..]).await? {
                0 if filled == 0 => return Err(Failure::Closed.into()),
                0 => return Err(Failure::NoMember.into()),
                read => filled += read,
            }
            heard();
            if magic[..filled] != MAGIC[..filled] {
                let is_redis = matches!(magic[0], b'-' | b'+');
                let failure = if is_redis { Failure::ClientPort } else { Failure::NoMember };
                return Err(failure.into());
            }
        }
        socket.read_exact(rest).await?;
        if theirs[INSTANCE..NONCE] == self.instance {
            return Err(Failure::Oneself.into());
        }
        let number = |at: usize| u16::from_be_bytes([theirs[at], theirs[at + 1]]);
        let (versions, more) = (Versions::of(number(LOWEST), number(HIGHEST)), number(MORE));
        let Some(versions) = versions.filter(|_| usize::from(more) <= MORE_MAX) else {
            return Err(Failure::NoMember.into());
        };
        theirs.resize(HELLO_BYTES + usize::from(more), 0);
        socket.read_exact(&mut theirs[HELLO_BYTES..]).await?;
        let (dialer, listener) = if dials { (&own, &theirs) } else { (&theirs, &own) };
        let proof = |end: &[u8]| {
            let mut mac = Hmac::<Sha256>::new(&self.key.into());
            [end, &dialer[..], &listener[..]].iter().for_each(|part| mac.update(part));
            mac.finalize().into_bytes()
        };
        let (ours, wanted) = (proof(b"dials"), proof(b"listens"));
        let (ours, wanted) = if dials { (ours, wanted) } else { (wanted, ours) };
        socket.write_all(&ours).await?;
        socket.flush().await?;
        let mut shown = [0; 32];
        match socket.read_exact(&mut shown).await {
            Ok(()) if shown.ct_eq(&wanted).into() => {
                let other = Affiliation::parse(&theirs[HELLO_BYTES..]);
                let (dialer, listener) =
                    if dials { (affiliation, other) } else { (other, affiliation) };
                let version = MEMBER_PROTOCOL.common(versions);
                let mismatch = version.is_none().then_some(Failure::OtherVersion(versions));
                let failure = mismatch.or_else(|| obstacle(dialer, listener));
                failure.map_or(Ok(()), |failure| Err(failure.into()))
            }
            Ok(()) => Err(Failure::OtherKey.into()),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(Failure::Closed.into())
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns why two members must not be connected, if there is a reason. Both ends come to the same result.
fn obstacle(dialer: Affiliation, listener: Affiliation) -> Option<Failure> {
    match (dialer, listener) {
        (Affiliation::In(one), Affiliation::In(other)) if one != other => {
            Some(Failure::OtherCluster)
        }
        (Affiliation::In(_), Affiliation::Joining) => Some(Failure::Joining),
        _ => None,
    }
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    if getrandom(&mut bytes[..], GetRandomFlags::empty())? < N {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ClusterId;

    #[test]
    fn members_of_different_clusters_are_not_connected() {
        let [one, other] = [3, 4].map(|id| Affiliation::In(ClusterId(id)));
        assert_eq!(obstacle(one, other), Some(Failure::OtherCluster));
        // A new member connects to those that it is to join, but others do not connect to it.
        assert_eq!(obstacle(Affiliation::Joining, one), None);
        assert_eq!(obstacle(one, Affiliation::Joining), Some(Failure::Joining));
        for affiliation in [Affiliation::Free, Affiliation::Joining] {
            assert_eq!(obstacle(affiliation, Affiliation::Joining), None);
            assert_eq!(
                (obstacle(Affiliation::Free, affiliation), obstacle(one, Affiliation::Free)),
                (None, None)
            );
        }
    }
}
