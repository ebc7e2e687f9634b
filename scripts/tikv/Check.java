// Uses Quorate through TiKV's Java client with its default settings. usage: Check raw|txn|forwarded ADDRESSES

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiSession;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.raw.RawKVClient;
import org.tikv.shade.com.google.protobuf.ByteString;
import org.tikv.txn.KVClient;
import org.tikv.txn.TwoPhaseCommitter;

// The client's close() methods declare Exception, which includes InterruptedException.
@SuppressWarnings("try")
final class Check {
  private static final int BACKOFF_MS = 20_000;

  public static void main(String[] arguments) {
    String part = arguments[0];
    TiConfiguration settings =
        part.equals("txn")
            ? TiConfiguration.createDefault(arguments[1])
            : TiConfiguration.createRawDefault(arguments[1]);
    try (TiSession session = TiSession.create(settings)) {
      switch (part) {
        case "raw" -> raw(session.createRawClient());
        case "txn" -> transactions(session);
        default -> putAndGet(session.createRawClient(), "forwarded/");
      }
      System.out.println("ok   " + part);
    } catch (Exception | AssertionError failure) {
      failure.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private static void putAndGet(RawKVClient client, String prefix) {
    for (int number = 0; number < 20; number++) {
      ByteString key = bytes(prefix + number);
      client.put(key, key);
      expect(Optional.of(key), client.get(key));
      client.delete(key);
      expect(Optional.empty(), client.get(key));
    }
  }

  private static void raw(RawKVClient client) {
    putAndGet(client, "plain/");
    client.put(bytes("small"), bytes("1"));
    // More than 32 MiB, which the client reads along with the one key that it scans for.
    ByteString value = ByteString.copyFrom(new byte[4000]);
    for (int batch = 0; batch < 180; batch++) {
      Map<ByteString, ByteString> pairs = new HashMap<>();
      for (int number = 0; number < 50; number++) {
        pairs.put(bytes("wide/" + batch + "/" + number), value);
      }
      client.batchPut(pairs);
    }
    expect(1, client.scanPrefix(bytes("small")).size());
    expect(9000, client.scanPrefix(bytes("wide/")).size());
    // The client sorts the list that it is given.
    List<ByteString> keys = new ArrayList<>(List.of(bytes("small"), bytes("absent"), bytes("wide/7/7")));
    expect(2, client.batchGet(keys).size());
    client.deletePrefix(bytes("wide/"));
    expect(0, client.scanPrefix(bytes("wide/")).size());
  }

  private static void transactions(TiSession session) throws Exception {
    commit(session, "old");
    long between = session.getTimestamp().getVersion();
    commit(session, "new");
    long now = session.getTimestamp().getVersion();
    try (KVClient client = session.createKVClient()) {
      expect(bytes("old"), client.get(bytes("b"), between));
      expect(bytes("new"), client.get(bytes("b"), now));
      List<ByteString> values = new ArrayList<>();
      client.scan(bytes("a"), bytes("c"), now).forEach(pair -> values.add(pair.getValue()));
      expect(List.of(bytes("new"), bytes("new")), values);
    }
  }

  /** Sets the keys a and b in one transaction. */
  private static void commit(TiSession session, String text) throws Exception {
    byte[] primary = bytes("a").toByteArray();
    byte[] secondary = bytes("b").toByteArray();
    byte[] value = bytes(text).toByteArray();
    try (TwoPhaseCommitter committer = new TwoPhaseCommitter(session, session.getTimestamp().getVersion())) {
      committer.prewritePrimaryKey(ConcreteBackOffer.newCustomBackOff(BACKOFF_MS), primary, value);
      committer.prewriteSecondaryKeys(primary, List.of(new BytePairWrapper(secondary, value)).iterator(), BACKOFF_MS);
      long commitTs = session.getTimestamp().getVersion();
      committer.commitPrimaryKey(ConcreteBackOffer.newCustomBackOff(BACKOFF_MS), primary, commitTs);
      committer.commitSecondaryKeys(List.of(new ByteWrapper(secondary)).iterator(), commitTs, BACKOFF_MS);
    }
  }

  private static ByteString bytes(String text) {
    return ByteString.copyFromUtf8(text);
  }

  private static void expect(Object expected, Object found) {
    if (!expected.equals(found)) {
      throw new AssertionError("expected " + expected + ", found " + found);
    }
  }
}
