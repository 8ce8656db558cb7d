import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.tikv.common.expression.ComparisonBinaryExpression.equal;
import static org.tikv.common.expression.ComparisonBinaryExpression.greaterThan;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.LongStream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.tikv.common.BytePairWrapper;
import org.tikv.common.ByteWrapper;
import org.tikv.common.TiConfiguration;
import org.tikv.common.TiSession;
import org.tikv.common.codec.TableCodec;
import org.tikv.common.expression.AggregateFunction;
import org.tikv.common.expression.AggregateFunction.FunctionType;
import org.tikv.common.expression.ByItem;
import org.tikv.common.expression.ColumnRef;
import org.tikv.common.expression.Constant;
import org.tikv.common.key.IndexKey;
import org.tikv.common.key.Key;
import org.tikv.common.key.RowKey;
import org.tikv.common.key.TypedKey;
import org.tikv.common.meta.CIStr;
import org.tikv.common.meta.TiColumnInfo;
import org.tikv.common.meta.TiDAGRequest;
import org.tikv.common.meta.TiIndexColumn;
import org.tikv.common.meta.TiIndexInfo;
import org.tikv.common.meta.TiTableInfo;
import org.tikv.common.row.Row;
import org.tikv.common.types.DecimalType;
import org.tikv.common.types.IntegerType;
import org.tikv.common.types.StringType;
import org.tikv.common.util.KeyRangeUtils;
import org.tikv.common.util.RangeSplitter;
import org.tikv.txn.TwoPhaseCommitter;

/**
 * The client encodes a TiDB table with an index, and reads it with pushed-down requests. ROWS sets
 * its size. If TIKV_PD names a running TiKV, that gets the same table and requests.
 */
public class TableTest {
  static final long ROWS = Long.parseLong(System.getenv().getOrDefault("ROWS", "20000"));
  static final int BATCH = 10000;
  static final int CUSTOMERS = 500;
  static final int TIMED_RUNS = 7;
  static final DecimalType MONEY = new DecimalType(12, 2);
  static final List<TiColumnInfo> COLUMNS =
      List.of(
          new TiColumnInfo(1, "id", 0, IntegerType.BIGINT, true),
          new TiColumnInfo(2, "customer", 1, IntegerType.BIGINT, false),
          new TiColumnInfo(3, "city", 2, StringType.VARCHAR, false),
          new TiColumnInfo(4, "total", 3, MONEY, false));
  static final TiIndexInfo BY_CUSTOMER =
      new TiIndexInfo(1, name("by_customer"), name("orders"),
          List.of(new TiIndexColumn(name("customer"), 1, -1)), false, false, 5, "", 1, false);
  // The id depends on the size, so that a TiKV can keep the tables of earlier runs.
  static final TiTableInfo ORDERS =
      new TiTableInfo(10000 + ROWS, name("orders"), "", "", true, COLUMNS, List.of(BY_CUSTOMER),
          "", 0, 4, 1, 0, null, null, null, 0, 0, 0, null);
  static final Map<String, TiSession> SERVERS = new TreeMap<>();

  static CIStr name(String text) {
    return CIStr.newCIStr(text);
  }

  static ColumnRef column(String name) {
    return ColumnRef.create(name, ORDERS);
  }

  static String city(long id) {
    return "city " + id % 7;
  }

  /** The client cannot encode some numbers below 1. */
  static BigDecimal total(long id) {
    return BigDecimal.valueOf(100 + id * 7919 % 100000, 2);
  }

  static Key indexKey(long customer, Key... handle) {
    var parts = new ArrayList<Key>(List.of(TypedKey.toTypedKey(customer, IntegerType.BIGINT)));
    parts.addAll(List.of(handle));
    return IndexKey.toIndexKey(ORDERS.getId(), BY_CUSTOMER.getId(), parts.toArray(Key[]::new));
  }

  /** Every tenth row has format 1. */
  static void load(TiSession session, long from) throws Exception {
    var pairs = new ArrayList<BytePairWrapper>();
    for (long id = from; id < Math.min(ROWS, from + BATCH); id++) {
      Object[] values = {id, id % CUSTOMERS, city(id), total(id)};
      var row = TableCodec.encodeRow(COLUMNS, values, true, id % 10 > 0);
      pairs.add(new BytePairWrapper(RowKey.toRowKey(ORDERS.getId(), id).getBytes(), row));
      var entry = indexKey(id % CUSTOMERS, TypedKey.toTypedKey(id, IntegerType.BIGINT));
      pairs.add(new BytePairWrapper(entry.getBytes(), "0".getBytes()));
    }
    var primary = pairs.remove(0);
    try (var txn = new TwoPhaseCommitter(session, session.getTimestamp().getVersion(), 60000)) {
      txn.prewritePrimaryKey(TxnTest.backOff(), primary.getKey(), primary.getValue());
      txn.prewriteSecondaryKeys(primary.getKey(), pairs.iterator(), 20000);
      long commit = session.getTimestamp().getVersion();
      txn.commitPrimaryKey(TxnTest.backOff(), primary.getKey(), commit);
      var keys = pairs.stream().map(pair -> new ByteWrapper(pair.getKey()));
      txn.commitSecondaryKeys(keys.iterator(), commit, 20000);
    }
  }

  @BeforeAll
  public static void loadTables() throws Exception {
    for (var server : Map.of("Troupe", "TROUPE_PD", "TiKV", "TIKV_PD").entrySet()) {
      var address = System.getenv().getOrDefault(server.getValue(), "");
      if (address.isEmpty()) {
        System.out.println("skipped the comparison with TiKV: TIKV_PD is not set");
        continue;
      }
      var config = TiConfiguration.createDefault(address);
      config.setTimeout(30000);
      config.setKvMode("TXN");
      var session = TiSession.create(config);
      SERVERS.put(server.getKey(), session);
      for (long from = 0; from < ROWS; from += BATCH) {
        load(session, from);
      }
    }
  }

  @AfterAll
  public static void close() throws Exception {
    for (var session : SERVERS.values()) {
      session.close();
    }
  }

  static TiDAGRequest scan(TiSession session, String... columns) {
    return TiDAGRequest.Builder.newBuilder()
        .setFullTableScan(ORDERS)
        .addRequiredCols(List.of(columns))
        .setStartTs(session.getTimestamp())
        .build(TiDAGRequest.PushDownType.NORMAL);
  }

  static List<Row> read(TiSession session, TiDAGRequest request) {
    var rows = new ArrayList<Row>();
    session.createSnapshot().tableReadRow(request, ORDERS.getId()).forEachRemaining(rows::add);
    return rows;
  }

  record Totals(long count, BigDecimal sum) {
    Totals plus(Totals other) {
      return new Totals(count + other.count, sum.add(other.sum));
    }
  }

  /** SELECT city, COUNT(total), SUM(total) FROM orders WHERE total > 250 GROUP BY city. */
  static Map<String, Totals> totalsByCity(TiSession session) {
    var request = scan(session, "city", "total");
    var limit = Constant.create(new BigDecimal("250.00"), MONEY);
    request.addFilters(List.of(greaterThan(column("total"), limit)));
    request.addAggregate(AggregateFunction.newCall(FunctionType.Count, column("total"), IntegerType.BIGINT));
    request.addAggregate(AggregateFunction.newCall(FunctionType.Sum, column("total"), new DecimalType(34, 2)));
    request.addGroupByItem(ByItem.create(column("city"), false));
    var totals = new TreeMap<String, Totals>();
    for (var row : read(session, request)) {
      totals.merge(row.getString(2), new Totals(row.getLong(0), (BigDecimal) row.get(1, MONEY)), Totals::plus);
    }
    return totals;
  }

  @Test
  public void filterAndAggregation() {
    var expected = new TreeMap<String, Totals>();
    LongStream.range(0, ROWS)
        .filter(id -> total(id).doubleValue() > 250)
        .forEach(id -> expected.merge(city(id), new Totals(1, total(id)), Totals::plus));
    var times = new TreeMap<String, List<Long>>();
    for (int run = 0; run < TIMED_RUNS; run++) {
      SERVERS.forEach((name, session) -> {
        long start = System.nanoTime();
        assertEquals(expected, totalsByCity(session), name);
        times.computeIfAbsent(name, it -> new ArrayList<>()).add((System.nanoTime() - start) / 1000000);
      });
    }
    times.forEach((name, all) -> {
      System.out.printf("%n%s filters and aggregates %d rows in %s ms", name, ROWS, all);
      Collections.sort(all);
      System.out.printf("; the median is %d ms%n", all.get(TIMED_RUNS / 2));
    });
  }

  @Test
  public void topN() {
    for (var session : SERVERS.values()) {
      var request = scan(session, "id", "city");
      request.addFilters(List.of(equal(column("city"), Constant.create(city(ROWS - 1), StringType.VARCHAR))));
      request.addOrderByItem(ByItem.create(column("id"), true)).setLimit(2);
      var ids = read(session, request).stream().map(row -> row.getLong(0)).sorted(Collections.reverseOrder());
      assertEquals(List.of(ROWS - 1, ROWS - 8), ids.limit(2).toList());
    }
  }

  @Test
  public void indexLookup() {
    var expected = LongStream.range(0, ROWS).filter(id -> id % CUSTOMERS == 42).mapToObj(TableTest::total).sorted().toList();
    for (var session : SERVERS.values()) {
      var request = scan(session, "total").setIndexInfo(BY_CUSTOMER);
      var range = KeyRangeUtils.makeCoprocRange(indexKey(42).toByteString(), indexKey(43).toByteString());
      request.addRanges(Map.of(ORDERS.getId(), List.of(range)));
      request.setIsDoubleRead(true);
      assertEquals(expected, read(session, request).stream().map(row -> row.get(0, MONEY)).sorted().toList());
    }
  }

  @Test
  public void chunkEncoding() {
    for (var session : SERVERS.values()) {
      var request = scan(session, "id", "customer", "city", "total");
      request.addFilters(List.of(equal(column("customer"), Constant.create(7L, IntegerType.BIGINT))));
      request.setEncodeType(com.pingcap.tidb.tipb.EncodeType.TypeChunk);
      var splitter = RangeSplitter.newSplitter(session.getRegionManager());
      var tasks = splitter.splitRangeByRegion(request.getRangesByPhysicalId(ORDERS.getId()));
      long rows = 0;
      for (var chunks = session.createSnapshot().tableReadChunk(request, tasks, 1024); chunks.hasNext(); ) {
        var chunk = chunks.next();
        for (int i = 0; i < chunk.numOfRows(); i++, rows++) {
          long id = chunk.column(0).getLong(i);
          assertEquals(city(id), chunk.column(2).getUTF8String(i));
          assertEquals(0, total(id).compareTo(chunk.column(3).getDecimal(i, 12, 2)));
        }
      }
      assertEquals(ROWS / CUSTOMERS, rows);
    }
  }
}
