package io.idemd.spring;

import io.idemd.IdemException;
import io.idemd.spring.StoredResponse.Header;
import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.WriteListener;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.Writer;
import java.nio.charset.Charset;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.Stream;
import org.springframework.util.Assert;
import org.springframework.util.LinkedCaseInsensitiveMap;
import org.springframework.util.StringUtils;

/**
 * Passes everything on until {@link #start}, and then holds back whatever would reach the client.
 *
 * <p>The status and the headers always pass, because the container keeps them until the response is committed. Spring
 * can get the stream or the writer before the advice runs, so both check the state at each write.
 */
final class CapturedResponse extends HttpServletResponseWrapper {
    private interface Ending {
        void send() throws IOException;
    }

    /** The headers from outside the advice, or null before the start. */
    private Map<String, List<String>> outerHeaders;

    private ByteArrayOutputStream bytes;
    private StringBuilder characters;
    private boolean hasOverflowed;
    private Locale locale;

    /** The postponed call of sendError or sendRedirect. */
    private Ending ending;

    private String redirect;
    private ServletOutputStream stream;
    private PrintWriter writer;

    CapturedResponse(HttpServletResponse response) {
        super(response);
    }

    void start() {
        if (!isStarted()) {
            Assert.state(!isCommitted(), "@Idempotent cannot protect a request whose response is already committed.");
            bytes = new ByteArrayOutputStream();
            characters = new StringBuilder();
            keepHeaders();
        }
    }

    /** Marks the current headers as those from outside the advice. */
    void keepHeaders() {
        outerHeaders = new LinkedCaseInsensitiveMap<>(Locale.ROOT);
        getHeaderNames().forEach(name -> outerHeaders.put(name, List.copyOf(getHeaders(name))));
    }

    /** Returns each header that has changed since the start, with its earlier values. */
    Map<String, List<String>> changedHeaders() {
        var changed = new HashMap<String, List<String>>();
        for (String name : getHeaderNames()) {
            List<String> earlier = outerHeaders.getOrDefault(name, List.of());
            if (!earlier.equals(List.copyOf(getHeaders(name)))) {
                changed.put(name, earlier);
            }
        }
        return changed;
    }

    /** Starts an error page, whose response still has the {@link #changedHeaders} of the failed handler. */
    void startErrorPage(Map<String, List<String>> changedHeaders) {
        start();
        outerHeaders.putAll(changedHeaders);
    }

    boolean isStarted() {
        return outerHeaders != null;
    }

    /** Returns whether sendError has left the body to the container's error page. */
    boolean needsErrorPage() {
        return ending != null && redirect == null;
    }

    /** Returns whether the body exceeded the highest limit, so that a part of it was dropped. */
    boolean hasOverflowed() {
        return hasOverflowed;
    }

    /** Throws an IdemException if a replay would differ from this response. After an overflow, the body is partial. */
    StoredResponse toStored(List<String> headerNames) {
        var headers = new ArrayList<Header>();
        headerNames.forEach(name -> values(name).forEach(value -> headers.add(new Header(name, value))));
        boolean isEncoded = containsHeader("Content-Encoding") && !outerHeaders.containsKey("Content-Encoding");
        boolean isStream = StringUtils.startsWithIgnoreCase(getContentType(), "text/event-stream");
        if (isEncoded || isStream || getStatus() == SC_PARTIAL_CONTENT || getTrailerFields() != null) {
            throw IdemException.invalid("the response is encoded, is an event stream, is partial, or has trailers");
        }
        byte[] body = characters.isEmpty()
                ? bytes.toByteArray()
                : characters.toString().getBytes(Charset.forName(getCharacterEncoding()));
        return new StoredResponse(getStatus(), headers, StoredResponse.allowsBody(getStatus()) ? body : new byte[0]);
    }

    /** A container keeps the content type and the locale apart from the other headers. */
    private Stream<String> values(String name) {
        String special = switch (name) {
            case "content-type" -> getContentType();
            case "content-language" -> locale == null ? null : locale.toLanguageTag();
            case "location" -> redirect;
            default -> null;
        };
        return special != null ? Stream.of(special) : getHeaders(name).stream();
    }

    /** Sends what the application has rendered. */
    void send() throws IOException {
        Assert.state(
                !super.isCommitted(),
                "The container ended the response before @Idempotent could send its body. For a forward or a JSP on"
                        + " Tomcat, set the context's suspendWrappedResponseAfterForward to false.");
        if (ending != null) {
            ending.send();
        } else if (!characters.isEmpty()) {
            super.getWriter().append(characters);
        } else if (bytes.size() > 0) {
            bytes.writeTo(super.getOutputStream());
        }
    }

    /** Sends another response, which keeps only the headers from outside the advice. */
    void sendInstead(StoredResponse response) throws IOException {
        super.reset();
        outerHeaders.forEach((name, values) -> {
            for (int i = 0; i < values.size(); i++) {
                putHeader(name, values.get(i), i == 0);
            }
        });
        setStatus(response.status());
        var names = new HashSet<String>();
        response.headers().forEach(header -> putHeader(header.name(), header.value(), names.add(header.name())));
        if (response.body().length > 0) {
            setContentLength(response.body().length);
            super.getOutputStream().write(response.body());
        }
    }

    private void putHeader(String name, String value, boolean isFirst) {
        if (isFirst) {
            setHeader(name, value);
        } else {
            addHeader(name, value);
        }
    }

    private boolean accepts(int length) {
        if (ending != null) {
            return false;
        }
        hasOverflowed |= length > StoredResponse.BODY_BYTES_MAX - bytes.size() - characters.length();
        return !hasOverflowed;
    }

    private void end(int status, String location, Ending call) throws IOException {
        if (isStarted()) {
            resetBuffer();
            setStatus(status);
            redirect = location;
            ending = call;
        } else {
            call.send();
        }
    }

    @Override
    public void sendError(int status) throws IOException {
        end(status, null, () -> super.sendError(status));
    }

    @Override
    public void sendError(int status, String message) throws IOException {
        end(status, null, () -> super.sendError(status, message));
    }

    @Override
    public void sendRedirect(String location) throws IOException {
        end(SC_FOUND, location, () -> super.sendRedirect(location));
    }

    @Override
    public void sendRedirect(String location, int status) throws IOException {
        end(status, location, () -> super.sendRedirect(location, status));
    }

    @Override
    public void sendRedirect(String location, boolean clearsBuffer) throws IOException {
        end(SC_FOUND, location, () -> super.sendRedirect(location, clearsBuffer));
    }

    @Override
    public void sendRedirect(String location, int status, boolean clearsBuffer) throws IOException {
        end(status, location, () -> super.sendRedirect(location, status, clearsBuffer));
    }

    @Override
    public void setLocale(Locale locale) {
        super.setLocale(locale);
        this.locale = locale;
    }

    @Override
    public boolean isCommitted() {
        return ending != null || super.isCommitted();
    }

    @Override
    public void flushBuffer() throws IOException {
        if (!isStarted()) {
            super.flushBuffer();
        }
    }

    @Override
    public void resetBuffer() {
        Assert.state(ending == null, "The response is already committed.");
        super.resetBuffer();
        if (isStarted()) {
            bytes.reset();
            characters.setLength(0);
            hasOverflowed = false;
        }
    }

    @Override
    public void reset() {
        resetBuffer();
        super.reset();
        locale = null;
        stream = null;
        writer = null;
    }

    @Override
    public ServletOutputStream getOutputStream() throws IOException {
        if (stream == null) {
            stream = new CapturedStream(super.getOutputStream());
        }
        return stream;
    }

    @Override
    public PrintWriter getWriter() throws IOException {
        if (writer == null) {
            PrintWriter outer = super.getWriter();
            writer = new PrintWriter(new CapturedWriter(outer)) {
                @Override
                public boolean checkError() {
                    return !isStarted() && outer.checkError();
                }
            };
        }
        return writer;
    }

    private final class CapturedStream extends ServletOutputStream {
        private final ServletOutputStream outer;

        CapturedStream(ServletOutputStream outer) {
            this.outer = outer;
        }

        @Override
        public void write(int value) throws IOException {
            if (!isStarted()) {
                outer.write(value);
            } else if (accepts(1)) {
                bytes.write(value);
            }
        }

        @Override
        public void write(byte[] source, int offset, int length) throws IOException {
            if (!isStarted()) {
                outer.write(source, offset, length);
            } else if (accepts(length)) {
                bytes.write(source, offset, length);
            }
        }

        @Override
        public void flush() throws IOException {
            if (!isStarted()) {
                outer.flush();
            }
        }

        @Override
        public void close() throws IOException {
            if (!isStarted()) {
                outer.close();
            }
        }

        @Override
        public boolean isReady() {
            return outer.isReady();
        }

        @Override
        public void setWriteListener(WriteListener listener) {
            outer.setWriteListener(listener);
        }
    }

    private final class CapturedWriter extends Writer {
        private final PrintWriter outer;

        CapturedWriter(PrintWriter outer) {
            this.outer = outer;
        }

        @Override
        public void write(char[] source, int offset, int length) {
            if (!isStarted()) {
                outer.write(source, offset, length);
            } else if (accepts(length)) {
                characters.append(source, offset, length);
            }
        }

        @Override
        public void flush() {
            if (!isStarted()) {
                outer.flush();
            }
        }

        @Override
        public void close() {
            if (!isStarted()) {
                outer.close();
            }
        }
    }
}
