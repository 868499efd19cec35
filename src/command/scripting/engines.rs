//! The Lua states of a worker: one for scripts and one for functions, as in Redis.

use super::rules::NOT_ALLOWED;
use crate::config::Setting;
use crate::resp::Error;
use crate::script::{Engine, Libraries};
use crate::state::Server;
use std::cell::RefCell;

/// Bytes by which a state's memory must change before INFO is updated.
const NOTED_STEP: usize = 64 * 1024;

#[derive(Default)]
struct Slot {
    /// The address of its member. Those that share a worker have different scripts and libraries.
    member: usize,
    engine: Option<Engine>,
    /// The server's count of script flushes or of library changes when the state was last used.
    seen: u64,
    /// The memory counted for it in INFO.
    noted: usize,
}

thread_local! {
    static SCRIPTS: RefCell<Vec<Slot>> = RefCell::default();
    static FUNCTIONS: RefCell<Vec<Slot>> = RefCell::default();
}

/// Runs `work` with the state for scripts.
pub(crate) fn with_scripts<T>(
    server: &Server,
    work: impl FnOnce(&mut Engine) -> Result<T, Error>,
) -> Result<T, Error> {
    let flushes = server.scripts.flushes();
    SCRIPTS.with(|slots| {
        let slots = &mut *slots.try_borrow_mut().map_err(|_| NOT_ALLOWED)?;
        Slot::of(slots, server).work(server, false, |engine, seen| {
            if std::mem::replace(seen, flushes) != flushes {
                engine.flush();
            }
            work(engine)
        })
    })
}

/// Runs `work` with the state for functions.
pub(crate) fn with_functions<T>(
    server: &Server,
    work: impl FnOnce(&mut Engine) -> Result<T, Error>,
) -> Result<T, Error> {
    let libraries = &server.scripts.libraries;
    let changes = libraries.changes();
    FUNCTIONS.with(|slots| {
        let slots = &mut *slots.try_borrow_mut().map_err(|_| NOT_ALLOWED)?;
        Slot::of(slots, server).work(server, true, |engine, seen| {
            if std::mem::replace(seen, changes) != changes {
                keep_known(engine, libraries);
            }
            work(engine)
        })
    })
}

/// Drops the loaded libraries that the server does not have.
pub(crate) fn keep_known(engine: &mut Engine, libraries: &Libraries) {
    let list = libraries.all();
    engine.keep_libraries(|number| list.iter().any(|known| known.number == number));
}

impl Slot {
    #[inline]
    fn of<'a>(slots: &'a mut Vec<Slot>, server: &Server) -> &'a mut Slot {
        let member = std::ptr::from_ref(server).addr();
        let at = slots.iter().position(|slot| slot.member == member).unwrap_or_else(|| {
            slots.push(Slot { member, ..Slot::default() });
            slots.len() - 1
        });
        &mut slots[at]
    }

    fn work<T>(
        &mut self,
        server: &Server,
        for_functions: bool,
        work: impl FnOnce(&mut Engine, &mut u64) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Slot { engine, seen, noted, .. } = self;
        let memory = server.config.number_of(Setting::ScriptMemoryMax) as usize;
        let is_over = |engine: &Engine| engine.is_spent() || engine.memory_limit() != memory;
        if engine.as_ref().is_some_and(is_over) {
            *engine = None;
        }
        let engine = match engine {
            Some(engine) => engine,
            None => engine.insert(Engine::new(memory, for_functions)?),
        };
        let done = work(engine, seen);
        let memory = engine.clean_up();
        if memory.abs_diff(*noted) >= NOTED_STEP {
            server.scripts.note_memory(for_functions, std::mem::replace(noted, memory), memory);
        }
        done
    }
}
