use super::*;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// A peer that has run undisturbed for a while.
fn peer() -> Arc<Interruptions> {
    Arc::new(Interruptions::new(10_000))
}

/// Lets the peer run, and calls `each_tick` as its timer would.
fn run(peer: &Interruptions, ms: u64, each_tick: fn(&Interruptions, u64)) {
    for _ in 0..ms / 100 {
        let now_ms = peer.now_ms() + 100;
        peer.observe(now_ms);
        each_tick(peer, now_ms);
    }
}

fn run_healthy(peer: &Interruptions, ms: u64) {
    run(peer, ms, |_, _| {});
}

fn pause(peer: &Interruptions, ms: u64) {
    peer.observe(peer.now_ms() + ms);
}

/// A connection whose client closes right behind its requests.
fn closing(peer: &Arc<Interruptions>) -> Arc<ConnectionWatch> {
    ConnectionWatch::new(peer.clone(), || true)
}

fn gives_up_next_request(connection: &ConnectionWatch) -> bool {
    connection.on_first_request();
    connection.has_given_up()
}

#[test]
fn a_long_wait_at_a_healthy_peer_gives_up_nothing() {
    let peer = peer();
    let connection = closing(&peer);
    run_healthy(&peer, 60_000);
    assert!(!connection.has_given_up());
}

#[test]
fn a_pause_holds_up_its_backlog_and_nothing_later() {
    let peer = peer();
    let [waiting, unread, idle] = [(); 3].map(|()| closing(&peer));
    pause(&peer, 300);

    assert!(gives_up_next_request(&unread));
    assert!(gives_up_next_request(&closing(&peer)), "it was waiting to be accepted");

    run_healthy(&peer, 500);
    assert!(waiting.has_given_up());
    assert!(gives_up_next_request(&unread), "the rest of its pipeline");
    assert!(!gives_up_next_request(&idle));
    assert!(!gives_up_next_request(&closing(&peer)));
}

#[test]
fn a_client_that_outlasts_a_pause_may_close_later() {
    let peer = peer();
    let is_closed = Arc::new(AtomicBool::new(false));
    let socket = is_closed.clone();
    let connection = ConnectionWatch::new(peer.clone(), move || socket.load(Relaxed));

    pause(&peer, 2_000);
    run_healthy(&peer, 500);
    connection.on_progress();
    is_closed.store(true, Relaxed);
    assert!(!connection.has_given_up());
}

#[test]
fn a_cut_holds_up_only_the_connections_that_wait() {
    let peer = peer();
    let [waiting, served] = [(); 2].map(|()| closing(&peer));
    for _ in 0..10 {
        run(&peer, 100, Interruptions::record_cut);
        served.on_progress();
    }
    assert!(waiting.has_given_up());
    assert!(!served.has_given_up());
}

#[test]
fn input_from_an_isolation_may_arrive_as_long_after_it() {
    let peer = peer();
    let [retransmitted, idle] = [(); 2].map(|()| closing(&peer));

    // A suspended machine.
    pause(&peer, 20_000);
    run(&peer, 1_000, Interruptions::record_isolation);

    run_healthy(&peer, 20_000);
    assert!(gives_up_next_request(&retransmitted));
    assert!(!gives_up_next_request(&closing(&peer)));

    run_healthy(&peer, 2_000);
    assert!(!gives_up_next_request(&idle));
}
