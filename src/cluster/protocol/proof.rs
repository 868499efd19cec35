//! How a coordinator and a node prove to each other that they know a shared secret, without sending it.
//!
//! ```text
//!   coordinator                                                           node
//!     LARDER CHALLENGE versions coordinator node nonce  ---------------->
//!                                                       <----------------  version, another nonce
//!     LARDER PROVE HMAC(secret, "coordinator", terms)   ---------------->
//!                                                       <----------------  HMAC(secret, "node", terms)
//! ```
//!
//! The coordinator offers versions of the link protocol, and the node chooses the highest that it supports
//! (`cluster/protocol/versions.rs`). The terms are everything that was said before: the versions, both names and both nonces. So
//! a proof is useless on another connection, at another node or at another time. A process that listens at the address
//! of a dead node cannot relay the exchange to a live one: the challenge names the node that the coordinator wants, and
//! any other node refuses it. The coordinator sends no request before it has verified the node's proof.
//!
//! The coordinator proves itself first. If the node did, anybody who can connect to it would get material for guessing
//! the password offline; this way, only a process that has taken over a node's address does.
//!
//! When one coordinator asks another about its clients, the other takes the node's part (`coordinator/commands/peers.rs`).
//!
//! Nodes of a cluster are named by their [`crate::cluster::NodeId`], those of a fixed list by the address of the connection. The
//! connection itself is not encrypted: the proof authenticates the peer, but does not protect what follows from being
//! read or changed on the way.

use super::versions::{LINK_PROTOCOL, Versions};
use hmac::{Hmac, KeyInit, Mac};
use rustix::rand::{GetRandomFlags, getrandom};
use sha2::{Digest, Sha256};
use std::io;
use subtle::ConstantTimeEq;

/// Bytes of a nonce and of a proof. Each is sent as hexadecimal digits, two per byte.
const BYTES: usize = 32;
/// Maximum length of a name.
const NAME_MAX: usize = 300;

/// The secret that a coordinator and its nodes share.
#[derive(Clone)]
pub struct Secret([u8; BYTES]);

impl Secret {
    /// Derives the secret of a cluster from its key.
    pub fn of(cluster_key: &[u8]) -> Self {
        Secret::derive("larder cluster key\0", &[cluster_key])
    }

    /// Derives the secret for nodes in a fixed list from the SHA-256 digest of their password. Without a password
    /// anybody can derive it: then it only shows that a coordinator meant to connect.
    pub fn of_password(digest: Option<&[u8; 32]>) -> Self {
        match digest {
            Some(digest) => Secret::derive("larder node password\0", &[digest]),
            None => Secret::derive("larder no password\0", &[]),
        }
    }

    fn derive(purpose: &str, parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new().chain_update(purpose);
        parts.iter().for_each(|part| hash.update(part));
        Secret(hash.finalize().into())
    }

    /// Calculates the proof of one end.
    fn prove(&self, end: End, terms: &Terms) -> String {
        // HMAC pads a key that is shorter than a block of the hash with zeros.
        let mut key = [0; 64];
        key[..BYTES].copy_from_slice(&self.0);
        let mut mac = Hmac::<Sha256>::new(&key.into());
        let version = terms.version.to_string();
        let end = match end {
            End::Coordinator => "coordinator",
            End::Node => "node",
        };
        for part in [
            "larder link",
            end,
            &terms.offered,
            &version,
            &terms.coordinator,
            &terms.node,
            &terms.coordinator_nonce,
            &terms.node_nonce,
        ] {
            // The length prefix makes lists of parts unambiguous.
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part.as_bytes());
        }
        hex(&mac.finalize().into_bytes())
    }
}

#[derive(Clone, Copy)]
enum End {
    Coordinator,
    Node,
}

/// Everything that both ends have said before the proofs.
#[derive(Clone, Debug)]
struct Terms {
    /// The versions that the coordinator offered, as they were sent. So nobody on the way can force an older version.
    offered: String,
    version: u16,
    coordinator: String,
    node: String,
    coordinator_nonce: String,
    node_nonce: String,
}

/// The coordinator's end of an exchange, after the challenge.
pub struct Asked {
    coordinator: String,
    node: String,
    nonce: String,
}

impl Asked {
    /// Starts an exchange with the node of this name.
    ///
    /// # Errors
    /// The system provides no random numbers.
    pub fn new(coordinator: &str, node: &str) -> io::Result<Self> {
        Ok(Asked { coordinator: coordinator.to_owned(), node: node.to_owned(), nonce: nonce()? })
    }

    /// Returns the arguments of `LARDER CHALLENGE`.
    pub fn challenge(&self) -> [String; 4] {
        [LINK_PROTOCOL.wire(), self.coordinator.clone(), self.node.clone(), self.nonce.clone()]
    }

    /// Handles the node's answer. Returns the coordinator's proof, and the one expected from the node. `None` if the
    /// answer contains a version that was not offered, or no valid nonce.
    pub fn answered(
        self,
        secret: &Secret,
        version: u16,
        nonce: &str,
    ) -> Option<(String, Expected)> {
        if !LINK_PROTOCOL.contains(version) || !is_nonce(nonce) {
            return None;
        }
        let terms = Terms {
            offered: LINK_PROTOCOL.wire(),
            version,
            coordinator: self.coordinator,
            node: self.node,
            coordinator_nonce: self.nonce,
            node_nonce: nonce.to_owned(),
        };
        let expected = Expected(secret.prove(End::Node, &terms));
        Some((secret.prove(End::Coordinator, &terms), expected))
    }
}

/// The proof expected from the node.
pub struct Expected(String);

impl Expected {
    /// Compares a proof in constant time.
    pub fn is(&self, proof: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(proof).into()
    }
}

/// The node's end of an exchange, which waits for the coordinator's proof.
pub(crate) struct Challenge(Terms);

impl Challenge {
    /// Handles a challenge.
    ///
    /// # Errors
    /// The challenge is invalid, or the system provides no random numbers. The error says which.
    pub(crate) fn new(
        offered: &str,
        coordinator: &str,
        node: &str,
        theirs: &str,
    ) -> Result<Self, String> {
        let Some(versions) = Versions::parse(offered) else {
            return Err(format!("'{offered}' is not a handshake version"));
        };
        let Some(version) = LINK_PROTOCOL.common(versions) else {
            return Err(format!("the coordinator {}", LINK_PROTOCOL.mismatch("link", versions)));
        };
        if coordinator.len() > NAME_MAX || node.len() > NAME_MAX || !is_nonce(theirs) {
            return Err(format!("a nonce has {} hexadecimal digits", 2 * BYTES));
        }
        let ours = nonce().map_err(|error| format!("no random numbers: {error}"))?;
        Ok(Challenge(Terms {
            offered: offered.to_owned(),
            version,
            coordinator: coordinator.to_owned(),
            node: node.to_owned(),
            coordinator_nonce: theirs.to_owned(),
            node_nonce: ours,
        }))
    }

    /// Returns the chosen version and the node's nonce.
    pub(crate) fn answer(&self) -> (u16, &str) {
        (self.0.version, &self.0.node_nonce)
    }

    /// Returns the name of the coordinator.
    pub(crate) fn coordinator(&self) -> &str {
        &self.0.coordinator
    }

    /// Returns the name of the node that the coordinator wants.
    pub(crate) fn node(&self) -> &str {
        &self.0.node
    }

    /// Verifies the coordinator's proof of a secret. Returns the node's own proof if the coordinator's is correct.
    pub(crate) fn try_secret(&self, secret: &Secret, proof: &[u8]) -> Option<String> {
        let expected = Expected(secret.prove(End::Coordinator, &self.0));
        expected.is(proof).then(|| secret.prove(End::Node, &self.0))
    }
}

fn nonce() -> io::Result<String> {
    let mut bytes = [0; BYTES];
    if getrandom(&mut bytes[..], GetRandomFlags::empty())? < BYTES {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(hex(&bytes))
}

fn is_nonce(text: &str) -> bool {
    text.len() == 2 * BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn challenge(asked: &Asked) -> Challenge {
        let [version, coordinator, node, nonce] = asked.challenge();
        Challenge::new(&version, &coordinator, &node, &nonce).unwrap()
    }

    /// Returns whether the node accepts the coordinator, and the coordinator the node.
    fn exchange(ours: &Secret, theirs: &Secret) -> (bool, bool) {
        let asked = Asked::new("c", "n").unwrap();
        let challenge = challenge(&asked);
        let (version, nonce) = challenge.answer();
        let (proof, expected) = asked.answered(ours, version, nonce).unwrap();
        let own = Secret::of(b"a listener that knows nothing").prove(End::Node, &challenge.0);
        assert!(!expected.is(own.as_bytes()) && !expected.is(proof.as_bytes()));
        match challenge.try_secret(theirs, proof.as_bytes()) {
            Some(proof) => (true, expected.is(proof.as_bytes())),
            None => (false, false),
        }
    }

    #[test]
    fn both_ends_must_have_the_secret() {
        let secrets = [
            Secret::of(b"one"),
            Secret::of(b"two"),
            Secret::of_password(Some(&[1; 32])),
            Secret::of_password(None),
        ];
        for (at, ours) in secrets.iter().enumerate() {
            for (other, theirs) in secrets.iter().enumerate() {
                assert_eq!(exchange(ours, theirs), (at == other, at == other));
            }
        }
    }

    /// A proof depends on each of the terms, so it is useless elsewhere or later.
    #[test]
    fn a_proof_serves_for_its_own_exchange_only() {
        let secret = Secret::of(b"key");
        let asked = Asked::new("c", "n").unwrap();
        let first = challenge(&asked);
        let terms = first.0.clone();
        let (version, nonce) = first.answer();
        let (proof, _) = asked.answered(&secret, version, nonce).unwrap();
        let others = [
            Terms { version: 2, ..terms.clone() },
            Terms { offered: "1-9".into(), ..terms.clone() },
            Terms { coordinator: "d".into(), ..terms.clone() },
            Terms { node: "m".into(), ..terms.clone() },
            Terms { coordinator: "cn".into(), node: String::new(), ..terms.clone() },
            Terms { coordinator_nonce: super::nonce().unwrap(), ..terms.clone() },
            Terms { node_nonce: super::nonce().unwrap(), ..terms.clone() },
        ];
        for terms in others {
            assert!(
                Challenge(terms.clone()).try_secret(&secret, proof.as_bytes()).is_none(),
                "{terms:?}"
            );
        }
        assert!(Challenge(terms).try_secret(&secret, proof.as_bytes()).is_some());
    }

    #[test]
    fn refuses_what_is_no_challenge_and_no_answer() {
        let good = nonce().unwrap();
        assert_ne!(good, nonce().unwrap());
        let long = "x".repeat(NAME_MAX + 1);
        for (version, name, nonce) in
            [("0", "c", &*good), ("x", "c", &good), ("1", &long, &good), ("1", "c", &good[1..])]
        {
            assert!(Challenge::new(version, name, "n", nonce).is_err());
        }
        let newer = format!("1-{}", LINK_PROTOCOL.highest + 7);
        let chosen = Challenge::new(&newer, "c", "n", &good).unwrap().answer().0;
        assert_eq!(chosen, LINK_PROTOCOL.highest);
        let far = Challenge::new("8-9", "c", "n", &good).err().unwrap();
        assert!(far.contains("speaks link protocol 8 to 9, this server 1"), "{far}");
        for (version, nonce) in [(0, &*good), (LINK_PROTOCOL.highest + 1, &good), (1, "é")] {
            let asked = Asked::new("c", "n").unwrap();
            assert!(asked.answered(&Secret::of(b"key"), version, nonce).is_none());
        }
    }

    /// HMAC-SHA256 of RFC 4231, case 2, keyed as above.
    #[test]
    fn short_keys_are_padded_as_hmac_says() {
        let mut key = [0; 64];
        key[..4].copy_from_slice(b"Jefe");
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(b"what do ya want for nothing?");
        let want = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex(&mac.finalize().into_bytes()), want);
    }
}
