package clients;

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScanArgs;
import io.lettuce.core.ScanIterator;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.TrackingArgs;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.masterreplica.MasterReplica;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.LongStream;

/** Lettuce's asynchronous commands, transactions, scripts, messages and key tracking. */
final class LettuceProgram implements Main.Program {
    @Override
    public void check(int port, int otherPort) throws Exception {
        var client = RedisClient.create();
        var connection = client.connect(RedisURI.create(Main.HOST, port));
        var one = connection.sync();
        var otherAddress = RedisURI.create(Main.HOST, otherPort);
        var other = client.connect(otherAddress).sync();

        var counts = LongStream.rangeClosed(1, 500).boxed().toList();
        var replies = counts.stream().map(count -> connection.async().incr("lettuce:count").toCompletableFuture()).toList();
        Expect.equal("asynchronous commands keep their order", counts, replies.stream().map(reply -> reply.join()).toList());

        one.multi();
        one.incrby("lettuce:ann", 5);
        one.decrby("lettuce:bob", 5);
        Expect.equal("a transaction over two keys", List.of(5L, -5L), one.exec().stream().toList());
        one.watch("lettuce:ann");
        other.incr("lettuce:ann");
        one.multi();
        one.set("lettuce:ann", "0");
        Expect.equal("a change of a watched key aborts", true, one.exec().wasDiscarded());

        String digest = one.scriptLoad("return redis.call('INCRBY', KEYS[1], ARGV[1])");
        Expect.equal("a script", 10L, one.evalsha(digest, ScriptOutputType.INTEGER, new String[] {"lettuce:ann"}, "4"));

        counts.forEach(count -> connection.async().set("lettuce:many:" + count, "v"));
        var scan = ScanIterator.scan(one, ScanArgs.Builder.matches("lettuce:many:*"));
        Expect.equal("a scan finds all keys", 500L, scan.stream().distinct().count());

        var messages = new LinkedBlockingQueue<String>();
        var subscriber = client.connectPubSub(otherAddress);
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String pattern, String channel, String message) {
                messages.add(channel + " " + message);
            }
        });
        subscriber.sync().psubscribe("lettuce:news:*");
        one.publish("lettuce:news:today", "hello");
        Expect.next("a message for a pattern", "lettuce:news:today hello", messages);

        var tracking = client.connect(otherAddress);
        tracking.addListener(push -> messages.add(push.getContent(StringCodec.UTF8::decodeKey).toString()));
        tracking.sync().clientTracking(TrackingArgs.Builder.enabled());
        tracking.sync().get("lettuce:ann");
        one.incr("lettuce:ann");
        Expect.next("a tracked key is invalidated", "[invalidate, [lettuce:ann]]", messages);
        client.shutdown();
    }

    @Override
    public void failOver(Traffic traffic) {
        var builder = RedisURI.builder().withSentinelMasterId(Traffic.MASTER_NAME).withDatabase(Traffic.DATABASE);
        Main.PORTS.forEach(port -> builder.withSentinel(Main.HOST, port, Traffic.PASSWORD));
        var address = builder.withPassword(Traffic.PASSWORD.toCharArray()).withSsl(true).build();
        var client = RedisClient.create();

        var master = MasterReplica.connect(client, StringCodec.UTF8, address).sync();
        traffic.write(() -> {
            master.incr(traffic.name);
            return Traffic.port(master.info("server"));
        });
        var replicas = MasterReplica.connect(client, StringCodec.UTF8, address);
        replicas.setReadFrom(ReadFrom.REPLICA);
        traffic.read(() -> {
            replicas.sync().get(traffic.name);
            return Traffic.port(replicas.sync().info("server"));
        });
        var subscriber = client.connectPubSub(address);
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String message) {
                traffic.received(message);
            }
        });
        subscriber.sync().subscribe(traffic.name);
        traffic.publish(message -> master.publish(traffic.name, message));
    }
}
