package io.idemd.spring;

import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** Warns of unknown outcomes and failures of the store. The rate has a limit, because an outage fails every request. */
final class RequestLog {
    private static final Log LOG = LogFactory.getLog(RequestLog.class);
    private static final int LINES_PER_SECOND_MAX = 10;

    private long secondStartNanos = System.nanoTime();
    private int lines;
    private long dropped;

    /** No argument may contain the client's key, the caller, the path, or a message of the application. */
    void warn(String storedKey, String route, String reason) {
        long droppedBefore = admit();
        if (droppedBefore >= 0) {
            String note = droppedBefore == 0 ? "" : " (" + droppedBefore + " earlier lines were dropped)";
            LOG.warn("A request to " + route + " with the stored key " + storedKey + " failed: " + reason + note);
        }
    }

    /** Returns the number of lines that were dropped since the last one, or -1 if this line is dropped too. */
    private synchronized long admit() {
        long nowNanos = System.nanoTime();
        if (nowNanos - secondStartNanos >= TimeUnit.SECONDS.toNanos(1)) {
            secondStartNanos = nowNanos;
            lines = 0;
        }
        if (lines == LINES_PER_SECOND_MAX) {
            dropped++;
            return -1;
        }
        lines++;
        long droppedBefore = dropped;
        dropped = 0;
        return droppedBefore;
    }
}
