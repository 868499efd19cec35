//! Tells a standby of scripts and function libraries (`node/inheritance.rs`), and the log of libraries.

use crate::script::Script;
use crate::state::Server;
use crate::state::durability::replication::Kind;
use crate::state::fields::join;

pub(crate) fn note_script(server: &Server, script: &Script, is_loaded: bool) {
    if let Some(node) = server.node().filter(|node| node.replication.is_sending()) {
        let verb: &[u8] = if is_loaded { b"load" } else { b"eval" };
        node.replication.note(Kind::Libraries, &join([verb, &script.text[..]]));
    }
}

pub(super) fn note_script_flush(server: &Server) {
    server.node().inspect(|node| node.replication.note(Kind::Libraries, &join([b"flush"])));
}

/// Notes all libraries. Their stamps make the order of such notes irrelevant.
pub(crate) fn note_libraries(server: &Server) {
    let Some(node) = server.node() else { return };
    node.log.mark();
    if node.replication.is_sending() {
        let mut notices = server.scripts.libraries.notices();
        notices.sort_by_key(|notice| notice.stamp);
        for notice in notices {
            let (stamp, code) = (notice.stamp.to_string(), notice.code.unwrap_or_default());
            let fields = [&b"library"[..], stamp.as_bytes(), notice.name.as_bytes(), &code[..]];
            node.replication.note(Kind::Libraries, &join(fields));
        }
    }
}
