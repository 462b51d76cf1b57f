package shop;

import io.idemd.Resolution;
import io.idemd.spring.AbandonedCall;
import io.idemd.spring.IdempotentResolver;
import io.idemd.spring.Idempotency;
import io.idemd.spring.Idempotent;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.validation.Valid;
import jakarta.validation.constraints.NotNull;
import jakarta.validation.constraints.Positive;
import java.net.ConnectException;
import java.net.URI;
import java.util.Map;
import org.springframework.http.HttpStatus;
import org.springframework.http.HttpStatusCode;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

@RestController
class Payments {
    record Payment(@NotNull String card, @Positive long cents) {}

    record Receipt(String charge, long cents) {}

    private final Provider provider;

    Payments(Provider provider) {
        this.provider = provider;
    }

    @PostMapping("/payments")
    @Idempotent(
            name = "charge",
            noEffectFor = ConnectException.class,
            releaseStatus = 423,
            resolver = "chargeResolver")
    public ResponseEntity<?> pay(@Valid @RequestBody Payment payment, HttpServletRequest request) {
        return charge(payment, request);
    }

    @PostMapping("/orders")
    @Idempotent(
            name = "order",
            repeatable = true,
            noEffectFor = ConnectException.class,
            releaseStatus = 423,
            resolver = "chargeResolver")
    public ResponseEntity<?> order(@Valid @RequestBody Payment payment, HttpServletRequest request) {
        return charge(payment, request);
    }

    @PostMapping("/tips")
    @Idempotent(
            name = "tip",
            scope = "'shop'",
            keyRequired = false,
            noEffectFor = ConnectException.class,
            releaseStatus = 423,
            resolver = "chargeResolver")
    public ResponseEntity<?> tip(@Valid @RequestBody Payment payment, HttpServletRequest request) {
        return charge(payment, request);
    }

    @PostMapping("/transfers")
    @Idempotent(
            name = "transfer",
            hold = "3s",
            noEffectFor = ConnectException.class,
            releaseStatus = 423,
            resolver = "chargeResolver")
    public ResponseEntity<?> transfer(@Valid @RequestBody Payment payment, HttpServletRequest request) {
        return charge(payment, request);
    }

    private ResponseEntity<?> charge(Payment payment, HttpServletRequest request) {
        String id = Shop.USES_IDEMD ? Idempotency.derive("bank") : "";
        Provider.Reply reply = provider.post(
                request.getHeader("X-Provider") + "/charges",
                Map.of("id", id, "user", request.getRemoteUser(), "card", payment.card(), "cents", payment.cents()));
        return switch (reply.answer()) {
            case "approve" -> {
                request.setAttribute("order_id", reply.charge());
                yield ResponseEntity.created(URI.create("/payments/" + reply.charge()))
                        .header("Set-Cookie", "receipt=" + reply.charge())
                        .body(new Receipt(reply.charge(), payment.cents()));
            }
            case "decline" -> throw new Errors.CardDeclinedException(reply.charge());
            case "fail" -> throw new ResponseStatusException(HttpStatusCode.valueOf(reply.status()));
            case "respond" -> ResponseEntity.status(reply.status()).body(Map.of("charge", reply.charge()));
            case "nothing" -> null;
            default -> throw new IllegalStateException("The provider's answer is unknown.");
        };
    }

    @Component("chargeResolver")
    record ChargeResolver(Provider provider, HttpServletRequest request) implements IdempotentResolver<ResponseEntity<?>> {
        @Override
        public Resolution<ResponseEntity<?>> resolve(AbandonedCall call) {
            Provider.Reply reply = provider.post(
                    request.getHeader("X-Provider") + "/lookups",
                    Map.of("id", call.derive("bank"), "user", call.principal().getName(), "key", call.key()));
            return switch (reply.answer()) {
                case "charged" ->
                    Resolution.completed(
                            ResponseEntity.status(HttpStatus.CREATED).body(Map.of("charge", reply.charge())));
                case "never-seen" -> Resolution.runAgain();
                default -> Resolution.unknown();
            };
        }
    }
}
