use super::*;
use crate::message::{Reply, Request};
use std::sync::Arc;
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

fn submit<'a>(mailbox: &'a Mailbox, lane: LaneId, name: &'static str) -> Ticket<'a> {
    mailbox.submit(lane, name, Call::Request(Request::Status))
}

fn admit(mailbox: &Mailbox, driver: &Arc<Task>) -> (Vec<&'static str>, Vec<u64>) {
    let mut batch = Vec::new();
    let waker = driver.clone().into();
    let _ = mailbox.poll_admit(&Context::from_waker(&waker), &mut batch, 100);
    assert!(mailbox.poll_admit(&Context::from_waker(&waker), &mut Vec::new(), 100).is_pending());
    batch.into_iter().map(|admitted| (admitted.frontend, admitted.id)).unzip()
}

fn poll(ticket: &mut Ticket<'_>, caller: &Arc<Task>) -> Poll<Completion> {
    ticket.poll(&Context::from_waker(&caller.clone().into()))
}

#[test]
fn a_full_lane_keeps_its_order_and_does_not_delay_another() {
    let (mailbox, driver, caller) = (Mailbox::default(), Arc::default(), Arc::default());
    let limited = mailbox.add_lane(2);
    let mut tickets = ["a", "b", "c", "d"].map(|name| submit(&mailbox, limited, name));
    let (names, ids) = admit(&mailbox, &driver);
    assert_eq!(names, ["a", "b"]);
    let _other = submit(&mailbox, LaneId::default(), "other");
    assert_eq!((driver.take_wakeups(), admit(&mailbox, &driver).0), (1, vec!["other"]));
    assert!(poll(&mut tickets[1], &caller).is_pending());
    mailbox.complete(ids[1], Completion::Response(Response::Request(Reply::Formed)));
    mailbox.complete(ids[1], Completion::Lost);
    assert_eq!((caller.take_wakeups(), driver.take_wakeups(), admit(&mailbox, &driver).0), (1, 1, vec!["c"]));
    assert!(matches!(poll(&mut tickets[1], &caller), Poll::Ready(Completion::Response(Response::Request(Reply::Formed)))));
}

#[test]
fn dropping_a_ticket_cancels_only_a_call_queued_in_a_limited_lane_and_leaks_nothing() {
    let (mailbox, driver) = (Mailbox::default(), Arc::default());
    let limited = mailbox.add_lane(1);
    let running = submit(&mailbox, limited, "running");
    let (_, mut ids) = admit(&mailbox, &driver);
    drop((running, submit(&mailbox, LaneId::default(), "kept")));
    (0..10_000).for_each(|_| drop(submit(&mailbox, limited, "cancelled")));
    assert!(mailbox.lock().lanes[1].queue.len() < 100);
    assert!(!mailbox.is_idle());
    mailbox.complete(ids.remove(0), Completion::Lost);
    let (names, ids) = admit(&mailbox, &driver);
    assert_eq!(names, ["kept"]);
    mailbox.complete(ids[0], Completion::Lost);
    assert!(mailbox.is_idle() && mailbox.lock().slots.is_empty());
}

#[test]
fn closing_tells_the_calls_that_never_ran_from_those_that_may_have() {
    let (mailbox, driver, caller) = (Mailbox::default(), Arc::default(), Arc::default());
    let limited = mailbox.add_lane(1);
    let [mut running, mut queued] = ["running", "queued"].map(|name| submit(&mailbox, limited, name));
    let (_, ids) = admit(&mailbox, &driver);
    assert!(poll(&mut running, &caller).is_pending() && poll(&mut queued, &caller).is_pending());
    mailbox.close();
    mailbox.complete(ids[0], Completion::Response(Response::Request(Reply::Formed)));
    assert_eq!(caller.take_wakeups(), 2);
    assert!(matches!(poll(&mut running, &caller), Poll::Ready(Completion::Lost)));
    assert!(matches!(poll(&mut queued, &caller), Poll::Ready(Completion::Rejected)));
    assert!(matches!(poll(&mut submit(&mailbox, limited, "late"), &caller), Poll::Ready(Completion::Rejected)));
    assert!(mailbox.is_idle() && mailbox.lock().slots.is_empty());
}

#[test]
fn the_slots_of_a_burst_are_freed_and_its_ids_end_no_later_call() {
    let (mailbox, driver, caller) = (Mailbox::default(), Arc::default(), Arc::default());
    let limited = mailbox.add_lane(1);
    let mut burst: Vec<_> = (0..=IDLE_SLOTS_MAX).map(|_| submit(&mailbox, limited, "burst")).collect();
    let (_, old_ids) = admit(&mailbox, &driver);
    burst.truncate(1);
    mailbox.complete(old_ids[0], Completion::Lost);
    assert!(poll(&mut burst[0], &caller).is_ready());
    assert!(mailbox.lock().slots.capacity() < 100 && mailbox.lock().lanes[1].queue.capacity() == 0);

    let mut later = submit(&mailbox, limited, "later");
    let (names, ids) = admit(&mailbox, &driver);
    assert_eq!(names, ["later"]);
    mailbox.complete(old_ids[0], Completion::Lost);
    mailbox.complete(ids[0], Completion::Response(Response::Request(Reply::Formed)));
    assert!(matches!(poll(&mut later, &caller), Poll::Ready(Completion::Response(Response::Request(Reply::Formed)))));
}
