package io.idemd.spring;

import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequestEvent;
import jakarta.servlet.ServletRequestListener;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.web.filter.OncePerRequestFilter;

/**
 * Stores the rendered response of a covered controller, and sends it after COMPLETE. The filter buffers nothing for
 * other requests.
 *
 * <p>The starter registers this filter as the last one, so the application's filters also run for each replay. Only a
 * hand-built MockMvc must add it: {@code addFilters(context.getBean(IdempotencyFilter.class))}.
 */
@Order(Ordered.LOWEST_PRECEDENCE)
public final class IdempotencyFilter extends OncePerRequestFilter {
    private static final String HAS_CONTAINER = IdempotencyFilter.class.getName() + ".hasContainer";

    private final Exchange.Shared shared;

    IdempotencyFilter(Exchange.Shared shared) {
        this.shared = shared;
    }

    @Override
    protected boolean shouldNotFilterErrorDispatch() {
        return false;
    }

    @Override
    protected void doFilterInternal(HttpServletRequest request, HttpServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        var captured = new CapturedResponse(response);
        Exchange exchange = Exchange.of(request);
        if (exchange == null) {
            // MockMvc renders no error page, and calls no listener.
            exchange = new Exchange(shared, captured, request.getAttribute(HAS_CONTAINER) != null);
            request.setAttribute(Exchange.ATTRIBUTE, exchange);
        } else {
            exchange.beginErrorPage(captured);
        }
        boolean hasReturned = false;
        try {
            chain.doFilter(request, captured);
            hasReturned = true;
            exchange.respond(request.isAsyncStarted());
        } finally {
            if (!hasReturned) {
                exchange.noteUnhandledError();
            }
            if (!exchange.awaitsErrorPage()) {
                request.removeAttribute(Exchange.ATTRIBUTE);
                exchange.end();
            }
        }
    }

    /** Ends an exchange whose error page never reached the filter. */
    static final class Listener implements ServletRequestListener {
        @Override
        public void requestInitialized(ServletRequestEvent event) {
            event.getServletRequest().setAttribute(HAS_CONTAINER, true);
        }

        @Override
        public void requestDestroyed(ServletRequestEvent event) {
            Exchange exchange = Exchange.of(event.getServletRequest());
            if (exchange != null) {
                exchange.endWithoutErrorPage(event.getServletRequest());
            }
        }
    }
}
