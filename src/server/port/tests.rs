use super::*;
use crate::message::Request;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

const FORMED: Response = Response::Request(Reply::Formed);

#[derive(Default)]
struct Task(AtomicUsize);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Task {
    fn take_wakeups(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed)
    }
}

fn submit<'a>(port: &'a Port, lane: LaneId, name: &'static str) -> Ticket<&'a Port> {
    port.submit(lane, name, Call::Request(Request::Status))
}

fn admit(port: &Port, driver: &Arc<Task>) -> (Vec<&'static str>, Vec<u64>) {
    let mut batch = Vec::new();
    let waker = driver.clone().into();
    let _ = port.poll_admit(&Context::from_waker(&waker), &mut batch, 100);
    assert!(port.poll_admit(&Context::from_waker(&waker), &mut Vec::new(), 100).is_pending());
    batch.into_iter().map(|admitted| (admitted.frontend, admitted.from.request)).unzip()
}

fn poll(ticket: &mut Ticket<&Port>, caller: &Arc<Task>) -> Poll<Completion> {
    ticket.poll(&Context::from_waker(&caller.clone().into()))
}

#[test]
fn a_full_lane_keeps_its_order_and_does_not_delay_another() {
    let (port, driver, caller) = (Port::default(), Arc::default(), Arc::default());
    let limited = port.add_lane(2);
    let mut tickets = ["a", "b", "c", "d"].map(|name| submit(&port, limited, name));
    let (names, ids) = admit(&port, &driver);
    assert_eq!(names, ["a", "b"]);
    let _other = submit(&port, LaneId::DEFAULT, "other");
    assert_eq!((driver.take_wakeups(), admit(&port, &driver).0), (1, vec!["other"]));
    assert!(poll(&mut tickets[1], &caller).is_pending());
    port.complete(ids[1], FORMED);
    port.complete(ids[1], FORMED);
    assert_eq!((caller.take_wakeups(), driver.take_wakeups(), admit(&port, &driver).0), (1, 1, vec!["c"]));
    assert!(matches!(poll(&mut tickets[1], &caller), Poll::Ready(Completion::Response(Response::Request(Reply::Formed)))));
}

#[test]
fn dropping_a_ticket_cancels_only_a_call_queued_in_a_limited_lane_and_leaks_nothing() {
    let (port, driver) = (Port::default(), Arc::default());
    let limited = port.add_lane(1);
    let running = submit(&port, limited, "running");
    let (_, mut ids) = admit(&port, &driver);
    drop((running, submit(&port, LaneId::DEFAULT, "kept")));
    (0..10_000).for_each(|_| drop(submit(&port, limited, "cancelled")));
    assert!(port.lock().lanes[limited.0].queue.len() < 100);
    assert!(!port.is_idle());
    port.complete(ids.remove(0), FORMED);
    let (names, ids) = admit(&port, &driver);
    assert_eq!(names, ["kept"]);
    port.complete(ids[0], FORMED);
    assert!(port.is_idle() && port.lock().slots.is_empty());
}

#[test]
fn closing_tells_the_calls_that_never_ran_from_those_that_may_have() {
    let (port, driver, caller) = (Port::default(), Arc::default(), Arc::default());
    let limited = port.add_lane(1);
    let [mut running, mut queued] = ["running", "queued"].map(|name| submit(&port, limited, name));
    let (_, ids) = admit(&port, &driver);
    assert!(poll(&mut running, &caller).is_pending() && poll(&mut queued, &caller).is_pending());
    port.close();
    port.complete(ids[0], FORMED);
    assert_eq!(caller.take_wakeups(), 2);
    assert!(matches!(poll(&mut running, &caller), Poll::Ready(Completion::Lost)));
    assert!(matches!(poll(&mut queued, &caller), Poll::Ready(Completion::Rejected)));
    assert!(matches!(poll(&mut submit(&port, limited, "late"), &caller), Poll::Ready(Completion::Rejected)));
    assert!(port.is_idle() && port.lock().slots.is_empty());
}

#[test]
fn the_slots_of_a_burst_are_freed_and_its_ids_end_no_later_call() {
    let (port, driver, caller) = (Port::default(), Arc::default(), Arc::default());
    let limited = port.add_lane(1);
    let mut burst: Vec<_> = (0..=IDLE_SLOTS_MAX).map(|_| submit(&port, limited, "burst")).collect();
    let (_, old_ids) = admit(&port, &driver);
    burst.truncate(1);
    port.complete(old_ids[0], FORMED);
    assert!(poll(&mut burst[0], &caller).is_ready());
    assert!(port.lock().slots.capacity() < 100 && port.lock().lanes[limited.0].queue.capacity() == 0);

    let mut later = submit(&port, limited, "later");
    let (names, ids) = admit(&port, &driver);
    assert_eq!(names, ["later"]);
    port.complete(old_ids[0], FORMED);
    port.complete(ids[0], FORMED);
    assert!(matches!(poll(&mut later, &caller), Poll::Ready(Completion::Response(Response::Request(Reply::Formed)))));
}

#[test]
fn chunks_wait_for_their_window_and_dropped_ones_never_run() {
    let (port, driver) = (Port::default(), Arc::default());
    let [_first, dropped, _third, _fourth, _fifth] =
        ["a", "b", "c", "d", "e"].map(|name| submit(&port, LaneId::CHUNK_WRITES, name));
    let _others = [submit(&port, LaneId::OBJECTS, "lease"), submit(&port, LaneId::CHUNK_READS, "read")];
    let (names, ids) = admit(&port, &driver);
    assert_eq!(names, ["lease", "a", "read"]);
    drop(dropped);
    // A chunk that was alone sets the base latency, so the window grows however long it took.
    port.complete(ids[1], FORMED);
    assert_eq!(admit(&port, &driver).0, ["c", "d"]);
}

#[test]
fn a_query_outlives_a_disconnection_but_not_the_port() {
    let (port, context) = (Port::default(), &mut Context::from_waker(Waker::noop()));
    let (mut answered, mut unanswered) = (Box::pin(port.query(Query::Metrics)), Box::pin(port.query(Query::Metrics)));
    assert!(answered.as_mut().poll(context).is_pending());
    port.fail_all();
    let Poll::Ready(mut queries) = port.poll_admit(context, &mut Vec::new(), 1) else { panic!("the query is gone") };
    let Some(Query::Metrics(responder)) = queries.pop() else { panic!("the query has changed") };
    responder.send("text".into()).unwrap();
    assert_eq!(answered.as_mut().poll(context), Poll::Ready(Some("text".into())));
    assert!(unanswered.as_mut().poll(context).is_pending());
    port.close();
    assert_eq!(unanswered.as_mut().poll(context), Poll::Ready(None));
    assert_eq!(Box::pin(port.query(Query::Metrics)).as_mut().poll(context), Poll::Ready(None));
}
