package orders;

import io.idemd.spring.Idempotency;
import io.idemd.spring.Idempotent;
import java.net.URI;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

@RestController
class Checkout {
    record Order(String card, long cents, String bank) {}

    record Receipt(String id, String charge) {}

    private final Bank bank;
    private final JdbcClient database;

    Checkout(Bank bank, JdbcClient database) {
        this.bank = bank;
        this.database = database;
    }

    @PostMapping("/orders")
    @Idempotent(name = "order", repeatable = true, hold = "${HOLD_MS}ms")
    public ResponseEntity<Receipt> order(@RequestBody Order order) {
        String id = Idempotency.derive("order");
        String charge = database.sql("SELECT charge FROM orders WHERE id = ?")
                .param(id)
                .query(String.class)
                .optional()
                .orElseGet(() -> chargeAndInsert(id, order));
        return ResponseEntity.created(URI.create("/orders/" + id)).body(new Receipt(id, charge));
    }

    private String chargeAndInsert(String id, Order order) {
        String charge = bank.charge(id, order).id();
        database.sql("INSERT INTO orders VALUES (?, ?, ?, ?) ON CONFLICT (id) DO NOTHING")
                .params(id, charge, order.card(), order.cents())
                .update();
        return charge;
    }
}
