import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiConfiguration;
import org.tikv.common.exception.TiBatchWriteException;
import org.tikv.common.util.BackOffer;
import org.tikv.common.util.ConcreteBackOffer;
import org.tikv.txn.KVClient;
import org.tikv.txn.TwoPhaseCommitter;

/** Snapshots and optimistic two-phase commit. This client has no other kind of transaction. */
public class TxnTest extends ClientTest {
  final KVClient client = session.createKVClient();

  public TxnTest() {
    super(TiConfiguration.createDefault(ENDPOINTS));
  }

  enum Until {
    PREWRITTEN,
    PRIMARY_COMMITTED,
    DONE
  }

  static BackOffer backOff() {
    return ConcreteBackOffer.newCustomBackOff(5000);
  }

  long now() {
    return session.getTimestamp().getVersion();
  }

  String get(String key, long version) {
    return client.get(b(key), version).toStringUtf8();
  }

  /** Sets prefix/0, which is the primary, and prefix/4 to the value. */
  void write(long start, String prefix, String value, Until until) throws Exception {
    byte[] primary = (prefix + "/0").getBytes();
    byte[] secondary = (prefix + "/4").getBytes();
    try (var txn = new TwoPhaseCommitter(session, start, 2000)) {
      txn.prewritePrimaryKey(backOff(), primary, value.getBytes());
      var pair = new BytePairWrapper(secondary, value.getBytes());
      txn.prewriteSecondaryKeys(primary, List.of(pair).iterator(), 5000);
      long commit = now();
      if (until != Until.PREWRITTEN) {
        txn.commitPrimaryKey(backOff(), primary, commit);
      }
      if (until == Until.DONE) {
        txn.commitSecondaryKeys(List.of(new ByteWrapper(secondary)).iterator(), commit, 5000);
      }
    }
  }

  @Test
  public void snapshotsCrossRegions() throws Exception {
    write(now(), "s", "old", Until.DONE);
    act("split kv s/4");
    long before = now();
    write(now(), "s", "new", Until.DONE);
    assertEquals("old", get("s/4", before));
    // In V2, this client leaves the keyspace prefix on scanned keys, and so misjudges the end.
    if (session.getConf().getApiVersion().isV1()) {
      assertEquals(List.of("s/0=old", "s/4=old"), rows(client.scan(b("s/"), b("s0"), before)));
    }
    var keys = Arrays.asList(b("s/0"), b("s/9"));
    assertEquals(List.of("s/0=new"), rows(client.batchGet(backOff(), keys, now())));
    assertEquals("new", act("value kv s/4"));
  }

  @Test
  public void aJsonTransactionWinsAConflict() throws Exception {
    var holder = act("hold held/0 json");
    long start = now();
    assertEquals("", get("held/0", start));
    act("json POST " + holder + "/commit");
    assertThrows(TiBatchWriteException.class, () -> write(start, "held", "grpc", Until.DONE));
    assertEquals("json", get("held/0", now()));
  }

  @Test
  public void abandonedLocksAreResolved() throws Exception {
    write(now(), "left", "first", Until.PRIMARY_COMMITTED);
    assertEquals("first", get("left/4", now()));
    write(now(), "left", "lost", Until.PREWRITTEN);
    assertEquals("first", get("left/4", now()));
    write(now(), "left", "second", Until.PRIMARY_COMMITTED);
    assertEquals("second", act("value kv left/4"));
  }

  /** One more write may have committed without an acknowledgement. */
  void audit(int acknowledged) {
    long version = now();
    int found = Integer.parseInt("0" + get("bank/0", version));
    assertTrue(found == acknowledged || found == acknowledged + 1, found + " after " + acknowledged);
    assertEquals("" + found, get("bank/4", version));
  }

  @Test
  public void commitsStayAtomicUnderFaults() throws Exception {
    write(now(), "bank", "0", Until.DONE);
    Write increment =
        number -> {
          audit(number);
          write(now(), "bank", "" + (number + 1), Until.DONE);
        };
    audit(underFaults("kv", increment));
  }
}
