package clients;

import java.time.Duration;
import java.util.Locale;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.regex.Pattern;

/** Repeats a client's operations for ever, each in its own thread, and prints them as failover-check expects. */
final class Traffic {
    static final String MASTER_NAME = "mymaster";
    static final String PASSWORD = System.getenv("PASSWORD");
    static final int DATABASE = 1;
    private static final Duration INTERVAL = Duration.ofMillis(100);

    /** The client's name, which is also its key and its channel. */
    final String name;

    Traffic(String name) {
        this.name = name;
    }

    /** The port of the server that gave this reply to INFO. */
    static int port(String info) {
        var found = Pattern.compile("tcp_port:(\\d+)").matcher(info).results().findFirst();
        return Integer.parseInt(found.orElseThrow().group(1));
    }

    /** The operation returns the port of the master. */
    void write(Callable<Integer> operation) {
        repeat(sent -> print("write", sent, operation.call()));
    }

    /** The operation returns the port of the replica, or 0 if the library does not tell. */
    void read(Callable<Integer> operation) {
        repeat(sent -> print("read", sent, operation.call()));
    }

    void publish(Consumer<String> operation) {
        repeat(sent -> {
            operation.accept(sent);
            print("publish", sent, 0);
        });
    }

    /** For a subscription that blocks its thread, and that the application must renew after an error. */
    void subscribe(Runnable operation) {
        repeat(sent -> operation.run());
    }

    void received(String message) {
        print("message", message, 0);
    }

    private interface Step {
        void run(String sent) throws Exception;
    }

    private void repeat(Step step) {
        new Thread(() -> {
            while (true) {
                String sent = now();
                try {
                    step.run(sent);
                } catch (Exception error) {
                    print("error", sent, 0);
                    System.err.println(name + ": " + error);
                }
                LockSupport.parkNanos(INTERVAL.toNanos());
            }
        }).start();
    }

    private void print(String kind, String sent, int port) {
        System.out.println(String.join(" ", "event", name, kind, now(), sent, String.valueOf(port)));
    }

    private static String now() {
        return String.format(Locale.ROOT, "%.3f", System.currentTimeMillis() / 1000.0);
    }
}
