//! How a coordinator logs in to a node. It never sends the cluster's key, and avoids sending a password: both ends
//! prove that they know the secret (`cluster/protocol/proof.rs`).
//!
//! Nodes in a fixed list may be redis-servers, which only support `AUTH` with a password. So a node that does not know
//! the challenge is sent the password, unless `--node-auth proof` requires all nodes to prove themselves, or the node
//! at this address once did: an impostor of a Larder node cannot obtain the password by posing as a redis-server.

use super::dial::{Full, is_full};
use super::settings::{NodePassword, PasswordFile, Settings};
use crate::cluster::{Asked, NodeId, Secret, Versions};
use crate::net::Stream;
use crate::resp::Socket;
use crate::resp::{ArgsBuf, ErrorCode, parse_int};
use crate::state::PROCESS_SECRET;
use anyhow::{Context, Result, anyhow, bail};
use bytes::BytesMut;

/// The node at the other end of a link.
#[derive(Clone, Copy)]
pub(crate) struct Node<'a> {
    /// The address to connect to.
    pub(crate) addr: &'a str,
    /// Its id, if it is a cluster member.
    pub(crate) id: Option<NodeId>,
}

/// Exchanges requests and replies during the handshake.
pub(crate) struct Handshake<'a> {
    socket: Socket<&'a mut Stream>,
}

/// A reply of a node.
enum NodeResponse {
    /// Two elements: a version of the handshake and a nonce.
    Terms(u16, String),
    /// Text or anything else.
    Text(String),
    /// An error.
    Error(String),
}

impl<'a> Handshake<'a> {
    pub(crate) fn new(stream: &'a mut Stream) -> Self {
        Handshake { socket: Socket::new(stream) }
    }

    /// Sends requests together.
    async fn send(&mut self, requests: &[Vec<&[u8]>]) -> Result<()> {
        let mut out = BytesMut::new();
        for request in requests {
            ArgsBuf::build(request).args().encode_into(&mut out);
        }
        self.socket.send(&out).await.context("cannot send the handshake")
    }

    async fn ask(&mut self, request: &[&str]) -> Result<NodeResponse> {
        self.send(&[request.iter().map(|word| word.as_bytes()).collect()]).await?;
        let reply = self.socket.replies(1).await?.swap_remove(0);
        let text = String::from_utf8_lossy(&reply);
        let lines: Vec<&str> = text.split("\r\n").collect();
        Ok(match (reply[0], lines.as_slice()) {
            (b'-', _) => NodeResponse::Error(text[1..].trim_end().to_owned()),
            // A newer node may add elements.
            (b'*', [_, version, _, nonce, ..]) => {
                let version = version.strip_prefix(':').and_then(|v| parse_int(v.as_bytes()));
                let version = version.and_then(|version| version.try_into().ok());
                NodeResponse::Terms(version.unwrap_or(0), (*nonce).to_owned())
            }
            (b'$', [_, body, ..]) => NodeResponse::Text((*body).to_owned()),
            _ => NodeResponse::Text(text[1..].trim_end().to_owned()),
        })
    }

    /// Makes both ends prove that they know the secret. An error reply of the node is the inner result.
    async fn prove(
        &mut self,
        secret: &Secret,
        coordinator: &str,
        node: &str,
    ) -> Result<Result<(), Refusal>> {
        let asked = Asked::new(coordinator, node).context("no random numbers")?;
        let [version, coordinator, node, nonce] = asked.challenge();
        let request = ["LARDER", "CHALLENGE", &version, &coordinator, &node, &nonce];
        let (version, nonce) = match self.ask(&request).await? {
            NodeResponse::Terms(version, nonce) => (version, nonce),
            NodeResponse::Error(text) if is_full(&text) => bail!(Full::There),
            NodeResponse::Error(text) => return Ok(Err(Refusal::Challenge(text))),
            NodeResponse::Text(text) => bail!("it answers a challenge with {text:?}"),
        };
        let Some((proof, expected)) = asked.answered(secret, version, &nonce) else {
            bail!("it answers a challenge with something that this version does not understand");
        };
        match self.ask(&["LARDER", "PROVE", &proof]).await? {
            NodeResponse::Text(proof) if expected.is(proof.as_bytes()) => {
                tracing::debug!(node, protocol = version, "logged in");
                Ok(Ok(()))
            }
            NodeResponse::Error(text) if is_full(&text) => bail!(Full::There),
            NodeResponse::Error(text) => Ok(Err(Refusal::Proof(text))),
            _ => {
                bail!("it does not prove that it is the expected node: nothing more was sent to it")
            }
        }
    }
}

/// Returns whether an error means that the two ends have no common version of the link protocol.
fn is_mismatch(text: &str) -> bool {
    Versions::find("link", text).is_some()
}

/// The request that a node refused, and its error reply.
enum Refusal {
    Challenge(String),
    Proof(String),
}

/// Returns whether an error means that the command or subcommand is unknown.
pub(crate) fn is_unknown(text: &str) -> bool {
    ErrorCode::of(text).is_unknown()
}

/// Logs in. Returns whether the node runs Larder.
pub(crate) async fn log_in(
    handshake: &mut Handshake<'_>,
    settings: &Settings,
    node: Node<'_>,
) -> Result<bool> {
    match settings {
        Settings::Members { secret, name } => {
            let id = node.id.context("it has no name in the cluster")?.to_string();
            match handshake.prove(secret, name, &id).await? {
                Ok(()) => Ok(true),
                Err(Refusal::Proof(text)) => bail!("it refuses this cluster's key: {text}"),
                Err(Refusal::Challenge(text)) if is_mismatch(&text) => bail!("it answers: {text}"),
                Err(Refusal::Challenge(text)) => {
                    bail!("it is not the expected member: {text}")
                }
            }
        }
        Settings::List { password: Some(NodePassword::File(file)), name, .. } => {
            let password = file.password(node.addr);
            let mut tried = handshake.try_password(file, &password, name, node.addr).await?;
            if tried.is_err()
                && let Some(newer) = file.read_again(&password)
            {
                tried = handshake.try_password(file, &newer, name, node.addr).await?;
                if tried.is_ok() {
                    file.note_newer(node.addr, newer);
                }
            }
            tried.map_err(|text| anyhow!("it refuses the password in --node-password-file: {text}"))
        }
        Settings::List { password, name, .. } => {
            let digest = match password {
                Some(NodePassword::OfNodes(nodes)) => nodes
                    .get(node.addr)
                    .and_then(|node| PROCESS_SECRET.or(node.config.password_digest())),
                _ => None,
            };
            match handshake.prove_listed(digest, name).await? {
                Ok(()) => Ok(true),
                Err(Refusal::Proof(_)) => {
                    bail!("it asks for a password: give one with --node-password-file")
                }
                Err(Refusal::Challenge(text)) if is_unknown(&text) => Ok(false),
                Err(Refusal::Challenge(text)) if ErrorCode::of(&text) == ErrorCode::NoAuth => {
                    Ok(true)
                }
                Err(Refusal::Challenge(text)) => bail!("it answers: {text}"),
            }
        }
    }
}

/// The login to a node in a fixed list.
impl Handshake<'_> {
    /// Makes both ends prove that they know the password with this digest, or that they have none. Fails at once for
    /// reasons that have nothing to do with the password.
    async fn prove_listed(
        &mut self,
        digest: Option<[u8; 32]>,
        coordinator: &str,
    ) -> Result<Result<(), Refusal>> {
        let node = crate::server::canonical(self.socket.stream().peer_addr()?);
        match self.prove(&Secret::of_password(digest.as_ref()), coordinator, &node).await? {
            Err(Refusal::Challenge(text)) if text.contains("is a coordinator") => {
                bail!("it is a coordinator: list nodes only")
            }
            Err(Refusal::Challenge(text)) if is_mismatch(&text) => {
                bail!("it answers: {text}")
            }
            proved => Ok(proved),
        }
    }

    /// Logs in with a password from this file. The inner result is whether the node runs Larder, or its error if it has
    /// another password.
    async fn try_password(
        &mut self,
        file: &PasswordFile,
        password: &str,
        coordinator: &str,
        addr: &str,
    ) -> Result<Result<bool, String>> {
        let digest = Some(crate::config::digest(password.as_bytes()));
        let text = match self.prove_listed(digest, coordinator).await? {
            Ok(()) => {
                file.note_proof(addr);
                return Ok(Ok(true));
            }
            Err(Refusal::Proof(text)) => return Ok(Err(text)),
            Err(Refusal::Challenge(text)) => text,
        };
        let lacks_proofs = is_unknown(&text) || ErrorCode::of(&text) == ErrorCode::NoAuth;
        file.allow_sending(addr, (!lacks_proofs).then_some(&text))?;
        if let NodeResponse::Error(text) = self.ask(&["AUTH", password]).await? {
            return Ok(Err(text));
        }
        // The first proof may have failed because the node knows itself by another address. This does not matter now
        // that it has the password.
        match self.prove_listed(digest, coordinator).await? {
            Ok(()) => Ok(Ok(true)),
            Err(Refusal::Challenge(text) | Refusal::Proof(text)) if is_unknown(&text) => {
                Ok(Ok(false))
            }
            Err(Refusal::Challenge(text) | Refusal::Proof(text)) => bail!("it answers: {text}"),
        }
    }
}
