package io.idemd.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.List;
import java.util.function.Supplier;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.servlet.HandlerAdapter;
import org.springframework.web.servlet.ModelAndView;

/**
 * Reads the body before Spring converts it, and then calls the usual adapter. A filter does not know the route yet, so
 * it would have to wrap every request.
 */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class RawBodyAdapter implements HandlerAdapter {
    private final IdempotentPostProcessor methods;
    private final Supplier<List<HandlerAdapter>> others;
    private final int bytesMax;

    RawBodyAdapter(IdempotentPostProcessor methods, ObjectProvider<HandlerAdapter> adapters, int bytesMax) {
        this.methods = methods;
        this.bytesMax = bytesMax;
        others = SingletonSupplier.of(() ->
                adapters.orderedStream().filter(adapter -> adapter != this).toList());
    }

    /** Returns null unless the handler compares the raw body. */
    private CoveredMethod covered(Object handler) {
        CoveredMethod covered =
                handler instanceof HandlerMethod mapped ? methods.find(mapped.getBean(), mapped.getMethod()) : null;
        return covered != null && covered.route() != null && covered.route().comparesBody() ? covered : null;
    }

    @Override
    public boolean supports(Object handler) {
        return covered(handler) != null;
    }

    @Override
    public ModelAndView handle(HttpServletRequest request, HttpServletResponse response, Object handler)
            throws Exception {
        Exchange exchange = Exchange.require(request);
        RawBody body = RawBody.read(request, bytesMax);
        exchange.noteBody(body);
        // An optional key can be absent, which only the advice knows. The body then needs no comparison.
        if (body.problem() == Problem.REQUEST_BROKEN
                || body.problem() != null && covered(handler).route().isKeyRequired()) {
            exchange.start(Controllers.routeName(covered(handler), request));
            throw exchange.answer(body.problem());
        }
        HandlerAdapter usual = others.get().stream()
                .filter(adapter -> adapter.supports(handler))
                .findFirst()
                .orElseThrow();
        RequestAttributes outer = RequestContextHolder.currentRequestAttributes();
        RequestContextHolder.setRequestAttributes(new Rebound(body.request(), response, outer));
        try {
            return usual.handle(body.request(), response, handler);
        } finally {
            RequestContextHolder.setRequestAttributes(outer);
        }
    }

    /** Only the interface of Spring 6 has this method. */
    public long getLastModified(HttpServletRequest request, Object handler) {
        return -1;
    }

    /** Lets an injected request read the body too. The outer instance still manages the scoped beans. */
    private static final class Rebound extends ServletRequestAttributes {
        private final RequestAttributes outer;

        Rebound(HttpServletRequest request, HttpServletResponse response, RequestAttributes outer) {
            super(request, response);
            this.outer = outer;
        }

        @Override
        public Object getAttribute(String name, int scope) {
            return outer.getAttribute(name, scope);
        }

        @Override
        public void setAttribute(String name, Object value, int scope) {
            outer.setAttribute(name, value, scope);
        }

        @Override
        public void removeAttribute(String name, int scope) {
            outer.removeAttribute(name, scope);
        }

        @Override
        public void registerDestructionCallback(String name, Runnable callback, int scope) {
            outer.registerDestructionCallback(name, callback, scope);
        }
    }
}
