import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.FileOutputStream;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiSession;
import org.tikv.kvproto.Kvrpcpb.KvPair;
import org.tikv.shade.com.google.protobuf.ByteString;

/** A session for each test, and helpers. */
public abstract class ClientTest {
  static final String ENDPOINTS = System.getenv("TROUPE_PD");
  final TiSession session;

  ClientTest(TiConfiguration config) {
    if (System.getenv("TIKV_API").equals("v2")) {
      config.setApiVersion(TiConfiguration.ApiVersion.V2);
    }
    config.setEnableAtomicForCAS(true);
    // The default of 200 ms is too short for a busy machine.
    config.setTimeout(2000);
    session = TiSession.create(config);
  }

  @AfterEach
  public void close() throws Exception {
    session.close();
  }

  static ByteString b(String text) {
    return ByteString.copyFromUtf8(text);
  }

  static List<String> rows(List<KvPair> pairs) {
    return pairs.stream()
        .map(pair -> pair.getKey().toStringUtf8() + "=" + pair.getValue().toStringUtf8())
        .toList();
  }

  /** Runs tests/clients/act. */
  static String act(String words) throws Exception {
    return finish(start(words));
  }

  private static Process start(String words) throws Exception {
    var command = new ArrayList<>(List.of(words.split(" ")));
    command.add(0, System.getenv("TROUPE_ACT"));
    return new ProcessBuilder(command).redirectErrorStream(true).start();
  }

  private static String finish(Process process) throws Exception {
    var output = new String(process.getInputStream().readAllBytes());
    assertEquals(0, process.waitFor(), output);
    return output;
  }

  interface Write {
    void run(int number) throws Exception;
  }

  /** Runs writes 0, 1 and so on until the faults end. Returns the number that succeeded. */
  static int underFaults(String space, Write write) throws Exception {
    int number = 0;
    try (var progress = new FileOutputStream(space + ".progress")) {
      var faults = start("faults " + space + " bank/");
      while (faults.isAlive()) {
        try {
          write.run(number);
          number++;
          progress.write('.');
        } catch (RuntimeException error) {
          System.out.println("retrying write " + number + ": " + error);
          Thread.sleep(200);
        }
      }
      finish(faults);
    }
    return number;
  }
}
