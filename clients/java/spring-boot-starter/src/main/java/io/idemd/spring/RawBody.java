package io.idemd.spring;

import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.Part;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.SequenceInputStream;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import org.springframework.core.io.InputStreamSource;
import org.springframework.http.MediaType;
import org.springframework.util.StringUtils;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.util.ContentCachingRequestWrapper;
import org.springframework.web.util.WebUtils;

/**
 * The body of a request to a controller without {@link Idempotent#fingerprint}.
 *
 * @param request the request for the controller, which can still read the body
 * @param digest the body's share of the fingerprint. It is null if the request's parameters are all that it has.
 * @param problem the reason why the body cannot be compared, or null
 */
record RawBody(HttpServletRequest request, String digest, Problem problem) {
    private record Upload(String name, String fileName, String type, long size, InputStreamSource content) {}

    /** Keeps at most one byte more than the limit in memory. */
    static RawBody read(HttpServletRequest request, int bytesMax) throws IOException, ServletException {
        long length = request.getContentLengthLong();
        if (length > bytesMax) {
            return new RawBody(request, null, Problem.REQUEST_TOO_LARGE);
        }
        var multipart = WebUtils.getNativeRequest(request, MultipartRequest.class);
        if (multipart != null) {
            return ofUploads(request, uploads(request, multipart), bytesMax);
        }
        if (length == 0) {
            return new RawBody(request, null, null);
        }
        // The container parses a form only while its stream is unread.
        boolean hasFields = hasFormFields(request);
        if (hasFields && length < 0 && parameterCharacters(request) > bytesMax) {
            return new RawBody(request, null, Problem.REQUEST_TOO_LARGE);
        }

        ServletInputStream stream;
        try {
            stream = request.getInputStream();
        } catch (IllegalStateException readerWasUsed) {
            return ofBytes(request, new byte[0], hasFields);
        }
        byte[] bytes;
        try {
            bytes = stream.readNBytes(bytesMax + 1);
        } catch (IOException e) {
            // Outer code can close the stream after it has read the body.
            return stream.isFinished()
                    ? ofBytes(request, new byte[0], hasFields)
                    : new RawBody(request, null, Problem.REQUEST_BROKEN);
        }
        if (bytes.length > bytesMax) {
            return new RawBody(new Rewound(request, bytes, stream), null, Problem.REQUEST_TOO_LARGE);
        }
        return ofBytes(new Rewound(request, bytes, InputStream.nullInputStream()), bytes, hasFields);
    }

    /** A body that outer code has read must not count as empty, or all such requests would be equal. */
    private static RawBody ofBytes(HttpServletRequest request, byte[] unread, boolean hasFields) {
        long length = request.getContentLengthLong();
        var cache = WebUtils.getNativeRequest(request, ContentCachingRequestWrapper.class);
        // The cache has a limit of its own, so only the length shows that it has the whole body.
        boolean isCached = !hasFields && cache != null && cache.getContentAsByteArray().length == length;
        byte[] bytes = isCached ? cache.getContentAsByteArray() : unread;
        if (bytes.length == 0) {
            return new RawBody(request, null, hasFields ? null : problemWithoutBytes(request));
        }
        // A filter that decompresses the body usually keeps the original length.
        if (bytes.length < length && request.getHeader("Content-Encoding") == null) {
            return new RawBody(request, null, Problem.BODY_CONSUMED);
        }
        return new RawBody(
                request,
                new FieldHash().add(request.getContentType()).add(bytes).hex(),
                null);
    }

    private static Problem problemWithoutBytes(HttpServletRequest request) {
        if (request.getContentLengthLong() >= 0) {
            return request.getContentLengthLong() > 0 ? Problem.BODY_CONSUMED : null;
        }
        // HTTP/2 has no such header. A DELETE usually has no length either, so only a content type indicates a body.
        boolean mayHaveBody = request.getHeader("Transfer-Encoding") != null
                || !request.getProtocol().startsWith("HTTP/1") && request.getContentType() != null;
        return mayHaveBody ? Problem.LENGTH_REQUIRED : null;
    }

    /** The parameters mix the fields of a form with those of the query. */
    private static boolean hasFormFields(HttpServletRequest request) {
        if (!StringUtils.startsWithIgnoreCase(request.getContentType(), MediaType.APPLICATION_FORM_URLENCODED_VALUE)) {
            return false;
        }
        int inQuery = StringUtils.tokenizeToStringArray(request.getQueryString(), "&").length;
        return request.getParameterMap().values().stream()
                        .mapToInt(values -> values.length)
                        .sum()
                > inQuery;
    }

    private static long parameterCharacters(HttpServletRequest request) {
        return request.getParameterMap().entrySet().stream()
                .mapToLong(field -> field.getKey().length()
                        + String.join("&", field.getValue()).length())
                .sum();
    }

    /** A resolver other than the standard one, and MockMvc, have files without parts. */
    private static List<Upload> uploads(HttpServletRequest request, MultipartRequest multipart)
            throws IOException, ServletException {
        Collection<Part> parts = request.getParts();
        if (!parts.isEmpty()) {
            return parts.stream()
                    .map(part -> new Upload(
                            part.getName(),
                            part.getSubmittedFileName(),
                            part.getContentType(),
                            part.getSize(),
                            part::getInputStream))
                    .toList();
        }
        return multipart.getMultiFileMap().values().stream()
                .flatMap(List::stream)
                .map(file -> new Upload(
                        file.getName(), file.getOriginalFilename(), file.getContentType(), file.getSize(), file))
                .toList();
    }

    /** The container has consumed the raw bytes. The parts are equal even if a retry has another boundary. */
    private static RawBody ofUploads(HttpServletRequest request, List<Upload> uploads, int bytesMax)
            throws IOException {
        if (uploads.isEmpty()) {
            return new RawBody(request, null, problemWithoutBytes(request));
        }
        if (uploads.stream().mapToLong(Upload::size).sum() > bytesMax) {
            return new RawBody(request, null, Problem.REQUEST_TOO_LARGE);
        }
        var hash = new FieldHash();
        for (Upload upload : uploads) {
            try (InputStream content = upload.content.getInputStream()) {
                hash.add(upload.name, upload.fileName, upload.type).add(content.readAllBytes());
            }
        }
        return new RawBody(request, hash.hex(), null);
    }

    /** Serves the bytes that were read, and then the rest of the body. */
    private static final class Rewound extends HttpServletRequestWrapper {
        private final ServletInputStream stream;
        private BufferedReader reader;

        Rewound(HttpServletRequest request, byte[] start, InputStream rest) {
            super(request);
            stream = new BlockingStream(new SequenceInputStream(new ByteArrayInputStream(start), rest));
        }

        @Override
        public ServletInputStream getInputStream() {
            return stream;
        }

        @Override
        public BufferedReader getReader() throws IOException {
            if (reader == null) {
                String charset =
                        Objects.requireNonNullElse(getCharacterEncoding(), WebUtils.DEFAULT_CHARACTER_ENCODING);
                reader = new BufferedReader(new InputStreamReader(stream, charset));
            }
            return reader;
        }
    }

    private static final class BlockingStream extends ServletInputStream {
        private final InputStream source;
        private boolean isFinished;

        BlockingStream(InputStream source) {
            this.source = source;
        }

        @Override
        public int read() throws IOException {
            return noteEnd(source.read());
        }

        @Override
        public int read(byte[] target, int offset, int length) throws IOException {
            return noteEnd(source.read(target, offset, length));
        }

        private int noteEnd(int result) {
            isFinished |= result < 0;
            return result;
        }

        @Override
        public boolean isFinished() {
            return isFinished;
        }

        @Override
        public boolean isReady() {
            return true;
        }

        @Override
        public void setReadListener(ReadListener listener) {
            throw new IllegalStateException("@Idempotent cannot protect an asynchronous request.");
        }
    }
}
