//! A Redis connection without a socket. Its commands are dispatched and queued as in the server.

use super::backend::{Frontend, policy};
use crate::oracle::Violation;
use crate::oracle::redis::{OK, Outcome};
use crate::workload::redis::{Request, words};
use bytes::Bytes;
use henge::unstable::redis;
use henge::unstable::redis::{
    Args, CommandFuture, Invalidations, KeyAccess, Local, Policy, Queue, Quorums, Response, Run, Runner, SerialDatabases, Session,
    Shared, Step,
};
use henge::unstable::ring::DatabaseId;
use std::cell::{OnceCell, RefCell};
use std::future::{poll_fn, ready};
use std::rc::Rc;
use std::sync::Arc;

/// An event in the life of a request.
#[derive(Clone)]
pub(super) enum Progress {
    /// The queue has let it run.
    Started,
    Ended(Response),
}

type Observer = Rc<dyn Fn(Progress)>;

/// Reports the progress of each plain command of a pipeline, whichever runs the queue forms.
struct ObservedRuns {
    runner: Rc<dyn Runner>,
    /// Each command has its own copy of its key, whose address tells it from the others.
    observers: RefCell<Vec<(Bytes, Observer)>>,
}

impl Runner for ObservedRuns {
    fn start(self: Rc<Self>, run: Run) -> CommandFuture {
        let all = self.observers.borrow();
        let observer_of =
            |key: &Bytes| all.iter().find(|(known, _)| known.as_ptr() == key.as_ptr()).expect("a queued command").1.clone();
        let observers = match &run {
            Run::Gets(keys, _) => Vec::from_iter(keys.iter().map(observer_of)),
            Run::Updates(updates) => Vec::from_iter(updates.iter().map(|update| observer_of(&update.key))),
        };
        let run = self.runner.clone().start(run);
        Box::pin(async move {
            observers.iter().for_each(|observer| observer(Progress::Started));
            let Ok(Response::Array(responses)) = run.await else { unreachable!("a run has a response for each command") };
            for (observer, response) in observers.iter().zip(&responses) {
                if !matches!(response, Response::Unread(..)) {
                    observer(Progress::Ended(response.clone()));
                }
            }
            Ok(Response::Array(responses))
        })
    }
}

/// The state of a connection.
pub(crate) struct Connection {
    frontend: Frontend,
    session: Session<Frontend>,
    has_watched: bool,
}

impl redis::Connection for Connection {
    type Backend = Frontend;

    fn session(&mut self) -> &mut Session<Frontend> {
        &mut self.session
    }

    fn is_authenticated(&self) -> bool {
        true
    }

    fn has_spare_budget(&self) -> bool {
        true
    }

    fn record_command(&self, _: &'static str) {}

    fn run(&mut self, command: Local, args: Args) -> Step {
        match command {
            Local::Client => {
                let (Ok(response) | Err(response)) = self.session.track(&args[2..], |_| None);
                return Step::Response(response);
            }
            Local::Config => {
                let set = self.session.configure_notifications(args.last().cloned()).expect("only the serial port is configured");
                return Step::Async(set, KeyAccess::All { writes: true });
            }
            Local::Readonly => self.session.read_one_replica(),
            Local::Readwrite => self.session.reset_quorums(),
            Local::Select => return Step::Response(self.session.select(&args[1]).unwrap_or_else(|error| error)),
            _ => unreachable!("no simulated client sends {command:?}"),
        }
        Step::Response(OK)
    }
}

impl Connection {
    pub fn new(frontend: &Frontend) -> Connection {
        let session = Session::new(frontend.clone(), frontend.task.listener.shared.clone());
        Connection { frontend: frontend.clone(), session, has_watched: false }
    }

    /// The only connection to another listener of the same process.
    pub fn with_quorums(frontend: &Frontend, quorums: Quorums) -> Connection {
        let session = Session::new(frontend.clone(), Rc::new(Shared::new(policy(quorums), 0)));
        Connection { frontend: frontend.clone(), session, has_watched: false }
    }

    pub fn to_serial_port(frontend: &Frontend, databases: Arc<SerialDatabases>) -> Connection {
        let backend = Frontend { writes_only_database_0: true, ..frontend.clone() };
        let mut session = Session::new(backend, Rc::new(Shared::new(Policy::serial(), 0)));
        session.set_serial_databases(databases);
        Connection { frontend: frontend.clone(), session, has_watched: false }
    }

    pub(super) fn select(&mut self, database: DatabaseId) {
        self.session.select(database.to_string().as_bytes()).expect("the database exists");
    }

    pub(crate) fn on_pops_sent(&self) {
        self.session.on_pops_sent();
    }

    /// The connection's side of CLIENT TRACKING.
    pub(crate) fn invalidations(&self) -> Option<Invalidations> {
        self.session.invalidations()
    }

    /// Adds a command for a serial port to a queue that the caller polls.
    pub(crate) fn enqueue<T: Clone>(&mut self, queue: &mut Queue<T>, command: &str, tag: T) {
        let request = Request::from(command.to_string());
        let Step::Async(future, access) = self.dispatch_request(&request) else { panic!("{command} has not been sent") };
        let frontend = self.frontend.clone();
        let reported = async move {
            let (Ok(response) | Err(response)) = future.await;
            report(&frontend, request, response.clone(), true);
            Ok(response)
        };
        queue.push(Box::pin(reported), access, tag, 0);
    }

    /// Sends one command to a serial port. Its arguments may contain spaces.
    pub(crate) async fn send_words(&mut self, words: &[&str]) -> Response {
        finish_serial_step(self.dispatch_words(words)).await
    }

    /// Sends one command with binary arguments to a serial port. Its reply is neither traced nor checked.
    pub(crate) async fn send_bytes(&mut self, words: Vec<Bytes>) -> Response {
        finish_serial_step(redis::dispatch(self, words.into())).await
    }

    /// Sends one request.
    pub async fn send(&mut self, request: impl Into<Request>) -> Response {
        self.pipeline(&[request.into()], |_, _| {}).await.remove(0)
    }

    /// Sends commands as a pipeline.
    pub async fn send_all(&mut self, commands: Vec<String>) -> Vec<Response> {
        self.pipeline(&Vec::from_iter(commands.into_iter().map(Request::from)), |_, _| {}).await
    }

    /// Like [`Connection::send_all`], with blocks.
    pub async fn send_requests(&mut self, requests: &[Request]) -> Vec<Response> {
        self.pipeline(requests, |_, _| {}).await
    }

    /// Sends two commands to a serial port. The second follows after `pause` microseconds, whether or not the first has a reply.
    pub async fn send_apart(&mut self, commands: [&str; 2], pause: u64) -> [Response; 2] {
        let requests = commands.map(|command| Request::from(command.to_string()));
        let [first, second] = requests.each_ref().map(|request| self.dispatch_request(request));
        let frontend = &self.frontend;
        let run = async |step: Step, request: &Request, delay: u64| {
            frontend.task.wait_up_to(delay, 0).await;
            let response = finish_serial_step(step).await;
            report(frontend, request.clone(), response.clone(), true);
            response
        };
        tokio::join!(biased; run(first, &requests[0], 0), run(second, &requests[1], pause)).into()
    }

    /// Sends requests without waiting for their replies. `observe` runs the progress of each, by index.
    pub(super) async fn pipeline(&mut self, requests: &[Request], observe: impl Fn(usize, Progress) + 'static) -> Vec<Response> {
        let (mut queue, observe, runs) = (Queue::default(), Rc::new(observe), OnceCell::new());
        for (index, request) in requests.iter().enumerate() {
            let step = self.dispatch_request(request);
            self.has_watched |= matches!(request, Request::Command(command) if command.starts_with("WATCH "));
            let may_retry = self.has_watched || matches!(request, Request::Command(_));
            let (observe, frontend, request) = (observe.clone(), self.frontend.clone(), request.clone());
            let observer = move |progress: Progress| {
                observe(index, progress.clone());
                if let Progress::Ended(response) = progress {
                    report(&frontend, request.clone(), response, may_retry);
                }
            };
            let (future, access) = match step {
                Step::Async(future, access) | Step::Block(future, access, _) => (future, access),
                Step::Response(response) | Step::Close(response) => (Box::pin(ready(Ok(response))) as _, KeyAccess::Nothing),
                Step::Plain(command, runner) => {
                    let runs: &Rc<ObservedRuns> =
                        runs.get_or_init(|| Rc::new(ObservedRuns { runner, observers: RefCell::default() }));
                    runs.observers.borrow_mut().push((command.key().clone(), Rc::new(observer)));
                    queue.push_plain(command, runs.clone(), (), 0);
                    continue;
                }
            };
            let observed = async move {
                observer(Progress::Started);
                let (Ok(response) | Err(response)) = future.await;
                observer(Progress::Ended(response.clone()));
                Ok(response)
            };
            queue.push(Box::pin(observed), access, (), 0);
        }
        let mut responses = Vec::new();
        while responses.len() < requests.len() {
            poll_fn(|context| queue.poll(context)).await;
            responses.extend(std::iter::from_fn(|| queue.take()).map(|(response, ())| response));
        }
        responses
    }

    fn dispatch_words(&mut self, words: &[&str]) -> Step {
        redis::dispatch(self, words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
    }

    fn dispatch_request(&mut self, request: &Request) -> Step {
        let mut dispatch = |command: &str| self.dispatch_words(&words(command));
        match request {
            Request::Command(command) => dispatch(command),
            Request::Block(commands) => {
                for command in ["MULTI"].into_iter().chain(commands.iter().map(String::as_str)) {
                    assert!(matches!(dispatch(command), Step::Response(Response::Simple(_))), "{command} was not queued");
                }
                dispatch("EXEC")
            }
        }
    }
}

async fn finish_serial_step(step: Step) -> Response {
    let (Ok(response) | Err(response)) = match step {
        Step::Async(future, _) | Step::Block(future, ..) => future.await,
        Step::Response(response) | Step::Close(response) => Ok(response),
        Step::Plain(..) => unreachable!("a serial port has no plain commands"),
    };
    response
}

/// Traces and counts a reply. In a healthy cluster with a fixed ring, every command must run. If the ring changes, a block without
/// WATCH must still not be asked to retry.
fn report(frontend: &Frontend, request: Request, response: Response, may_retry: bool) {
    let node = frontend.task.node;
    frontend.task.effect(move |world| {
        let describe = || format!("Redis at {}: {request:?}: {response:?}", world.nodes[node].name);
        world.trace.event(world.time, format_args!("redis {node}"), describe);
        let has_run = matches!(response.clone().into(), Outcome::Replied(_));
        let is_retry = matches!(&response, Response::Error(text) if text.to_string().starts_with("RETRY "));
        let is_at_limit = world.plan.serial.memory_bytes_max.is_some()
            && matches!(&response, Response::Error(text) if text.to_string().starts_with("OOM the serial databases are full"));
        if !has_run && !is_at_limit && world.plan.is_fault_free() && (world.plan.ring.is_none() || (is_retry && !may_retry)) {
            world.violations.push(Violation::new("redis", format!("a command failed without cause: {}", describe())));
        }
        world.stats.redis_requests += 1;
        world.stats.redis_replies += u64::from(has_run);
        world.stats.serial_refusals += u64::from(is_at_limit && world.plan.serial.cache.is_none());
    });
}
