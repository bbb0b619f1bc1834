use super::*;
use futures_util::FutureExt;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

const MIB: usize = 1 << 20;

fn fill(ledger: &Arc<Ledger>, class: Class, bytes: usize) -> Vec<Charge> {
    std::iter::from_fn(|| ledger.try_take(class, bytes)).collect()
}

#[test]
fn the_floors_and_the_least_pool_fit_beside_the_keys_of_a_full_peer() {
    assert!(Class::TABLE.iter().enumerate().all(|(index, (class, ..))| *class as usize == index));
    let floors: usize = Class::TABLE.iter().map(|(_, _, floor, _)| floor).sum();
    assert_eq!(floors + POOL_PARTS_MIN, PARTS / 16 * 3);
}

#[test]
fn a_class_that_takes_the_whole_pool_leaves_the_others_their_floors() {
    for (free_mib, responses) in [(128, 32), (60, 14), (0, 8)] {
        let ledger = Ledger::new(128 * MIB);
        ledger.fit_pool(free_mib * MIB, Headroom::Ample);
        let held = [Class::Responses, Class::Requests, Class::Pages].map(|class| fill(&ledger, class, MIB));
        assert_eq!((held[0].len(), held[2].len()), (responses, 2));
        drop(held);
        assert_eq!((ledger.total(), ledger.drawn()), (0, 0));
    }
}

#[test]
fn only_one_very_large_charge_exceeds_the_pool() {
    let ledger = Ledger::new(128 * MIB);
    ledger.fit_pool(128 * MIB, Headroom::Low);
    let mut batch = ledger.try_take(Class::Batches, MIB).unwrap();
    assert!(batch.try_set(16 * MIB));
    assert!(ledger.try_take(Class::Requests, 16 * MIB).is_none());
    drop(batch);
    assert_eq!(fill(&ledger, Class::Requests, 16 * MIB).len(), 1);
}

#[tokio::test]
async fn near_the_limit_an_overdraft_waits_for_the_others_but_not_without_end() {
    let ledger = Ledger::new(128 * MIB);
    let _batch = ledger.charge(Class::Batches, 40 * MIB);
    assert!(ledger.try_take(Class::Requests, 3 * MIB).is_some());

    ledger.fit_pool(128 * MIB, Headroom::Low);
    assert!(ledger.try_take(Class::Requests, MIB).is_some() && ledger.try_take(Class::Requests, 3 * MIB).is_none());
    assert_eq!(ledger.take(Class::Requests, 3 * MIB).await.unwrap().bytes(), 3 * MIB);
}

#[tokio::test]
async fn without_headroom_large_buffers_wait_for_the_others_and_small_ones_do_not() {
    let ledger = Ledger::new(128 * MIB);
    ledger.fit_pool(0, Headroom::Exhausted);
    let stalled = [Class::Responses, Class::Native].map(|class| ledger.try_take(class, 3 * MIB).unwrap());
    assert!(ledger.try_take(Class::SmallResponses, 100_000).is_some() && ledger.try_take(Class::Reports, MIB).is_some());

    let mut waiting = Box::pin(ledger.take(Class::Requests, MIB));
    tokio::select! {
        biased;
        _ = &mut waiting => panic!("there is no room"),
        () = ledger.shortage() => drop(stalled),
    }
    assert_eq!(waiting.await.unwrap().bytes(), MIB);
}

#[test]
fn an_excused_charge_delays_no_overdraft_and_excuses_no_later_one() {
    let ledger = Ledger::new(128 * MIB);
    ledger.fit_pool(0, Headroom::Exhausted);
    let staying = ledger.charge(Class::Redis, 5 * MIB);
    assert!(ledger.try_take(Class::Requests, MIB).is_none());
    ledger.excuse_charges();
    assert!(ledger.try_take(Class::Requests, MIB).is_some());

    drop(staying);
    ledger.fit_pool(0, Headroom::Exhausted);
    let _next = ledger.charge(Class::Redis, 5 * MIB);
    assert!(ledger.try_take(Class::Requests, MIB).is_none());
}

#[test]
fn any_order_of_small_charges_stays_within_the_floors_and_the_pool() {
    let ledger = Ledger::new(128 * MIB);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut charges = Vec::new();
    let mut peak = 0;
    for _ in 0..20_000 {
        let (class, ..) = Class::TABLE[random.random_range(0..Class::TABLE.len())];
        charges.extend(ledger.try_take(class, random.random_range(1..64 << 10)));
        if random.random_bool(0.3) && !charges.is_empty() {
            drop(charges.swap_remove(random.random_range(0..charges.len())));
        }
        peak = peak.max(ledger.total());
    }
    assert_eq!(ledger.total(), charges.iter().map(Charge::bytes).sum::<usize>());
    assert!((49 * MIB..51 * MIB).contains(&peak), "{peak}");
}

#[tokio::test]
async fn callers_get_room_in_order_and_report_the_shortage() {
    let ledger = Ledger::new(128 * MIB);
    let mut held = fill(&ledger, Class::Responses, MIB);
    let mut first = Box::pin(ledger.take(Class::Responses, 2 * MIB));
    let mut second = Box::pin(ledger.take(Class::Responses, MIB));
    tokio::select! {
        biased;
        _ = &mut first => panic!("there is no room"),
        _ = &mut second => panic!("there is no room"),
        () = ledger.shortage() => {}
    }

    held.pop();
    assert!(second.as_mut().now_or_never().is_none() && ledger.try_take(Class::Responses, MIB).is_none());
    held.pop();
    drop(first.await.unwrap());
    assert_eq!(second.await.unwrap().bytes(), MIB);
    assert_eq!(ledger.waiting.load(SeqCst), 0);
}

#[tokio::test]
async fn a_slow_sender_gives_way_only_if_its_memory_is_wanted() {
    let ledger = Ledger::new(128 * MIB);
    let _held = [fill(&ledger, Class::Requests, MIB), Vec::from_iter(ledger.try_take(Class::SmallRequests, 10_000))];
    let since = Instant::now() - Duration::from_millis(SLOW_SENDER_MS);
    let silent = |class| ledger.unless_stalled(class, since, std::future::pending::<()>());
    tokio::select! {
        biased;
        _ = ledger.take(Class::Requests, MIB) => panic!("there is no room"),
        _ = silent(Class::SmallRequests) => panic!("its class is within its floor"),
        _ = silent(Class::Requests) => {}
    }
}
