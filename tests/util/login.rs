//! Logs in to a node as a coordinator does.

use super::{Conn, Value};
use larder::cluster::{Asked, Secret};

/// Identifies a connection to a node of a fixed list as that of a coordinator. Returns whether both have the same
/// password.
pub fn introduce(conn: &mut Conn, coordinator: &str, node: &str, password: Option<&str>) -> bool {
    let digest = password.map(|password| larder::config::digest(password.as_bytes()));
    prove(conn, coordinator, node, &Secret::of_password(digest.as_ref()))
}

/// The same for any secret, such as that of a cluster.
pub fn prove(conn: &mut Conn, coordinator: &str, node: &str, secret: &Secret) -> bool {
    let asked = Asked::new(coordinator, node).unwrap();
    let words = asked.challenge();
    let answer = conn.cmd(&format!("LARDER CHALLENGE {}", words.join(" ")));
    let [Value::Int(version), nonce] = answer.items() else { panic!("{answer:?}") };
    let version = u16::try_from(*version).unwrap();
    let (proof, expected) = asked.answered(secret, version, &nonce.text()).unwrap();
    let own = conn.cmd(&format!("LARDER PROVE {proof}")).text();
    expected.is(own.as_bytes())
}
