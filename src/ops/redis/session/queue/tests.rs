use super::*;
use crate::message::Expiry;
use crate::message::operation::Operation;
use crate::message::update::KeyUpdate;
use crate::ops::redis::response::ReadAs;
use crate::ops::redis::session::key_access::KEYS_MAX;
use bytes::Bytes;
use std::cell::RefCell;
use std::task::Waker;
use tokio::sync::oneshot;

/// A test harness whose commands start when polled and finish on demand.
#[derive(Default)]
struct Harness {
    queue: Queue<u8>,
    started: Rc<RefCell<Vec<i64>>>,
    ends: Vec<Option<oneshot::Sender<()>>>,
}

impl Harness {
    fn push(&mut self, access: KeyAccess) {
        let (end, completed) = oneshot::channel();
        let (started, number) = (self.started.clone(), self.ends.len() as i64);
        self.ends.push(Some(end));
        let future = async move {
            started.borrow_mut().push(number);
            let _ = completed.await;
            Ok(Response::Integer(number))
        };
        self.queue.push(Box::pin(future), access, 2, 10);
    }

    fn keys(&mut self, keys: &[&str], writes: bool) {
        let access = KeyAccess::keys(keys.iter().map(|key| key.as_bytes()), if writes { Usage::PlainWrite } else { Usage::Read });
        self.push(access);
    }

    /// Finishes command `number` and returns the newly started commands, in order.
    fn end(&mut self, number: usize) -> Vec<i64> {
        let _ = self.ends[number].take().map(|end| end.send(()));
        self.started()
    }

    fn started(&mut self) -> Vec<i64> {
        let _ = self.queue.poll(&mut Context::from_waker(Waker::noop()));
        std::mem::take(&mut *self.started.borrow_mut())
    }

    fn responses(&mut self) -> Vec<Response> {
        std::iter::from_fn(|| self.queue.take()).map(|(response, _)| response).collect()
    }
}

#[test]
fn writes_to_a_key_are_serialized_and_reads_overlap() {
    let mut harness = Harness::default();
    harness.keys(&["a"], true);
    harness.keys(&["a"], false);
    harness.keys(&["a"], false);
    harness.keys(&["a"], true);
    harness.keys(&["b"], true);
    assert_eq!(harness.started(), [0, 4]);
    assert_eq!(harness.end(0), [1, 2]);
    assert!(harness.end(1).is_empty());
    assert_eq!(harness.end(2), [3]);
}

#[test]
fn responses_follow_command_order() {
    let mut harness = Harness::default();
    ["a", "b", "c"].iter().for_each(|key| harness.keys(&[key], true));
    harness.queue.push_response(Response::OK, 3);
    harness.started();
    harness.end(2);
    assert_eq!(harness.responses(), []);
    harness.end(0);
    assert_eq!(harness.responses(), [Response::Integer(0)]);
    harness.end(1);
    assert_eq!(harness.responses(), [Response::Integer(1), Response::Integer(2), Response::OK]);
    assert_eq!((harness.queue.weight(), harness.queue.bytes(), harness.queue.waiting), (0, 0, 0));
    assert!(harness.queue.is_empty());
}

#[test]
fn command_on_all_keys_is_a_barrier() {
    let mut harness = Harness::default();
    harness.keys(&["a", "b"], true);
    harness.push(KeyAccess::All { writes: false });
    harness.push(KeyAccess::Nothing);
    harness.keys(&["c"], false);
    assert_eq!(harness.started(), [0, 2]);
    assert_eq!(harness.end(0), [1]);
    assert_eq!(harness.end(1), [3]);
    let many: Vec<String> = (0..=KEYS_MAX).map(|number| number.to_string()).collect();
    assert_eq!(KeyAccess::keys(many.iter().map(|key| key.as_bytes()), Usage::Read), KeyAccess::All { writes: false });
}

#[test]
fn waiting_command_blocks_later_conflicting_commands() {
    let mut harness = Harness::default();
    harness.keys(&["a"], true);
    harness.keys(&["a", "b"], true);
    harness.keys(&["b"], false);
    assert_eq!(harness.started(), [0]);
    assert_eq!(harness.end(0), [1]);
    assert_eq!(harness.end(1), [2]);
}

#[test]
fn abandoned_queue_finishes_only_its_running_writes() {
    let mut harness = Harness::default();
    [("a", false), ("b", true), ("b", true)].into_iter().for_each(|(key, writes)| harness.keys(&[key], writes));
    assert_eq!(harness.started(), [0, 1]);
    harness.queue.abandon();
    assert_eq!(harness.ends.iter().flatten().map(oneshot::Sender::is_closed).collect::<Vec<_>>(), [true, false, true]);
    assert!(harness.end(1).is_empty() && harness.queue.is_empty());
}

#[test]
fn large_response_raises_projected_memory_use() {
    let mut harness = Harness::default();
    harness.push(KeyAccess::Nothing);
    assert_eq!(harness.queue.projected_bytes(), 10 + VALUE_BYTES_MAX);
    harness.queue.response_bytes_estimate = 0;
    assert_eq!(harness.queue.projected_bytes(), 10);
    harness.queue.slots[0].state = State::Running(Box::pin(async { Ok(Response::Bulk(vec![0; 1_000].into())) }));
    harness.started();
    assert!(harness.queue.bytes() > 1_000 && harness.queue.projected_bytes() > 2_000);
}

/// Replies with the keys, and records its calls.
#[derive(Default)]
struct Echo(RefCell<Vec<usize>>);

impl Runner for Echo {
    fn start(self: Rc<Self>, run: Run) -> CommandFuture {
        let keys = match run {
            Run::Gets(keys, _) => keys,
            Run::Updates(writes) => writes.into_iter().map(|write| write.key).collect(),
        };
        Box::pin(async move {
            self.0.borrow_mut().push(keys.len());
            Ok(Response::Array(keys.into_iter().map(Response::Bulk).collect()))
        })
    }
}

#[test]
fn consecutive_gets_share_bounded_calls_and_keep_their_order() {
    let (mut harness, echo) = (Harness::default(), Rc::new(Echo::default()));
    let keys = Vec::from_iter((0..KEYS_MAX + 5).map(|number| Bytes::from(number.to_string())));
    keys.iter().for_each(|key| harness.queue.push_plain(Plain::Get(key.clone(), ReadAs::Text), echo.clone(), 2, 10));
    assert_eq!((harness.queue.weight(), harness.queue.bytes()), (keys.len(), 10 * keys.len()));
    harness.started();
    assert_eq!(echo.0.take(), [KEYS_MAX, 5]);
    assert_eq!(harness.responses(), Vec::from_iter(keys.into_iter().map(Response::Bulk)));
    assert_eq!((harness.queue.weight(), harness.queue.projected_bytes(), harness.queue.is_empty()), (0, 0, true));
}

#[test]
fn get_behind_a_write_waits_alone_and_a_write_waits_for_a_run() {
    let (mut harness, echo) = (Harness::default(), Rc::new(Echo::default()));
    harness.keys(&["b"], true);
    ["a", "b", "c", "d"]
        .into_iter()
        .for_each(|key| harness.queue.push_plain(Plain::Get(key.into(), ReadAs::Text), echo.clone(), 2, 10));
    harness.keys(&["d"], true);
    assert_eq!(harness.queue.waiting, 2);
    assert_eq!((harness.started(), echo.0.take()), (vec![0, 1], vec![1, 2]));
    harness.end(0);
    assert_eq!(echo.0.take(), [1]);
    assert_eq!(harness.responses()[1..], ["a", "b", "c", "d"].map(Response::bulk));
}

#[test]
fn skipped_reads_do_not_run_and_the_writes_behind_them_do() {
    let (mut harness, echo) = (Harness::default(), Rc::new(Echo::default()));
    for command in [Plain::Get("a".into(), ReadAs::Text), Plain::Get("b".into(), ReadAs::Text), set("a")] {
        harness.queue.push_plain(command, echo.clone(), 2, 10);
    }
    harness.queue.skip_reads();
    harness.started();
    assert_eq!((echo.0.take(), harness.responses()), (vec![1], vec![Response::Null, Response::Null, Response::bulk("a")]));
}

fn set(key: &'static str) -> Plain {
    Plain::Update(KeyUpdate { key: key.into(), operation: Operation::Put("v".into(), Expiry::Never) })
}

#[test]
fn sets_share_a_call_until_a_key_repeats_or_the_kind_changes() {
    let (mut harness, echo) = (Harness::default(), Rc::new(Echo::default()));
    for command in [
        set("a"),
        set("b"),
        set("c"),
        set("a"),
        set("d"),
        Plain::Get("e".into(), ReadAs::Text),
        Plain::Get("d".into(), ReadAs::Text),
    ] {
        harness.queue.push_plain(command, echo.clone(), 2, 10);
    }
    assert_eq!(harness.queue.waiting, 2);
    harness.started();
    assert_eq!(echo.0.take(), [3, 1, 1, 1, 1]);
    assert_eq!(harness.responses(), ["a", "b", "c", "a", "d", "e", "d"].map(Response::bulk));
    assert_eq!((harness.queue.writers, harness.queue.weight(), harness.queue.projected_bytes()), (0, 0, 0));
}

#[test]
fn sets_that_arrive_just_before_a_disconnect_still_run() {
    let (mut harness, echo) = (Harness::default(), Rc::new(Echo::default()));
    [set("a"), set("b"), Plain::Get("c".into(), ReadAs::Text)]
        .into_iter()
        .for_each(|it| harness.queue.push_plain(it, echo.clone(), 2, 10));
    harness.queue.abandon();
    harness.started();
    assert_eq!((echo.0.take(), harness.queue.is_empty()), (vec![2], true));
}
