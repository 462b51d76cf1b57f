package io.idemd.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.lang.reflect.UndeclaredThrowableException;
import java.util.Objects;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/** Sees each exception before the application's handlers, which must not render a replay or a problem document. */
@Order(Ordered.HIGHEST_PRECEDENCE)
record ErrorObserver(ObjectProvider<HandlerExceptionResolver> resolvers) implements HandlerExceptionResolver {
    @Override
    public ModelAndView resolveException(
            HttpServletRequest request, HttpServletResponse response, Object handler, Exception error) {
        Exchange exchange = Exchange.of(request);
        if (exchange == null) {
            return null;
        }
        if (exchange.hasAnswer()) {
            return new ModelAndView();
        }
        exchange.noteError();
        // The proxy wraps the checked cause of a NoEffectException, and a catch-all handler would match that wrapper.
        if (error instanceof UndeclaredThrowableException
                && error.getCause() instanceof Exception cause
                && cause == exchange.thrown()) {
            return resolvers
                    .orderedStream()
                    .map(resolver -> resolver.resolveException(request, response, handler, cause))
                    .filter(Objects::nonNull)
                    .findFirst()
                    .orElse(null);
        }
        return null;
    }
}
