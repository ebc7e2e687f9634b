package clients;

import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

/** Assertions that print a failure and go on, so that one run shows all failures. */
final class Expect {
    /** How long to wait for something that must happen. It is generous, for busy machines. */
    static final int SECONDS = 30;

    private static volatile boolean failed;

    static boolean failed() {
        return failed;
    }

    static void equal(String what, Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            failed = true;
            System.out.println("FAILED: " + what + ": expected " + expected + ", got " + actual);
        }
    }

    static void eventually(String what, Object expected, Callable<Object> actual) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(SECONDS);
        Object last;
        while (!Objects.equals(expected, last = actual.call()) && System.nanoTime() < deadline) {
            Thread.sleep(10);
        }
        equal(what, expected, last);
    }

    static void next(String what, Object expected, BlockingQueue<?> queue) throws InterruptedException {
        equal(what, expected, queue.poll(SECONDS, TimeUnit.SECONDS));
    }
}
