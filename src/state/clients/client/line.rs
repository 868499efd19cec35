//! The line of CLIENT LIST.

use super::{BROADCAST, BROKEN, Client, TRACKS};
use crate::spec::Entry;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;

impl Client {
    /// Returns the line of CLIENT LIST, without a line break. `commands` are those of the server.
    pub(crate) fn describe(&self, now: u64, commands: &[Entry]) -> String {
        let text = self.text().as_deref().cloned().unwrap_or_default();
        let command = commands.get(self.command.load(Relaxed) as usize);
        let (query, output) = self.buffers();
        let mut flags = String::new();
        if self.is_monitor() {
            flags.push('O');
        }
        if self.is_subscriber() {
            flags.push('P');
        }
        if self.is_blocked() {
            flags.push('b');
        }
        if self.queued.load(Relaxed) >= 0 {
            flags.push('x');
        }
        let tracking = self.tracking.load(Relaxed);
        for (flag, letter) in [(TRACKS, 't'), (BROKEN, 'R'), (BROADCAST, 'B')] {
            if tracking & flag != 0 {
                flags.push(letter);
            }
        }
        let watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
        if watch.is_some_and(|watch| watch.is_touched()) {
            flags.push('d');
        }
        if self.no_evict.load(Relaxed) {
            flags.push('e');
        }
        if self.quiet.load(Relaxed) {
            flags.push('T');
        }
        if flags.is_empty() {
            flags.push('N');
        }
        format!(
            "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} \
             multi={} watch={} qbuf={query} qbuf-free=0 argv-mem=0 multi-mem={} rbs=0 rbp=0 obl={output} oll=0 \
             omem={output} tot-mem={} events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            self.loan.lock().descriptor().unwrap_or(-1),
            text.name,
            self.age_s(now),
            self.idle_ms(now) / 1000,
            self.db.load(Relaxed),
            self.subscriptions[0].load(Relaxed),
            self.subscriptions[1].load(Relaxed),
            self.subscriptions[2].load(Relaxed),
            self.queued.load(Relaxed),
            self.watched.load(Relaxed),
            self.queue_bytes.load(Relaxed),
            self.memory().max(query + output),
            command.map_or("NULL", |found| found.full_name),
            String::from_utf8_lossy(&self.user_name()),
            if tracking == 0 { -1 } else { self.redirect.load(Relaxed) as i64 },
            self.proto.load(Relaxed),
            text.lib_name,
            text.lib_ver,
        )
    }
}
