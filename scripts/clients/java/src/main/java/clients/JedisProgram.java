package clients;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import java.util.stream.LongStream;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisPubSub;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.SslOptions;
import redis.clients.jedis.StreamEntryID;
import redis.clients.jedis.json.Path2;
import redis.clients.jedis.params.SetParams;
import redis.clients.jedis.params.XReadGroupParams;

/** Jedis's pooled client: locks, pipelines, transactions, scripts, queues, streams and messages. */
final class JedisProgram implements Main.Program {
    private static final String UNLOCK = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0";

    @Override
    public void check(int port, int otherPort) throws Exception {
        try (var one = RedisClient.create(Main.HOST, port); var other = RedisClient.create(Main.HOST, otherPort)) {
            var lease = SetParams.setParams().nx().px(600_000);
            Expect.equal("a free lock", "OK", one.set("jedis:lock", "one", lease));
            Expect.equal("a held lock", null, other.set("jedis:lock", "other", lease));
            Expect.equal("an unlock by another", 0L, other.eval(UNLOCK, 1, "jedis:lock", "other"));
            Expect.equal("an unlock by the holder", 1L, one.eval(UNLOCK, 1, "jedis:lock", "one"));

            var counts = LongStream.rangeClosed(1, 500).boxed().toList();
            try (var pipeline = one.pipelined()) {
                var replies = counts.stream().map(count -> pipeline.incr("jedis:count")).toList();
                pipeline.sync();
                Expect.equal("a pipeline keeps its order", counts, replies.stream().map(reply -> reply.get()).toList());
            }
            try (var transaction = one.multi()) {
                transaction.incrBy("jedis:ann", 5);
                transaction.decrBy("jedis:bob", 5);
                Expect.equal("a transaction over two keys", List.of(5L, -5L), transaction.exec());
            }
            Expect.equal("a read of two keys", List.of("5", "-5"), other.mget("jedis:ann", "jedis:bob"));

            var popped = CompletableFuture.supplyAsync(() -> other.blpop(Expect.SECONDS, "jedis:jobs"));
            one.rpush("jedis:jobs", "job");
            Expect.equal("a blocking pop", List.of("jedis:jobs", "job"), popped.get());

            one.xgroupCreate("jedis:log", "group", new StreamEntryID(), true);
            var id = one.xadd("jedis:log", StreamEntryID.NEW_ENTRY, Map.of("k", "v"));
            var unread = Map.of("jedis:log", StreamEntryID.XREADGROUP_UNDELIVERED_ENTRY);
            var entries = other.xreadGroupAsMap("group", "reader", XReadGroupParams.xReadGroupParams(), unread);
            Expect.equal("a group reads an entry", Map.of("k", "v"), entries.get("jedis:log").get(0).getFields());
            Expect.equal("an acknowledgement", 1L, other.xack("jedis:log", "group", id));

            var messages = new LinkedBlockingQueue<String>();
            new Thread(() -> other.subscribe(new JedisPubSub() {
                @Override
                public void onSubscribe(String channel, int count) {
                    one.publish(channel, "hello");
                }

                @Override
                public void onMessage(String channel, String message) {
                    unsubscribe();
                    messages.add(message);
                }
            }, "jedis:news")).start();
            Expect.next("a message", "hello", messages);

            // The Redis on which these assertions are tried may lack the module.
            if (one.info("modules").contains("name=ReJSON")) {
                checkDocuments(one, other);
            }
        }
    }

    private static void checkDocuments(RedisClient one, RedisClient other) {
        var key = "jedis:user";
        var tags = Path2.of("tags");
        Expect.equal("a new document", "OK", one.jsonSetWithEscape(key, Map.of("name", "Ann", "tags", List.of("a"), "visits", 1)));
        Expect.equal("an increment", "[3.5]", one.jsonNumIncrBy(key, Path2.of("visits"), 2.5).toString());
        Expect.equal("an append", List.of(2L), one.jsonArrAppendWithEscape(key, tags, "b"));
        Expect.equal("a pop", List.of("a"), one.jsonArrPop(key, tags, 0));
        Expect.equal("a type", List.of(List.class), other.jsonType(key, tags));
        Expect.equal("a merge", "OK", one.jsonMerge(key, Path2.ROOT_PATH, "{\"name\":null}"));
        Expect.equal("a document", Map.of("tags", List.of("b"), "visits", 3.5), other.jsonGet(key));
        Expect.equal("several documents", "[[3.5], null]", other.jsonMGet(Path2.of("visits"), key, "none").toString());
        Expect.equal("a deletion", 1L, one.jsonDel(key));
    }

    @Override
    public void failOver(Traffic traffic) {
        var login = DefaultJedisClientConfig.builder().password(Traffic.PASSWORD).sslOptions(SslOptions.defaults());
        var client = RedisSentinelClient.builder()
                .masterName(Traffic.MASTER_NAME)
                .sentinels(Main.PORTS.stream().map(port -> new HostAndPort(Main.HOST, port)).collect(Collectors.toSet()))
                .sentinelClientConfig(login.build())
                .clientConfig(login.database(Traffic.DATABASE).build())
                .build();
        traffic.write(() -> {
            client.incr(traffic.name);
            return Traffic.port(client.info("server"));
        });
        traffic.subscribe(() -> client.subscribe(new JedisPubSub() {
            @Override
            public void onMessage(String channel, String message) {
                traffic.received(message);
            }
        }, traffic.name));
        traffic.publish(message -> client.publish(traffic.name, message));
    }
}
