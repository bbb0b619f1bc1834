//! Hinted handoff: selects fallback nodes, accepts hints for owners that are down, and delivers them.

use crate::broken::mutant;
use crate::hinted_handoff::without_expired;
use crate::message::{Applied, Apply, DebtStatus, Message, Naming, OperationId, Position};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::MemberId;
use crate::storage::StoreError;
use smallvec::smallvec;

impl Peer {
    /// Delivers hints to reachable targets, as fast as their send windows allow.
    pub(in crate::peer) fn deliver_hints(&mut self, now: Now, outbox: &mut Vec<Output>) {
        let store = self.replica.store();
        // A delivery needs a WAL record. Like a delete, it frees more space than it uses.
        if store.hints() == 0 || !store.takes_removals() {
            return;
        }
        let debtors: Vec<MemberId> = store.debtors().collect();
        for member in debtors {
            if self.cluster.is_live(member) {
                self.deliver_hints_to(now, member, outbox);
            } else {
                self.repair.handoff.forget(member);
            }
        }
    }

    fn deliver_hints_to(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Output>) {
        while let Some(after) = self.repair.handoff.turn(now.monotonic_ms, member) {
            let Some(hint) = self.replica.store().next_hint_for(member, after) else {
                if self.replica.store().next_hint_for(member, Position(0)).is_some() {
                    self.repair.handoff.end_round(now.monotonic_ms, member);
                }
                return;
            };
            let id = self.next_operation_id();
            let (partition, key) = (hint.partition, hint.key.clone());
            self.repair.handoff.send(now.monotonic_ms, id, member, hint);
            self.run_in_order(now, partition, Task::DeliverHint(key, id), outbox);
        }
    }

    /// Sends a hint, provided that its record is in memory.
    pub(in crate::peer) fn try_deliver_hint(
        &mut self,
        now: Now,
        id: OperationId,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let Some(payment) = self.repair.handoff.payment(id).cloned() else { return Ok(()) };
        match self.replica.store_mut().hint_to_pay(payment.partition, &payment.key)? {
            Some((entry, position)) if position == payment.position => {
                // Drop expired versions only if the wall clock is trusted.
                let entry = match self.cluster.is_clock_trusted(self.now) {
                    true => without_expired(&entry, now.wall_ms).unwrap_or(entry),
                    false => entry,
                };
                let apply = Apply {
                    operation: id,
                    key: payment.key.clone(),
                    entry,
                    naming: Naming::Nothing,
                    owed: Vec::new(),
                    relief: true,
                };
                outbox.push(Output::Send { to: smallvec![payment.member], message: Message::Apply(apply), after: Position(0) });
                mutant!(HintDropped, self.on_hint_delivered(payment.member, id));
            }
            // The hint has been updated and will be sent from its new LSN, or it is no longer needed.
            _ => self.repair.handoff.cancel(id),
        }
        Ok(())
    }

    /// Handles the response to a hint delivery. Returns false if `id` is not a delivery.
    pub(in crate::peer) fn on_hint_applied(&mut self, now: Now, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        if self.repair.handoff.payment(id).is_none() {
            return false;
        }
        match &applied.refused {
            None => self.on_hint_delivered(from, id),
            Some(reason) => {
                if self.repair.handoff.on_refused(now.monotonic_ms, id, from) {
                    tracing::debug!(from = ?from, reason, "the hint target rejected a hint");
                }
            }
        }
        true
    }

    /// Backs off after a hint's record could not be read. The hint is retried later.
    pub(in crate::peer) fn on_hint_unreadable(&mut self, now: Now, id: OperationId, reason: &str) {
        if let Some(member) = self.repair.handoff.payment(id).map(|payment| payment.member) {
            tracing::warn!(owed_to = ?member, reason, "cannot read a hint");
            self.repair.handoff.on_refused(now.monotonic_ms, id, member);
        }
    }

    fn on_hint_delivered(&mut self, from: MemberId, id: OperationId) {
        if let Some(payment) = self.repair.handoff.on_paid(id, from) {
            self.replica.store_mut().pay_hint(payment.partition, &payment.key, payment.member, payment.position);
        }
    }

    /// The pending hints per target, for the status report.
    pub(in crate::peer) fn pending_hints(&self, now: Now) -> Vec<DebtStatus> {
        let status = |debt: crate::storage::Debt| {
            let founder = self.cluster.founders().iter().find(|founder| founder.member == debt.member);
            let (paid, in_flight) = self.repair.handoff.progress(debt.member);
            DebtStatus {
                member: debt.member,
                name: founder.map_or_else(|| format!("{:?}", debt.member), |founder| founder.name.clone()),
                hints: debt.hints,
                bytes: debt.bytes,
                oldest_ms: now.wall_ms.saturating_sub(debt.since_ms),
                paid,
                in_flight,
            }
        };
        self.replica.store().debts().map(status).collect()
    }
}
