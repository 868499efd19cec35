//! Runs the tasks of several processes on one thread, in virtual time and in an order that depends on a seed. No time
//! passes while a task runs. A process can freeze, end, or compete with others for a busy processor.

use crate::cluster::simulate_ms;
use crate::membership::raft::{Paused, exchange_pause};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// A process. The first one is the simulated world itself, which never freezes.
pub(in crate::membership) type Process = usize;

type Work = Pin<Box<dyn Future<Output = ()>>>;

struct Task {
    process: Process,
    /// `None` while it runs.
    work: Option<Work>,
    waker: Waker,
}

enum Alarm {
    Wake(Waker),
    Call(Process, Box<dyn FnOnce()>),
}

struct State {
    now_us: u64,
    rng: fastrand::Rng,
    tasks: BTreeMap<u64, Task>,
    ready: BTreeSet<u64>,
    woken: Arc<Mutex<Vec<u64>>>,
    alarms: BTreeMap<(u64, u64), Alarm>,
    /// The number of the last task.
    task: u64,
    /// The number of the last alarm. It may differ between runs, as `select!` polls its branches in any order.
    alarm: u64,
    processes: Vec<ProcessState>,
    current: Process,
    /// The value of [`Instant`] at the start.
    begin: Instant,
    /// A hash of the order of all steps.
    trace: u64,
    /// The number of steps since time last passed.
    steps: u32,
}

/// More steps without time passing are an endless loop.
const STEPS_MAX: u32 = 200_000;

struct ProcessState {
    is_alive: bool,
    frozen_until: u64,
    /// The rate of its clock in parts per million, and the initial time.
    clock: (u64, u64),
    paused: Paused,
    /// After each of its steps, other processes use the processor for up to this long.
    busy_us: u64,
    /// Maximum duration of a write.
    disk_us: u64,
}

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

fn with<T>(act: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(|state| act(state.as_mut().expect("a simulation runs")))
}

struct Wakeup {
    task: u64,
    woken: Arc<Mutex<Vec<u64>>>,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.woken.lock().unwrap().push(self.task);
    }
}

enum Step {
    Poll(u64, Work, Waker),
    Wake(Waker),
    Call(Box<dyn FnOnce()>),
    Over,
}

impl State {
    fn set_alarm(&mut self, at_us: u64, alarm: Alarm) -> (u64, u64) {
        self.alarm += 1;
        self.alarms.insert((at_us, self.alarm), alarm);
        (at_us, self.alarm)
    }

    fn enter(&mut self, process: Process) {
        self.processes[self.current].paused = exchange_pause(None);
        exchange_pause(self.processes[process].paused);
        self.current = process;
        simulate_ms(Some(self.local_ms(process)));
    }

    fn local_ms(&self, process: Process) -> u64 {
        let (rate, begin) = self.processes[process].clock;
        (self.now_us * rate / 1_000_000 + begin) / 1000
    }

    fn step(&mut self, until_us: u64) -> Step {
        loop {
            self.ready.extend(std::mem::take(&mut *self.woken.lock().unwrap()));
            let (tasks, processes, now) = (&self.tasks, &self.processes, self.now_us);
            self.ready.retain(|id| tasks.contains_key(id));
            let thaws = |id: &u64| processes[tasks[id].process].frozen_until;
            let runnable: Vec<u64> =
                self.ready.iter().copied().filter(|id| thaws(id) <= now).collect();
            if !runnable.is_empty() {
                let id = runnable[self.rng.usize(..runnable.len())];
                self.ready.remove(&id);
                self.steps += 1;
                assert!(self.steps < STEPS_MAX, "no time passes at {now} us");
                self.trace = (self.trace ^ id ^ now).wrapping_mul(0x0100_0000_01b3);
                let task = self.tasks.get_mut(&id).expect("it is there");
                let (process, waker) = (task.process, task.waker.clone());
                let Some(work) = task.work.take() else { continue };
                self.enter(process);
                return Step::Poll(id, work, waker);
            }
            let thaw = self.ready.iter().map(thaws).min().unwrap_or(u64::MAX);
            let alarm = self.alarms.first_key_value().map_or(u64::MAX, |(&(at, _), _)| at);
            if thaw.min(alarm) > until_us {
                self.now_us = until_us;
                self.enter(0);
                return Step::Over;
            }
            if thaw.min(alarm) > self.now_us {
                (self.now_us, self.steps) = (thaw.min(alarm), 0);
            }
            if alarm <= thaw {
                match self.alarms.pop_first() {
                    Some((_, Alarm::Wake(waker))) => return Step::Wake(waker),
                    Some((_, Alarm::Call(process, call))) if self.processes[process].is_alive => {
                        self.enter(process);
                        return Step::Call(call);
                    }
                    _ => {}
                }
            }
        }
    }

    /// Handles a task that has run. Returns its future if it is finished, so that the caller can drop it.
    fn stop(&mut self, id: u64, work: Work, is_done: bool) -> Option<Work> {
        let (process, now) = (&mut self.processes[self.current], self.now_us);
        if process.busy_us > 0 {
            let others = self.rng.u64(0..process.busy_us) >> self.rng.u32(0..8);
            process.frozen_until = process.frozen_until.max(now + others);
        }
        match self.tasks.get_mut(&id) {
            Some(task) if !is_done => task.work = Some(work),
            _ => {
                self.tasks.remove(&id);
                return Some(work);
            }
        }
        None
    }
}

/// Starts a simulation on this thread.
pub(super) fn begin(seed: u64) {
    fastrand::seed(seed);
    let state = State {
        now_us: 0,
        rng: fastrand::Rng::with_seed(seed),
        tasks: BTreeMap::new(),
        ready: BTreeSet::new(),
        woken: Arc::default(),
        alarms: BTreeMap::new(),
        task: 0,
        alarm: 0,
        processes: Vec::new(),
        current: 0,
        begin: Instant::now(),
        trace: 0,
        steps: 0,
    };
    STATE.set(Some(state));
    process(1_000_000, 0);
    with(|state| state.enter(0));
}

/// Ends the simulation. Returns a number that is equal for equal histories.
pub(super) fn end() -> u64 {
    let count = with(|state| state.processes.len());
    (0..count).for_each(kill);
    let alarms = with(|state| std::mem::take(&mut state.alarms));
    drop(alarms);
    simulate_ms(None);
    exchange_pause(None);
    STATE.take().expect("it was begun").trace
}

pub(super) fn is_running() -> bool {
    STATE.with_borrow(Option::is_some)
}

/// Lets time pass until `until_us`.
pub(super) fn run(until_us: u64) {
    loop {
        match with(|state| state.step(until_us)) {
            Step::Poll(id, mut work, waker) => {
                let polled = work.as_mut().poll(&mut Context::from_waker(&waker));
                let over = with(|state| state.stop(id, work, polled.is_ready()));
                drop(over);
            }
            Step::Wake(waker) => waker.wake(),
            Step::Call(call) => call(),
            Step::Over => return,
        }
    }
}

/// Creates a process. `rate` is that of its clock, in parts per million.
pub(super) fn process(rate: u64, begin: u64) -> Process {
    with(|state| {
        let process = ProcessState {
            is_alive: true,
            frozen_until: 0,
            clock: (rate, begin),
            paused: None,
            busy_us: 0,
            disk_us: 0,
        };
        state.processes.push(process);
        state.processes.len() - 1
    })
}

/// Ends a process at once.
pub(super) fn kill(process: Process) {
    let tasks = with(|state| {
        state.processes[process].is_alive = false;
        let ids: Vec<u64> =
            state.tasks.iter().filter(|(_, t)| t.process == process).map(|(&id, _)| id).collect();
        ids.iter().filter_map(|id| state.tasks.remove(id)).collect::<Vec<Task>>()
    });
    drop(tasks);
}

pub(super) fn is_alive(process: Process) -> bool {
    with(|state| state.processes[process].is_alive)
}

pub(super) fn freeze(process: Process, us: u64) {
    with(|state| {
        let until = state.now_us + us;
        let frozen = &mut state.processes[process].frozen_until;
        *frozen = until.max(*frozen);
    });
}

/// Returns whether a process is frozen, and not just waiting for the processor.
pub(super) fn is_frozen(process: Process) -> bool {
    with(|state| state.processes[process].frozen_until > state.now_us + 1_000_000)
}

/// Sets the maximum time that others use the processor after each step of a process, and the maximum duration of its
/// writes.
pub(super) fn slow(process: Process, busy_us: u64, disk_us: u64) {
    with(|state| {
        let process = &mut state.processes[process];
        (process.busy_us, process.disk_us) = (busy_us, disk_us);
    });
}

pub(super) fn now_us() -> u64 {
    with(|state| state.now_us)
}

/// Returns the time by a process's clock.
pub(super) fn local_ms(process: Process) -> u64 {
    with(|state| state.local_ms(process))
}

pub(super) fn current() -> Process {
    with(|state| state.current)
}

/// Returns a random number from a range.
pub(super) fn random(range: std::ops::Range<u64>) -> u64 {
    with(|state| state.rng.u64(range))
}

/// Calls a function in a process after some time, if the process is still alive.
pub(super) fn after(process: Process, us: u64, call: impl FnOnce() + 'static) {
    with(|state| {
        state.set_alarm(state.now_us + us, Alarm::Call(process, Box::new(call)));
    });
}

/// Runs a task in a process.
pub(super) fn spawn_in(process: Process, work: impl Future<Output = ()> + 'static) {
    with(|state| {
        state.task += 1;
        let id = state.task;
        let waker = Waker::from(Arc::new(Wakeup { task: id, woken: state.woken.clone() }));
        let work: Option<Work> = Some(Box::pin(work));
        if state.processes[process].is_alive {
            state.tasks.insert(id, Task { process, work, waker });
            state.ready.insert(id);
        }
    });
}

/// Returns the virtual time for timers.
pub(super) fn instant() -> Instant {
    with(|state| state.begin + Duration::from_micros(state.now_us))
}

/// Returns the duration of the current process's next write.
pub(super) fn disk() -> Duration {
    with(|state| {
        let most = state.processes[state.current].disk_us;
        Duration::from_micros(state.rng.u64(20..=most.max(20)) >> state.rng.u32(0..4))
    })
}

/// A future that is ready after some time.
pub(super) struct Timer {
    at_us: u64,
    alarm: Option<(u64, u64)>,
}

impl Timer {
    pub(super) fn new(time: Duration) -> Self {
        // Rounded down, a timer could end just before its deadline, again and again.
        let us = u64::try_from(time.as_nanos().div_ceil(1000)).unwrap_or(u64::MAX);
        Timer { at_us: now_us().saturating_add(us), alarm: None }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        with(|state| {
            if let Some(alarm) = self.alarm.take() {
                state.alarms.remove(&alarm);
            }
            if state.now_us >= self.at_us {
                return Poll::Ready(());
            }
            let alarm = Alarm::Wake(context.waker().clone());
            self.alarm = Some(state.set_alarm(self.at_us, alarm));
            Poll::Pending
        })
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let alarm = self.alarm.take();
        STATE.with(|state| {
            if let (Ok(mut state), Some(alarm)) = (state.try_borrow_mut(), alarm)
                && let Some(state) = state.as_mut()
            {
                state.alarms.remove(&alarm);
            }
        });
    }
}
