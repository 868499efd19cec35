//! A fixed list of nodes with two coordinators that know nothing of each other, for histories with faults.

use crate::util::{Server, free_addr};

/// A server with default settings that can be started again at its address.
pub struct Restartable {
    pub server: Server,
    line: String,
}

impl Restartable {
    fn start(line: String) -> Self {
        let server = Server::spawn(&line.split(' ').collect::<Vec<_>>());
        Restartable { server, line }
    }

    /// Starts it again after it was killed.
    pub fn restart(&mut self) {
        *self = Restartable::start(self.line.clone());
    }
}

pub struct FixedList {
    pub nodes: [Restartable; 3],
    pub coordinators: [Restartable; 2],
}

impl FixedList {
    pub fn start() -> Self {
        let nodes = [(); 3].map(|()| Restartable::start(format!("node {}", free_addr())));
        let list = nodes.each_ref().map(|node| node.server.addr.as_str()).join(" ");
        let coordinator = |()| Restartable::start(format!("coordinator {} {list}", free_addr()));
        FixedList { coordinators: [(); 2].map(coordinator), nodes }
    }
}
