package io.idemd.example;

import io.idemd.spring.Idempotent;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
class Payments {
    private final Ledger ledger;

    Payments(Ledger ledger) {
        this.ledger = ledger;
    }

    @KafkaListener(id = "charges", topics = "charges")
    @Idempotent(
            name = "charge",
            key = "#order.id",
            fingerprint = {"#order.card", "#order.cents"},
            createdAt = "#order.createdAt",
            resolver = "chargeResolver")
    @Transactional
    public void charge(Order order) {
        ledger.add("charge", order);
    }

    @KafkaListener(id = "refunds", topics = "refunds")
    @Idempotent(
            name = "refund",
            key = "#order.id",
            fingerprint = {"#order.card", "#order.cents"},
            createdAt = "#order.createdAt",
            resolver = "refundResolver")
    @Transactional
    public void refund(Order order) {
        ledger.add("refund", order);
    }
}
