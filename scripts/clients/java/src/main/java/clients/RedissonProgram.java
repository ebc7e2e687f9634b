package clients;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.RBloomFilter;
import org.redisson.api.RLocalCachedMap;
import org.redisson.api.RMapCache;
import org.redisson.api.RMapCacheNative;
import org.redisson.api.RScoredSortedSet;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.api.TransactionOptions;
import org.redisson.api.options.LocalCachedMapOptions;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.client.RedisException;
import org.redisson.config.Config;
import org.redisson.config.ReadMode;

/** Redisson's locks, collections, batches and topics. */
final class RedissonProgram implements Main.Program {
    @Override
    public void check(int port, int otherPort) throws Exception {
        RedissonClient one = connect(port);
        RedissonClient other = connect(otherPort);
        locks(one, other);
        collections(one, other);
        batches(one, other);

        var messages = new LinkedBlockingQueue<String>();
        other.getTopic("redisson:news").addListener(String.class, (channel, message) -> messages.add(message));
        one.getTopic("redisson:news").publish("hello");
        Expect.next("a topic's message", "hello", messages);

        var taken = other.<String>getBlockingQueue("redisson:jobs").takeAsync();
        one.getBlockingQueue("redisson:jobs").add("job");
        Expect.equal("a blocking queue", "job", taken.get(Expect.SECONDS, TimeUnit.SECONDS));

        largeBatch(one, other, 1);
        largeBatch(one, other, 1_000);
        one.shutdown();
        other.shutdown();
    }

    private static RedissonClient connect(int port) {
        var config = new Config();
        config.useSingleServer().setAddress("redis://" + Main.HOST + ":" + port);
        return Redisson.create(config);
    }

    private static void locks(RedissonClient one, RedissonClient other) {
        one.getBucket("redisson:guarded").set(0);
        var workers = Stream.of(one, other).map(client -> CompletableFuture.runAsync(() -> {
            for (int round = 0; round < 20; round++) {
                client.getLock("redisson:lock").lock();
                var guarded = client.<Integer>getBucket("redisson:guarded");
                guarded.set(guarded.get() + 1);
                client.getLock("redisson:lock").unlock();
            }
        }, task -> new Thread(task).start())).toList();
        workers.forEach(CompletableFuture::join);
        Expect.equal("a lock loses no update", 40, one.getBucket("redisson:guarded").get());

        one.getReadWriteLock("redisson:shared").readLock().lock();
        Expect.equal("readers share a lock", true, other.getReadWriteLock("redisson:shared").readLock().tryLock());
        Expect.equal("readers exclude a writer", false, other.getReadWriteLock("redisson:shared").writeLock().tryLock());

        one.getRateLimiter("redisson:rate").trySetRate(RateType.OVERALL, 3, Duration.ofHours(1));
        Expect.equal("permits within the rate", true, one.getRateLimiter("redisson:rate").tryAcquire(3));
        Expect.equal("a permit above the rate", false, other.getRateLimiter("redisson:rate").tryAcquire());
    }

    private static void collections(RedissonClient one, RedissonClient other) throws Exception {
        RScoredSortedSet<String> ranking = one.getScoredSortedSet("redisson:ranking");
        ranking.addAll(Map.of("ann", 4.0, "bob", 2.0, "cy", 3.0, "dee", 1.0));
        var ranked = new ArrayList<String>();
        ranking.forEach(ranked::add);
        Expect.equal("a small sorted set iterates by score", List.of("dee", "bob", "cy", "ann"), ranked);

        RMapCache<String, String> scripted = one.getMapCache("redisson:scripted");
        scripted.put("stays", "v");
        scripted.put("expires", "v", 100, TimeUnit.MILLISECONDS);
        Expect.eventually("an entry of RMapCache expires", Map.of("stays", "v"), scripted::readAllMap);

        RMapCacheNative<String, String> fields = one.getMapCacheNative("redisson:native");
        fields.put("stays", "v");
        fields.put("expires", "v", Duration.ofMillis(100));
        Expect.eventually("an entry of RMapCacheNative expires", Map.of("stays", "v"), fields::readAllMap);

        RLocalCachedMap<String, String> near = one.getLocalCachedMap(LocalCachedMapOptions.name("redisson:near"));
        RLocalCachedMap<String, String> far = other.getLocalCachedMap(LocalCachedMapOptions.name("redisson:near"));
        near.put("k", "old");
        Expect.equal("a local cache is filled", "old", far.get("k"));
        near.put("k", "new");
        Expect.eventually("a local cache is invalidated", "new", () -> far.get("k"));

        RBloomFilter<String> seen = one.getBloomFilter("redisson:seen");
        seen.tryInit(100_000, 0.01);
        seen.add("ann");
        Expect.equal("a Bloom filter", List.of(true, false), List.of(seen.contains("ann"), seen.contains("bob")));
    }

    private static void batches(RedissonClient one, RedissonClient other) throws Exception {
        // The atomic batches send CLIENT REPLY and WAIT along with MULTI.
        var kinds = Map.of(
                "plain", BatchOptions.defaults(),
                "atomic", atomic(),
                "atomic without results", atomic().skipResult(),
                "atomic with WAIT", atomic().sync(0, Duration.ofSeconds(1)));
        for (var kind : kinds.entrySet()) {
            String name = "redisson:" + kind.getKey();
            var batch = one.createBatch(kind.getValue());
            batch.getAtomicLong(name + ":count").incrementAndGetAsync();
            for (int field = 0; field < 20; field++) {
                batch.getMap(name).putAsync(field, field);
            }
            batch.execute();
            Expect.eventually("a batch runs: " + kind.getKey(), 20, other.getMap(name)::size);
            Expect.equal("a batch runs once: " + kind.getKey(), 1L, other.getAtomicLong(name + ":count").get());
        }

        var transaction = one.createTransaction(TransactionOptions.defaults());
        transaction.getMap("redisson:accounts").put("ann", 5);
        Expect.equal("a write before its commit", null, other.getMap("redisson:accounts").get("ann"));
        transaction.commit();
        Expect.equal("a write after its commit", 5, other.getMap("redisson:accounts").get("ann"));
    }

    /**
     * A batch with default options is one pipeline, in which each put is a script. Redisson sends all of it again if it takes
     * more than 3 s, so a server that commits the scripts one by one also increments the counter more than once.
     */
    private static void largeBatch(RedissonClient one, RedissonClient other, int maps) {
        int puts = 10_000;
        String what = "a batch of " + puts + " puts into " + maps + (maps == 1 ? " map" : " maps");
        String prefix = "redisson:large:" + maps + ":";
        var batch = one.createBatch();
        batch.getAtomicLong(prefix + "count").incrementAndGetAsync();
        for (int field = 0; field < puts; field++) {
            batch.getMap(prefix + field % maps).putAsync(field, field);
        }
        try {
            Expect.equal(what + " has all replies", 1 + puts, batch.execute().getResponses().size());
        } catch (RedisException error) {
            Expect.equal(what + " throws nothing", null, error.getClass());
        }
        Expect.equal(what + " runs once", 1L, other.getAtomicLong(prefix + "count").get());
        int stored = IntStream.range(0, maps).map(map -> other.getMap(prefix + map).size()).sum();
        Expect.equal(what + " stores them all", puts, stored);
    }

    private static BatchOptions atomic() {
        return BatchOptions.defaults().executionMode(BatchOptions.ExecutionMode.IN_MEMORY_ATOMIC);
    }

    @Override
    public void failOver(Traffic traffic) {
        var config = new Config().setPassword(Traffic.PASSWORD);
        var servers = config.useSentinelServers().setMasterName(Traffic.MASTER_NAME).setSentinelPassword(Traffic.PASSWORD);
        servers.setDatabase(Traffic.DATABASE).setReadMode(ReadMode.SLAVE);
        Main.PORTS.forEach(port -> servers.addSentinelAddress("rediss://" + Main.HOST + ":" + port));
        RedissonClient client = Redisson.create(config);
        traffic.write(() -> {
            client.getAtomicLong(traffic.name).incrementAndGet();
            return client.getRedisNodes(RedisNodes.SENTINEL_MASTER_SLAVE).getMaster().getAddr().getPort();
        });
        traffic.read(() -> {
            client.getBucket(traffic.name).isExists();
            return 0;
        });
        client.getTopic(traffic.name).addListener(String.class, (channel, message) -> traffic.received(message));
        traffic.publish(client.getTopic(traffic.name)::publish);
    }
}
