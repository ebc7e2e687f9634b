package clients;

import io.lettuce.core.resource.DefaultEventLoopGroupProvider;
import jakarta.servlet.http.HttpSession;
import java.net.CookieManager;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.data.redis.autoconfigure.ClientResourcesBuilderCustomizer;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.data.redis.core.RedisCallback;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A Spring Boot application with a cache and HTTP sessions. One instance of it runs for each node. */
final class SpringProgram implements Main.Program {
    private static final int ROUNDS = 200;
    private static final int STALE_MAX = 10;

    @EnableAutoConfiguration
    @EnableCaching
    @Import({Prices.class, Visits.class})
    static class Application {}

    /**
     * Spring evicts on a second connection, and does not wait for the reply. By default each connection has its own thread, so on
     * a busy machine the next read often leaves the client first, and is stale on Redis too. With one thread for both, the
     * eviction leaves first, and a stale read is the server's fault.
     */
    static class OneThread {
        @Bean
        ClientResourcesBuilderCustomizer oneThread() {
            return resources -> resources.eventLoopGroupProvider(new DefaultEventLoopGroupProvider(1));
        }
    }

    static class Prices {
        @Cacheable(cacheNames = "prices", key = "#item")
        public int get(String item, AtomicInteger database) {
            return database.get();
        }

        @CacheEvict(cacheNames = "prices", key = "#item")
        public void set(String item, AtomicInteger database, int price) {
            database.set(price);
        }

        @CacheEvict(cacheNames = "prices", allEntries = true)
        public void clear() {}
    }

    @RestController
    static class Visits {
        @GetMapping("/visit")
        int visit(HttpSession session) {
            int visits = session.getAttribute("visits") instanceof Integer before ? before + 1 : 1;
            session.setAttribute("visits", visits);
            return visits;
        }

        @GetMapping("/logout")
        void logout(HttpSession session) {
            session.invalidate();
        }
    }

    @Override
    public void check(int firstPort, int otherPort) throws Exception {
        var instances = Main.PORTS.stream().map(port -> application().properties("spring.data.redis.port=" + port).run()).toList();
        // A JVM that is still compiling delays its own threads, which would count against the first node.
        for (int round = 0; round < 3; round++) {
            staleReads(instances.get(0));
        }
        for (var instance : instances) {
            cache(instance);
        }

        var browser = HttpClient.newBuilder().cookieHandler(new CookieManager()).build();
        int visits = 0;
        for (int round = 0; round < 3; round++) {
            for (var instance : instances) {
                Expect.equal("instances share a session", String.valueOf(++visits), get(browser, instance, "/visit"));
            }
        }
        var redis = instances.get(0).getBean(StringRedisTemplate.class);
        var sessions = redis.keys("spring:session:*");
        Expect.equal("stored sessions", 1, sessions.size());
        long seconds = redis.getExpire(sessions.iterator().next());
        Expect.equal("a session expires after 30 minutes", 30L, Math.round(seconds / 60.0));
        get(browser, instances.get(instances.size() - 1), "/logout");
        Expect.equal("a logout deletes the session", 0L, redis.countExistingKeys(sessions));
        instances.forEach(ConfigurableApplicationContext::close);
    }

    private static void cache(ConfigurableApplicationContext instance) throws Exception {
        var prices = instance.getBean(Prices.class);
        var redis = instance.getBean(StringRedisTemplate.class);
        String port = instance.getEnvironment().getProperty("spring.data.redis.port");
        var oneThread = application().sources(OneThread.class).web(WebApplicationType.NONE);
        try (var ordered = oneThread.properties("spring.data.redis.port=" + port).run()) {
            int stale = staleReads(ordered);
            System.out.printf("port %s: of %d reads after an eviction, %d were stale with one thread, and %d by default%n",
                    port, ROUNDS, stale, staleReads(instance));
            Expect.equal("at most " + STALE_MAX + " stale reads", true, stale <= STALE_MAX);
        }
        Expect.eventually("all entries are evicted", 0, () -> {
            prices.clear();
            return redis.keys("prices::*").size();
        });
    }

    private static int staleReads(ConfigurableApplicationContext instance) throws Exception {
        var prices = instance.getBean(Prices.class);
        var redis = instance.getBean(StringRedisTemplate.class);
        var database = new AtomicInteger();
        int stale = 0;
        for (int round = 0; round < ROUNDS; round++) {
            String item = UUID.randomUUID().toString();
            prices.get(item, database);
            Expect.eventually("a result is cached", true, () -> redis.hasKey("prices::" + item));
            Expect.equal("the cache answers", round, prices.get(item, new AtomicInteger(-1)));
            prices.set(item, database, round + 1);
            stale += prices.get(item, database) == round + 1 ? 0 : 1;
        }
        return stale;
    }

    private static String get(HttpClient browser, ConfigurableApplicationContext instance, String path) throws Exception {
        var address = URI.create("http://" + Main.HOST + ":" + instance.getEnvironment().getProperty("local.server.port") + path);
        return browser.send(HttpRequest.newBuilder(address).build(), HttpResponse.BodyHandlers.ofString()).body();
    }

    private static SpringApplicationBuilder application() {
        return new SpringApplicationBuilder(Application.class)
                .bannerMode(Banner.Mode.OFF)
                .properties("server.address=" + Main.HOST, "server.port=0", "spring.data.redis.host=" + Main.HOST)
                // Redisson is on the class path too, and Spring would prefer its JCache provider.
                .properties("spring.cache.type=redis");
    }

    @Override
    public void failOver(Traffic traffic) {
        String sentinels = Main.PORTS.stream().map(port -> Main.HOST + ":" + port).collect(Collectors.joining(","));
        var instance = application().web(WebApplicationType.NONE).properties(
                "spring.data.redis.sentinel.master=" + Traffic.MASTER_NAME,
                "spring.data.redis.sentinel.nodes=" + sentinels,
                "spring.data.redis.sentinel.password=" + Traffic.PASSWORD,
                "spring.data.redis.password=" + Traffic.PASSWORD,
                "spring.data.redis.database=" + Traffic.DATABASE,
                "spring.data.redis.ssl.enabled=true",
                // Only with this setting does Lettuce listen to the Sentinels, and so leave a master that hangs.
                "spring.data.redis.lettuce.read-from=upstream").run();
        var redis = instance.getBean(StringRedisTemplate.class);
        RedisCallback<String> port = connection -> connection.serverCommands().info("server").getProperty("tcp_port");
        traffic.write(() -> {
            redis.opsForValue().increment(traffic.name);
            return Integer.valueOf(redis.execute(port));
        });
        instance.getBean(RedisMessageListenerContainer.class)
                .addMessageListener((message, pattern) -> traffic.received(message.toString()), new ChannelTopic(traffic.name));
        traffic.publish(message -> redis.convertAndSend(traffic.name, message));
    }
}
