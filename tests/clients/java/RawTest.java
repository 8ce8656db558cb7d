import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.tikv.common.TiConfiguration;
import org.tikv.common.exception.RawCASConflictException;
import org.tikv.raw.RawKVClient;

/** The raw API, in V1 and V2. */
public class RawTest extends ClientTest {
  final RawKVClient client = session.createRawClient();

  public RawTest() {
    super(TiConfiguration.createRawDefault(ENDPOINTS));
  }

  @Test
  public void jsonSeesTheSameKeys() throws Exception {
    client.put(b("json"), b("grpc"));
    assertEquals("grpc", act("value raw json"));
    act("json PUT /v1/raw/keys/json json");
    assertEquals(Optional.of(b("json")), client.get(b("json")));
    client.delete(b("json"));
    assertEquals(Optional.empty(), client.get(b("json")));
  }

  @Test
  public void rangesCrossRegions() throws Exception {
    client.batchPut(Map.of(b("r/1"), b("1"), b("r/2"), b("2"), b("r/3"), b("3"), b("r/4"), b("4")));
    act("split raw r/3");
    assertEquals(List.of("r/1=1", "r/2=2", "r/3=3"), rows(client.scan(b("r/"), b("r0"), 3)));
    assertEquals(List.of("r/1=1"), rows(client.batchGet(Arrays.asList(b("r/1"), b("r/9")))));
    client.deleteRange(b("r/2"), b("r/4"));
    client.batchDelete(Arrays.asList(b("r/1")));
    assertEquals(List.of("r/4=4"), rows(client.scan(b("r/"), b("r0"), 9)));
  }

  @Test
  @Timeout(30)
  public void valuesExpire() throws Exception {
    client.batchPut(Map.of(b("ttl/a"), b("v"), b("ttl/b"), b("v")), 100);
    assertEquals(90, client.getKeyTTL(b("ttl/a")).orElseThrow(), 10);
    assertEquals(90, client.getKeyTTL(b("ttl/b")).orElseThrow(), 10);
    client.put(b("ttl/a"), b("v"), 1);
    while (client.get(b("ttl/a")).isPresent()) {
      Thread.sleep(50);
    }
    assertEquals(Optional.empty(), client.getKeyTTL(b("ttl/a")));
  }

  @Test
  public void compareAndSet() {
    assertEquals(Optional.empty(), client.putIfAbsent(b("cas"), b("a")));
    client.compareAndSet(b("cas"), Optional.of(b("a")), b("b"));
    assertThrows(
        RawCASConflictException.class,
        () -> client.compareAndSet(b("cas"), Optional.of(b("a")), b("c")));
    assertEquals(Optional.of(b("b")), client.putIfAbsent(b("cas"), b("d")));
  }

  @Test
  public void aLargeScanLosesNoRows() {
    for (int i = 0; i < 24; i++) {
      client.put(b("large/" + i), b("v".repeat(1 << 20)));
    }
    assertEquals(24, client.scan(b("large/"), b("large0"), 100).size());
  }

  @Test
  public void writesSurviveFaults() throws Exception {
    int count = underFaults("raw", i -> client.put(b("bank/" + i % 10 + "/" + i), b("v" + i)));
    for (int i = 0; i < count; i++) {
      assertEquals(Optional.of(b("v" + i)), client.get(b("bank/" + i % 10 + "/" + i)));
    }
  }
}
