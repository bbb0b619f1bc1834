//! A deterministic executor for futures that run inside a peer's process.
//!
//! A future cannot borrow the world, so it queues effects, which run after each poll. A task dies with its process, and the effects
//! of its destructors are then discarded.

use super::calls::{Call, FrontendCall, LOCAL_CLIENT, Response};
use super::redis::Listener;
use super::{Event, World};
use crate::request::written_key;
use crate::rng::SimRng;
use henge::message::Transaction;
use henge::unstable::abandonment::SharedRequester;
use henge::unstable::limits::REQUEST_DEADLINE_MS;
use henge::unstable::message::{LockedCall, Reply, Request, TransactionResult};
use henge::unstable::object::Settings;
use henge::unstable::peer::{Call as PeerCall, Now, Origin, checked_time};
use henge::unstable::vclock::CheckedTime;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::task::{Context, Poll, Wake, Waker};

/// First RNG stream number for tasks.
const STREAM: u64 = 1 << 53;
/// How often a task checks whether its process is still paused (microseconds).
const PAUSE_POLL: u64 = 1_000_000;
/// The most by which a sleep grows while clients are nearly idle (microseconds).
const IDLE_SLEEP: u64 = 20_000_000;

type Effect = Box<dyn FnOnce(&mut World)>;

/// The running tasks.
pub(super) struct Tasks {
    running: BTreeMap<usize, Running>,
    spawned: usize,
    /// The tasks that others have woken during the current poll.
    woken: (Sender<usize>, Receiver<usize>),
}

impl Default for Tasks {
    fn default() -> Tasks {
        Tasks { running: BTreeMap::new(), spawned: 0, woken: mpsc::channel() }
    }
}

/// Lets the tasks of one process wake each other.
struct TaskWaker {
    task: usize,
    woken: Sender<usize>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        // The receiver is gone only while the world is dropped.
        _ = self.woken.send(self.task);
    }
}

struct Running {
    task: Task,
    incarnation: u64,
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
    on_end: Effect,
    /// True if it runs for as long as its process, so that a graceful stop does not wait for it.
    is_service: bool,
}

/// A future's access to the world.
#[derive(Clone)]
pub(crate) struct Task {
    id: usize,
    pub(super) node: usize,
    pub(super) settings: Settings,
    pub(super) listener: Rc<Listener>,
    shared: Rc<Shared>,
}

struct Shared {
    effects: RefCell<Vec<Effect>>,
    rng: RefCell<SimRng>,
    /// The true time of the current poll (microseconds).
    time: Cell<u64>,
    /// The clocks of the machine at that time.
    now: Cell<Now>,
    /// The hybrid clock of its peer.
    hybrid_ms: Cell<Option<u64>>,
    checked_time: Cell<Option<CheckedTime>>,
    is_in_cluster: Cell<bool>,
    /// The client that waits for the future that is being polled.
    requester: RefCell<Option<SharedRequester>>,
}

/// A value that a later event provides.
pub(crate) struct Promise<T>(Rc<Cell<Option<T>>>);

/// Fulfils a [`Promise`], and wakes its task.
pub(super) struct Resolver<T> {
    task: usize,
    value: Rc<Cell<Option<T>>>,
}

impl<T> Promise<T> {
    /// True once its value has been provided, or never will be.
    pub(crate) fn is_resolved(&self) -> bool {
        Rc::strong_count(&self.0) == 1
    }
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
    pub(crate) fn effect(&self, effect: impl FnOnce(&mut World) + 'static) {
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
    pub(crate) async fn wait(&self, length: u64) {
        self.wait_up_to(length, IDLE_SLEEP).await;
    }

    /// Waits for `length` or, while clients are nearly idle, for up to `idle_length` (microseconds).
    pub(super) async fn wait_up_to(&self, length: u64, idle_length: u64) {
        let id = self.id;
        let end = self.shared.time.get() + length;
        self.effect(move |world| world.wake_task(length.max(world.idle_until.saturating_sub(world.time).min(idle_length)), id));
        poll_fn(|_| if self.shared.time.get() >= end { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    pub(super) fn rng(&self) -> RefMut<'_, SimRng> {
        self.shared.rng.borrow_mut()
    }

    /// In microseconds.
    pub(super) fn true_time(&self) -> u64 {
        self.shared.time.get()
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        self.shared.is_in_cluster.get()
    }

    pub(super) fn hybrid_ms(&self) -> Option<u64> {
        self.shared.hybrid_ms.get()
    }

    pub(super) fn checked_time(&self) -> Option<CheckedTime> {
        self.shared.checked_time.get()
    }

    pub(super) fn now(&self) -> Now {
        self.shared.now.get()
    }

    pub(super) fn requester(&self) -> Option<SharedRequester> {
        self.shared.requester.borrow().clone()
    }

    /// Runs a future whose calls carry this requester.
    pub(super) async fn on_behalf_of<F: Future>(&self, requester: SharedRequester, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| {
            let outer = self.shared.requester.replace(Some(requester.clone()));
            let poll = future.as_mut().poll(context);
            self.shared.requester.replace(outer);
            poll
        })
        .await
    }

    /// Calls take the path of any client's, so they may also be delayed and reordered.
    pub(super) fn request_as(&self, client: u64, request: Request) -> Promise<Reply> {
        self.send(client, Call::Request(request), Response::into_reply)
    }

    pub(super) fn transact_as(&self, client: u64, transaction: Transaction) -> Promise<TransactionResult> {
        self.send(client, Call::Transaction(transaction), Response::into_transaction_result)
    }

    /// Unlike other calls, this one reaches the peer at once, so that a release cannot overtake it.
    pub(crate) fn call_locally(&self, call: PeerCall) -> Promise<Response> {
        let node = self.node;
        let requester = self.requester();
        self.promise(move |world, resolver| {
            match &call {
                PeerCall::Locked(call) if let LockedCall::Run(request) = &**call => world.named_keys.extend(written_key(request)),
                PeerCall::Locked(call) if let LockedCall::Transact(transaction, _) = &**call => {
                    world.named_keys.extend(transaction.keys().cloned())
                }
                PeerCall::Updates(call) => world.named_keys.extend(call.updates.iter().map(|update| update.key.clone())),
                _ => {}
            }
            world.set_next_requester(node, LOCAL_CLIENT, requester);
            world.call_locally(node, call, move |world, response| resolver.resolve(world, response));
        })
    }

    pub(super) fn call_locked(&self, call: LockedCall) -> Promise<Response> {
        self.call_locally(PeerCall::Locked(Box::new(call)))
    }

    pub(super) fn send<T: 'static>(&self, client: u64, call: Call, convert: fn(Response) -> T) -> Promise<T> {
        let node = self.node;
        let requester = self.requester();
        self.promise(move |world, resolver| {
            match &call {
                Call::Request(request) | Call::Frontend(FrontendCall::Request(request)) => {
                    world.named_keys.extend(written_key(request))
                }
                Call::Transaction(it) => world.named_keys.extend(it.operations.iter().map(|operation| operation.key.clone())),
                Call::Frontend(FrontendCall::Transaction(transaction)) => world.named_keys.extend(transaction.keys().cloned()),
            }
            world.set_next_requester(node, client, requester);
            world.call(client, node, &call, REQUEST_DEADLINE_MS as u32, move |world, response| {
                resolver.resolve(world, convert(response));
            });
        })
    }
}

impl World {
    /// Names the requester of the next call of this client.
    fn set_next_requester(&mut self, node: usize, client: u64, requester: Option<SharedRequester>) {
        if let Some(requester) = requester
            && let Some(peer) = &mut self.nodes[node].peer
        {
            peer.set_requester(Origin { client, request: self.sequence }, requester);
        }
    }

    /// Starts a task in a peer's current process. `on_end` runs when it has finished or died.
    pub(super) fn spawn_then(
        &mut self,
        node: usize,
        body: impl AsyncFnOnce(Task) + 'static,
        on_end: impl FnOnce(&mut World) + 'static,
    ) {
        let listener = self.listener_of(node);
        let tasks = &mut self.tasks;
        tasks.spawned += 1;
        let (id, settings) = (tasks.spawned, self.plan.objects.map(|plan| plan.settings).unwrap_or_default());
        let rng = RefCell::new(SimRng::new(self.plan.seed, STREAM + id as u64));
        let now = Cell::new(self.nodes[node].now(self.time));
        let shared = Rc::new(Shared {
            effects: RefCell::default(),
            rng,
            time: Cell::new(0),
            now,
            hybrid_ms: Cell::new(None),
            checked_time: Cell::new(None),
            is_in_cluster: Cell::new(false),
            requester: RefCell::default(),
        });
        let task = Task { id, node, settings, listener, shared };
        let future = Box::pin(body(task.clone()));
        let waker = Waker::from(Arc::new(TaskWaker { task: id, woken: tasks.woken.0.clone() }));
        tasks.running.insert(
            id,
            Running { task, incarnation: self.nodes[node].incarnation, future, waker, on_end: Box::new(on_end), is_service: false },
        );
        self.wake_task(0, id);
    }

    /// Like [`World::spawn_then`], for a task that no client waits for.
    pub(super) fn spawn_service(
        &mut self,
        node: usize,
        body: impl AsyncFnOnce(Task) + 'static,
        on_end: impl FnOnce(&mut World) + 'static,
    ) {
        self.spawn_then(node, body, on_end);
        self.tasks.running.get_mut(&self.tasks.spawned).expect("it has not been polled").is_service = true;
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
        self.wait_until("a task ends", |_| result.is_resolved());
        result.0.take()
    }

    /// Starts a task and joins it.
    pub(crate) fn run_task<T: 'static>(&mut self, node: usize, body: impl AsyncFnOnce(Task) -> T + 'static) -> Option<T> {
        let result = self.spawn(node, body);
        self.join(result)
    }

    pub(super) fn has_tasks_at(&self, n: usize) -> bool {
        self.tasks.running.values().any(|running| running.task.node == n && !running.is_service)
    }

    fn wake_task(&mut self, delay: u64, id: usize) {
        self.after(delay, Event::Resume { client: id, step: World::poll_task });
    }

    fn poll_task(&mut self, id: usize) {
        self.advance_task(id);
        self.schedule_woken_tasks();
    }

    pub(super) fn schedule_woken_tasks(&mut self) {
        while let Ok(woken) = self.tasks.woken.1.try_recv() {
            self.wake_task(0, woken);
        }
    }

    fn advance_task(&mut self, id: usize) {
        let Some(Running { task, incarnation, future, waker, .. }) = self.tasks.running.get_mut(&id) else { return };
        let node = &self.nodes[task.node];
        if node.incarnation == *incarnation
            && let Some(peer) = &node.peer
            && !node.is_halted
        {
            if node.paused_until > self.time {
                return self.wake_task((node.paused_until - self.time).min(PAUSE_POLL), id);
            }
            task.shared.time.set(self.time);
            task.shared.now.set(node.now(self.time));
            task.shared.hybrid_ms.set(peer.hybrid_ms());
            task.shared.checked_time.set(checked_time(peer, node.now(self.time)));
            task.shared.is_in_cluster.set(peer.topology().is_some());
            let poll = future.as_mut().poll(&mut Context::from_waker(waker));
            task.shared.effects.take().into_iter().for_each(|effect| effect(self));
            if poll.is_pending() {
                return;
            }
        }
        if let Some(ended) = self.tasks.running.remove(&id) {
            (ended.on_end)(self);
        }
    }
}
