package shop;

import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import org.springframework.web.client.ResourceAccessException;

/** Spring Boot's error page renders all other exceptions as JSON, including ResponseStatusException. */
@RestControllerAdvice
class Errors {
    @SuppressWarnings("serial")
    static class CardDeclinedException extends RuntimeException {
        private final String charge;

        CardDeclinedException(String charge) {
            this.charge = charge;
        }
    }

    @ExceptionHandler(CardDeclinedException.class)
    ProblemDetail declined(CardDeclinedException error) {
        var problem = ProblemDetail.forStatusAndDetail(HttpStatus.PAYMENT_REQUIRED, "The card was declined.");
        problem.setProperty("code", "card_declined");
        problem.setProperty("charge", error.charge);
        return problem;
    }

    @ExceptionHandler(ResourceAccessException.class)
    ProblemDetail unreachable() {
        return ProblemDetail.forStatusAndDetail(HttpStatus.SERVICE_UNAVAILABLE, "The provider is unreachable.");
    }
}
