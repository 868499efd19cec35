//! A fixed list of nodes with two coordinators that know nothing of each other, for histories with faults.

use crate::util::Server;

const ANY: &str = "127.0.0.1:0";

/// A server with default settings that can be started again at its address.
pub struct Restartable {
    pub server: Server,
    line: String,
}

impl Restartable {
    fn start(line: String) -> Self {
        let server = Server::spawn(&line.split(' ').collect::<Vec<_>>());
        Restartable { line: line.replace(ANY, &server.addr), server }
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
        let nodes = [(); 3].map(|()| Restartable::start(format!("node {ANY}")));
        let list = nodes.each_ref().map(|node| node.server.addr.as_str()).join(" ");
        let coordinator = |()| Restartable::start(format!("coordinator {ANY} {list}"));
        FixedList { coordinators: [(); 2].map(coordinator), nodes }
    }
}
