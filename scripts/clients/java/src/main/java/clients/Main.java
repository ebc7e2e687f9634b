package clients;

import ch.qos.logback.classic.Level;
import ch.qos.logback.classic.Logger;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.slf4j.LoggerFactory;

/**
 * Runs the programs of Java's libraries against the ports in the variable PORTS.
 *
 * <p>{@code check NAME...} is for libraries-check, and {@code failover NAME...} for failover-check.
 */
public final class Main {
    static final String HOST = "127.0.0.1";
    static final List<Integer> PORTS = Arrays.stream(System.getenv("PORTS").split(" ")).map(Integer::valueOf).toList();

    private static final Map<String, Program> PROGRAMS = Map.of(
            "Spring", new SpringProgram(),
            "Redisson", new RedissonProgram(),
            "Lettuce", new LettuceProgram(),
            "Jedis", new JedisProgram());

    /** What is done with one library. */
    interface Program {
        /** Asserts what applications rely on, with two clients that use these ports of one cluster. */
        void check(int port, int otherPort) throws Exception;

        /** Connects with Sentinel settings, and starts the traffic. */
        void failOver(Traffic traffic) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        ((Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME)).setLevel(Level.WARN);
        java.util.logging.Logger.getLogger("").setLevel(java.util.logging.Level.WARNING);
        // Otherwise Spring Boot would set the level again.
        System.setProperty("org.springframework.boot.logging.LoggingSystem", "none");
        // After a failure, the libraries' threads would keep the process alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        List<String> names = List.of(args).subList(1, args.length);
        if (args[0].equals("failover")) {
            for (String name : names) {
                PROGRAMS.get(name).failOver(new Traffic(name));
            }
            return;
        }
        for (String name : names) {
            PROGRAMS.get(name).check(PORTS.get(0), PORTS.get(PORTS.size() - 1));
        }
        System.exit(Expect.failed() ? 1 : 0);
    }
}
