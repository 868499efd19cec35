//! Sends the parts of an EXEC in stages, so that no node executes its part in vain when another refuses its own or finds
//! a watched key changed. The client's connection polls the task, so that it ends with the client.

use crate::coordinator::commands::watching;
use crate::coordinator::plan::Part;
use crate::coordinator::plan::failure::NOT_SENT;
use crate::coordinator::plan::gather::{Held, Sink};
use crate::coordinator::plan::transaction::{NodeReplies, Transaction};
use crate::coordinator::router::dedicated::{DedicatedLink, DedicatedLinks, gather};
use crate::coordinator::router::{LinkChoice, Router};
use crate::resp::Error;
use crate::server::failure::NodeReply;
use crate::state::Client;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

const TORN: Error = Error::new(
    "ERR a watched key has changed while EXEC was executed: some nodes have executed their part, others nothing",
);

/// An EXEC with the replies of its nodes, or with its own reply if some have not executed their parts.
pub(crate) type Executed = (Transaction, Result<NodeReplies, Bytes>);

/// Parts that are sent together, with their numbers.
type Stage = Vec<(usize, Part)>;

/// What the task and its connection share.
struct Shared {
    /// The replies to the current stage. They wake the client.
    held: Rc<Held>,
    /// The memory of the parts and of earlier replies, in bytes.
    memory: Cell<usize>,
}

/// See the module.
pub(crate) struct Stages {
    task: Pin<Box<dyn Future<Output = Result<Option<Executed>, Error>>>>,
    shared: Rc<Shared>,
}

impl Stages {
    /// Unless `one_by_one`, there is a single stage.
    pub(crate) fn new(
        (router, client): (&Rc<Router>, &Arc<Client>),
        (choice, dedicated_links): (LinkChoice, Option<Box<DedicatedLinks>>),
        (transaction, parts): (Transaction, Vec<Part>),
        one_by_one: bool,
    ) -> Self {
        let memory = Cell::new(parts.iter().map(Part::memory).sum());
        let shared = Rc::new(Shared { held: Held::new(client.clone()), memory });
        let unsent = one_by_one.then(|| router.unsent.guard());
        let sender =
            Sender { router: router.clone(), choice, dedicated_links, shared: shared.clone() };
        let task = Box::pin(async move {
            let _unsent = unsent;
            sender.run(transaction, parts).await
        });
        Stages { task, shared }
    }

    /// Goes on as far as possible. The result is `None` if a watched key has changed.
    pub(crate) fn poll(&mut self) -> Poll<Result<Option<Executed>, Error>> {
        self.task.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Returns the memory of the parts and their replies, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.shared.memory.get() + self.shared.held.memory()
    }
}

struct Sender {
    router: Rc<Router>,
    choice: LinkChoice,
    dedicated_links: Option<Box<DedicatedLinks>>,
    shared: Rc<Shared>,
}

impl Sender {
    async fn run(
        &self,
        transaction: Transaction,
        parts: Vec<Part>,
    ) -> Result<Option<Executed>, Error> {
        // Otherwise, the first nodes would execute their parts before another refuses its own.
        if let Some(dedicated_links) = self
            .dedicated_links
            .as_ref()
            .filter(|dedicated_links| dedicated_links.dedicated_links.len() > 1)
        {
            gather(self.sink(), dedicated_links.ask_for_changes(self.choice.proto));
            if self.replies().await.iter().any(watching::has_changed) || self.has_new_table() {
                return Ok(None);
            }
        }
        let mut replies = vec![Err(NOT_SENT); parts.len()];
        let mut later = self.arrange(parts);
        while let Some(sent) = later.pop().and_then(|stage| self.send(&transaction, stage)) {
            let arrived = self.replies().await;
            let is_good = arrived.iter().all(|it| it.as_ref().is_ok_and(|it| it.starts_with(b"*")));
            let bytes: usize = arrived.iter().flatten().map(Bytes::len).sum();
            self.shared.memory.update(|memory| memory + bytes);
            sent.into_iter().zip(arrived).for_each(|(part, reply)| replies[part] = reply);
            let all = || replies.iter().flatten();
            let has_begun = all().any(|reply| !watching::is_changed(reply) && reply != "*0\r\n");
            if all().any(|reply| watching::is_changed(reply)) {
                return if has_begun { Err(TORN) } else { Ok(None) };
            }
            if !is_good {
                break;
            }
            // Watched keys may have moved and changed. Once a part was executed, the others follow: their nodes know
            // whether a watched key has changed.
            let is_unchecked = |(_, part): &(usize, Part)| self.dedicated_link_to(part).is_some();
            if !has_begun && self.has_new_table() && later.iter().flatten().any(is_unchecked) {
                return Ok(None);
            }
        }
        let replies = transaction.check(&replies);
        Ok(Some((transaction, replies)))
    }

    /// Returns whether the keys were watched under another table.
    fn has_new_table(&self) -> bool {
        self.dedicated_links.as_ref().is_some_and(|dedicated_links| {
            dedicated_links.epoch != self.router.routes().table().epoch()
        })
    }

    /// Returns the client's own connection for a part, if it watches keys at that node.
    fn dedicated_link_to(&self, part: &Part) -> Option<&DedicatedLink> {
        self.dedicated_links
            .as_ref()?
            .dedicated_links
            .iter()
            .find(|dedicated| dedicated.node == part.node)
    }

    /// Returns the stages, in reverse order. Nodes that may refuse their part come first, one at a time.
    fn arrange(&self, parts: Vec<Part>) -> Vec<Stage> {
        let (routes, now) = (self.router.routes(), Timestamp::now());
        let watches = |part: &Part| self.dedicated_link_to(part).is_some();
        let may_refuse = |part: &Part| watches(part) || routes.may_be_full(part.node, now);
        let (mut doubtful, rest): (Stage, Stage) =
            parts.into_iter().enumerate().partition(|(_, part)| may_refuse(part));
        // The last one is sent first: nodes that only check whether a watched key has changed.
        doubtful.sort_by_key(|(_, part)| (watches(part), part.preamble == 1));
        let together = Some(rest).filter(|rest| !rest.is_empty());
        together.into_iter().chain(doubtful.into_iter().map(|part| vec![part])).collect()
    }

    /// Returns the numbers of the parts, or `None` if one of their nodes has left the cluster.
    fn send(&self, transaction: &Transaction, stage: Stage) -> Option<Vec<usize>> {
        let (numbers, mut parts): (Vec<usize>, Vec<Part>) = stage.into_iter().unzip();
        if let [part] = parts.as_mut_slice()
            && let Some(dedicated) = self.dedicated_link_to(part)
        {
            let count = part.preamble + 1;
            let LinkChoice { proto, client, .. } = self.choice;
            gather(
                self.sink(),
                vec![dedicated.ask_for(client, proto, part.db, part.request.as_bytes(), count)],
            );
            return Some(numbers);
        }
        // The table may have changed since the first stage.
        for part in &mut parts {
            part.node = self.router.routes().index_of(transaction.table(), part.node)?;
        }
        self.router.scatter(self.sink(), self.choice, parts);
        Some(numbers)
    }

    fn sink(&self) -> Sink {
        Sink::Held(Rc::downgrade(&self.shared.held))
    }

    async fn replies(&self) -> Vec<NodeReply> {
        poll_fn(|_| self.shared.held.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}
