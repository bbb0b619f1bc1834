//! A deterministic executor for futures that run inside a peer's process.
//!
//! A future cannot borrow the world, so it queues effects, which run after each poll. A task dies with its process, and the effects
//! of its destructors are then discarded.

use crate::rng::SimRng;
use crate::world::{Event, World};
use henge::object::Settings;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// First RNG stream number for tasks.
const STREAM: u64 = 1 << 53;
/// How often a task checks whether its process is still paused (microseconds).
const PAUSE_POLL: u64 = 1_000_000;
/// The most by which a sleep grows while clients are nearly idle (microseconds).
const IDLE_SLEEP: u64 = 20_000_000;

type Effect = Box<dyn FnOnce(&mut World)>;

/// The running tasks.
#[derive(Default)]
pub(super) struct Tasks {
    running: BTreeMap<usize, Running>,
    spawned: usize,
}

struct Running {
    task: Task,
    incarnation: u64,
    future: Pin<Box<dyn Future<Output = ()>>>,
    on_end: Effect,
}

/// A future's access to the world.
#[derive(Clone)]
pub(crate) struct Task {
    id: usize,
    pub(super) node: usize,
    pub(super) settings: Settings,
    shared: Rc<Shared>,
}

struct Shared {
    effects: RefCell<Vec<Effect>>,
    rng: RefCell<SimRng>,
    /// The true time of the current poll (microseconds).
    time: Cell<u64>,
    monotonic_ms: Cell<u64>,
}

/// A value that a later event provides.
pub(crate) struct Promise<T>(Rc<Cell<Option<T>>>);

/// Fulfils a [`Promise`], and wakes its task.
pub(super) struct Resolver<T> {
    task: usize,
    value: Rc<Cell<Option<T>>>,
}

impl<T> Future for Promise<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<T> {
        self.0.take().map_or(Poll::Pending, Poll::Ready)
    }
}

impl<T> Resolver<T> {
    pub fn resolve(self, world: &mut World, value: T) {
        self.value.set(Some(value));
        world.wake_task(0, self.task);
    }
}

impl Tasks {
    pub fn kill_all(&mut self) {
        self.running.clear();
    }
}

impl Task {
    /// Queues an effect.
    pub(super) fn effect(&self, effect: impl FnOnce(&mut World) + 'static) {
        self.shared.effects.borrow_mut().push(Box::new(effect));
    }

    /// Queues an effect whose result comes later.
    pub(super) fn promise<T: 'static>(&self, start: impl FnOnce(&mut World, Resolver<T>) + 'static) -> Promise<T> {
        let value = Rc::new(Cell::new(None));
        let resolver = Resolver { task: self.id, value: value.clone() };
        self.effect(|world| start(world, resolver));
        Promise(value)
    }

    /// Queues an effect that has a result at once.
    pub(super) fn query<T: 'static>(&self, query: impl FnOnce(&mut World) -> T + 'static) -> Promise<T> {
        self.promise(|world, resolver| {
            let value = query(world);
            resolver.resolve(world, value);
        })
    }

    /// Waits for at least this many microseconds.
    pub(super) async fn wait(&self, length: u64) {
        let (id, end) = (self.id, self.shared.time.get() + length);
        self.effect(move |world| world.wake_task(length.max(world.idle_until.saturating_sub(world.time).min(IDLE_SLEEP)), id));
        poll_fn(|_| if self.shared.time.get() >= end { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    pub(super) fn rng(&self) -> RefMut<'_, SimRng> {
        self.shared.rng.borrow_mut()
    }

    pub(super) fn monotonic_ms(&self) -> u64 {
        self.shared.monotonic_ms.get()
    }
}

impl World {
    /// Starts a task in a peer's current process. `on_end` runs when it has finished or died.
    pub(super) fn spawn_then(
        &mut self,
        node: usize,
        body: impl AsyncFnOnce(Task) + 'static,
        on_end: impl FnOnce(&mut World) + 'static,
    ) {
        let tasks = &mut self.objects.tasks;
        tasks.spawned += 1;
        let (id, settings) = (tasks.spawned, self.plan.objects.expect("the plan has objects").settings);
        let rng = RefCell::new(SimRng::new(self.plan.seed, STREAM + id as u64));
        let shared = Rc::new(Shared { effects: RefCell::default(), rng, time: Cell::new(0), monotonic_ms: Cell::new(0) });
        let task = Task { id, node, settings, shared };
        let future = Box::pin(body(task.clone()));
        tasks.running.insert(id, Running { task, incarnation: self.nodes[node].incarnation, future, on_end: Box::new(on_end) });
        self.wake_task(0, id);
    }

    /// Starts a task for [`World::join`].
    pub(crate) fn spawn<T: 'static>(&mut self, node: usize, body: impl AsyncFnOnce(Task) -> T + 'static) -> Promise<T> {
        let value = Rc::new(Cell::new(None));
        let result = value.clone();
        self.spawn_then(node, async move |task| result.set(Some(body(task).await)), |_| {});
        Promise(value)
    }

    /// Runs until a task ends. `None` if it died, or after a violation.
    pub(crate) fn join<T>(&mut self, result: Promise<T>) -> Option<T> {
        self.wait_until("a task ends", |_| Rc::strong_count(&result.0) == 1);
        result.0.take()
    }

    /// Starts a task and joins it.
    pub(crate) fn run_task<T: 'static>(&mut self, node: usize, body: impl AsyncFnOnce(Task) -> T + 'static) -> Option<T> {
        let result = self.spawn(node, body);
        self.join(result)
    }

    fn wake_task(&mut self, delay: u64, id: usize) {
        self.after(delay, Event::Resume { client: id, step: World::poll_task });
    }

    fn poll_task(&mut self, id: usize) {
        let Some(Running { task, incarnation, future, .. }) = self.objects.tasks.running.get_mut(&id) else { return };
        let node = &self.nodes[task.node];
        if node.incarnation == *incarnation && node.peer.is_some() && !node.is_halted {
            if node.paused_until > self.time {
                return self.wake_task((node.paused_until - self.time).min(PAUSE_POLL), id);
            }
            task.shared.time.set(self.time);
            task.shared.monotonic_ms.set(node.now(self.time).monotonic_ms);
            let poll = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            task.shared.effects.take().into_iter().for_each(|effect| effect(self));
            if poll.is_pending() {
                return;
            }
        }
        if let Some(ended) = self.objects.tasks.running.remove(&id) {
            (ended.on_end)(self);
        }
    }
}
