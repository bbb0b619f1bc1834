use super::*;
use crate::message::Request;
use crate::peer::Call;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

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

impl Port {
    /// Runs the relay, and takes what it has for the driver.
    pub(in crate::server) fn take_batch(&self) -> Batch {
        let (context, mut batch) = (&Context::from_waker(Waker::noop()), Batch::default());
        self.run_relay(context, &mut Vec::new());
        let _ = self.poll_batch(context, &mut batch);
        batch
    }
}

fn submit<'a>(port: &'a Port, lane: LaneId, name: &'static str) -> Ticket<&'a Port> {
    port.submit(lane, name, Work::Call(Box::new(Call::Request(Request::Status))))
}

fn admit(port: &Port) -> (Vec<&'static str>, Vec<u64>) {
    port.take_batch().calls.into_iter().map(|admitted| (admitted.frontend, admitted.id)).unzip()
}

fn complete(port: &Port, id: u64) {
    port.complete(&mut vec![(id, Completion::Response(Box::new(crate::peer::Response::Locked { is_ordered: true })))]);
}

fn poll(ticket: &mut Ticket<&Port>, caller: &Arc<Task>) -> Poll<Completion> {
    ticket.poll(&Context::from_waker(&caller.clone().into()))
}

#[test]
fn a_pipeline_wakes_the_relay_the_driver_and_its_caller_once() {
    let (port, [relay, driver, caller]) = (Port::default(), [(); 3].map(|()| Arc::<Task>::default()));
    let run_relay = || port.run_relay(&Context::from_waker(&relay.clone().into()), &mut Vec::new());
    let mut batch = Batch::default();
    run_relay();
    assert!(port.poll_batch(&Context::from_waker(&driver.clone().into()), &mut batch).is_pending());
    let mut tickets = [(); 16].map(|()| submit(&port, LaneId::DEFAULT, "call"));
    assert!(tickets.iter_mut().all(|ticket| poll(ticket, &caller).is_pending()));
    assert_eq!((relay.take_wakeups(), driver.take_wakeups()), (1, 0));
    run_relay();
    assert!(port.poll_batch(&Context::from_waker(Waker::noop()), &mut batch).is_ready());
    assert_eq!((driver.take_wakeups(), batch.calls.len()), (1, 16));
    port.complete(&mut batch.calls.iter().map(|call| (call.id, Completion::Lost)).collect());
    run_relay();
    assert_eq!((relay.take_wakeups(), caller.take_wakeups()), (1, 1));
    assert!(tickets.iter_mut().all(|ticket| poll(ticket, &caller).is_ready()));
}

#[test]
fn reads_pass_the_writes_that_wait_for_a_link() {
    let port = Port::default();
    let write = |name| port.submit(LaneId::DEFAULT, name, Work::Call(Box::new(Call::Updates(Default::default()))));
    port.set_holds_writes(true);
    let _tickets = [write("a"), submit(&port, LaneId::DEFAULT, "read"), write("b")];
    assert_eq!(admit(&port).0, ["read"]);
    let _later = write("c");
    port.set_holds_writes(false);
    assert_eq!(admit(&port).0, ["a", "b", "c"]);
}

#[test]
fn a_full_lane_keeps_its_order_and_does_not_delay_another() {
    let (port, caller) = (Port::default(), Arc::default());
    let limited = port.add_lane(2);
    let mut tickets = ["a", "b", "c", "d"].map(|name| submit(&port, limited, name));
    let (names, ids) = admit(&port);
    assert_eq!(names, ["a", "b"]);
    let _other = submit(&port, LaneId::DEFAULT, "other");
    assert_eq!(admit(&port).0, ["other"]);
    assert!(poll(&mut tickets[1], &caller).is_pending());
    complete(&port, ids[1]);
    complete(&port, ids[1]);
    assert_eq!((admit(&port).0, caller.take_wakeups()), (vec!["c"], 1));
    assert!(matches!(poll(&mut tickets[1], &caller), Poll::Ready(Completion::Response(_))));
}

#[test]
fn reads_count_one_by_one_towards_the_limit_of_their_lane() {
    let port = Port::default();
    let limited = port.add_lane(4);
    let _tickets = ["a", "b", "c"].map(|name| port.submit(limited, name, Work::Call(Box::new(Call::Reads(vec!["k".into(); 3])))));
    let (names, ids) = admit(&port);
    assert_eq!(names, ["a", "b"]);
    complete(&port, ids[0]);
    assert_eq!(admit(&port).0, ["c"]);
}

#[test]
fn dropping_a_ticket_cancels_only_a_call_queued_in_a_limited_lane_and_leaks_nothing() {
    let port = Port::default();
    let limited = port.add_lane(1);
    let running = submit(&port, limited, "running");
    let (_, mut ids) = admit(&port);
    drop((running, submit(&port, LaneId::DEFAULT, "kept")));
    (0..10_000).for_each(|_| drop(submit(&port, limited, "cancelled")));
    assert!(port.lock().lanes[usize::from(limited.0)].queue.len() < 100);
    assert!(!port.is_idle());
    complete(&port, ids.remove(0));
    let (names, ids) = admit(&port);
    assert_eq!(names, ["kept"]);
    complete(&port, ids[0]);
    admit(&port);
    assert!(port.is_idle() && port.lock().slots.is_empty());
}

#[test]
fn closing_tells_the_calls_that_never_ran_from_those_that_may_have() {
    let (port, caller) = (Port::default(), Arc::default());
    let limited = port.add_lane(3);
    let [mut answered, mut running] = ["answered", "running"].map(|name| submit(&port, limited, name));
    let (_, ids) = admit(&port);
    let [mut untaken, mut queued] = ["untaken", "queued"].map(|name| submit(&port, limited, name));
    port.run_relay(&Context::from_waker(Waker::noop()), &mut Vec::new());
    assert!(poll(&mut running, &caller).is_pending() && poll(&mut queued, &caller).is_pending());
    complete(&port, ids[0]);
    port.close();
    complete(&port, ids[1]);
    assert_eq!((admit(&port).0.len(), caller.take_wakeups()), (0, 2));
    assert!(matches!(poll(&mut answered, &caller), Poll::Ready(Completion::Response(_))));
    assert!(matches!(poll(&mut running, &caller), Poll::Ready(Completion::Lost)));
    for rejected in [&mut untaken, &mut queued, &mut submit(&port, limited, "late")] {
        assert!(matches!(poll(rejected, &caller), Poll::Ready(Completion::Rejected)));
    }
    assert!(port.is_idle() && port.lock().slots.is_empty());
}

#[test]
fn a_caller_that_was_running_during_a_disconnection_submits_nothing() {
    let (port, caller) = (Port::default(), Arc::default());
    port.fail_all();
    assert!(matches!(poll(&mut submit(&port, LaneId::DEFAULT, "stale"), &caller), Poll::Ready(Completion::Rejected)));
    port.unlock(LockId(1), 1);
    let batch = port.take_batch();
    assert_eq!((batch.calls.len(), batch.unlocks), (0, vec![(LockId(1), 1)]));
    let _fresh = submit(&port, LaneId::DEFAULT, "fresh");
    assert_eq!(admit(&port).0, ["fresh"]);
}

#[test]
fn the_slots_of_a_burst_are_freed_and_its_ids_end_no_later_call() {
    let (port, caller) = (Port::default(), Arc::default());
    let limited = port.add_lane(1);
    let mut burst: Vec<_> = (0..=IDLE_SLOTS_MAX).map(|_| submit(&port, limited, "burst")).collect();
    let (_, old_ids) = admit(&port);
    burst.truncate(1);
    complete(&port, old_ids[0]);
    admit(&port);
    assert!(poll(&mut burst[0], &caller).is_ready());
    assert!(port.lock().slots.capacity() < 100 && port.lock().lanes[usize::from(limited.0)].queue.capacity() == 0);

    let mut later = submit(&port, limited, "later");
    let (names, ids) = admit(&port);
    assert_eq!(names, ["later"]);
    port.complete(&mut vec![(old_ids[0], Completion::Lost)]);
    complete(&port, ids[0]);
    admit(&port);
    assert!(matches!(poll(&mut later, &caller), Poll::Ready(Completion::Response(_))));
}

#[test]
fn chunks_wait_for_their_window_and_dropped_ones_never_run() {
    let port = Port::default();
    let [_first, dropped, _third, _fourth, _fifth] =
        ["a", "b", "c", "d", "e"].map(|name| submit(&port, LaneId::CHUNK_WRITES, name));
    let _others = [submit(&port, LaneId::DEFAULT, "lease"), submit(&port, LaneId::CHUNK_READS, "read")];
    let (names, ids) = admit(&port);
    assert_eq!(names, ["lease", "a", "read"]);
    drop(dropped);
    // A chunk that was alone sets the base latency, so the window grows however long it took.
    complete(&port, ids[1]);
    assert_eq!(admit(&port).0, ["c", "d"]);
}

#[test]
fn a_query_outlives_a_disconnection_but_not_the_port() {
    let (port, context) = (Port::default(), &mut Context::from_waker(Waker::noop()));
    let (mut answered, mut unanswered) = (Box::pin(port.query(Query::Metrics)), Box::pin(port.query(Query::Metrics)));
    assert!(answered.as_mut().poll(context).is_pending());
    port.fail_all();
    let Some(Query::Metrics(responder)) = port.take_batch().queries.pop() else { panic!("the query is gone") };
    responder.send("text".into()).unwrap();
    assert_eq!(answered.as_mut().poll(context), Poll::Ready(Some("text".into())));
    assert!(unanswered.as_mut().poll(context).is_pending());
    port.close();
    assert_eq!(unanswered.as_mut().poll(context), Poll::Ready(None));
    assert_eq!(Box::pin(port.query(Query::Metrics)).as_mut().poll(context), Poll::Ready(None));
}

#[test]
fn requests_that_have_ended_leave_their_lane_before_their_call_does() {
    let (port, caller) = (Port::default(), Arc::new(Task::default()));
    let limited = port.add_lane(3);
    let mut batch = port.submit(limited, "batch", Work::Call(Box::new(Call::Reads(vec!["k".into(); 3]))));
    let _others = ["a", "b", "c"].map(|name| submit(&port, limited, name));
    let (names, ids) = admit(&port);
    assert_eq!(names, ["batch"]);
    port.complete(&mut vec![(ids[0], Completion::Partial(1))]);
    assert_eq!(admit(&port).0, ["a", "b"]);
    assert!(poll(&mut batch, &caller).is_pending());
    complete(&port, ids[0]);
    assert_eq!(admit(&port).0, ["c"]);
}
