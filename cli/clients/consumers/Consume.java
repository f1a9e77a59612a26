import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.FileOutputStream;
import java.io.FileReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.Properties;

/**
 * Runs Debezium's engine and appends each row to a file as "operation table|id|amount".
 *
 * <p>Arguments: the properties, the file, and a number of streamed rows. After that many, the
 * process halts between two rows of one commit, and appends "halted".
 */
public final class Consume {
  private static final ObjectMapper JSON = new ObjectMapper();

  private final FileOutputStream rows;
  private long left;
  private long transaction = -1;

  private Consume(FileOutputStream rows, long left) {
    this.rows = rows;
    this.left = left;
  }

  private void write(String line) throws IOException {
    rows.write((line + "\n").getBytes(StandardCharsets.UTF_8));
  }

  private void take(ChangeEvent<String, String> event) {
    try {
      JsonNode value = JSON.readTree(event.value());
      JsonNode source = value.get("source");
      String operation = value.get("op").asText();
      if (!operation.equals("r")) {
        long current = source.get("txId").asLong();
        if (--left < 0 && current == transaction) {
          write("halted");
          Runtime.getRuntime().halt(0);
        }
        transaction = current;
      }
      JsonNode row = value.get(operation.equals("d") ? "before" : "after");
      String table = source.get("table").asText();
      write(operation + " " + table + "|" + row.get("id") + "|" + row.get("amount"));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  public static void main(String[] args) throws IOException {
    Properties properties = new Properties();
    try (FileReader file = new FileReader(args[0], StandardCharsets.UTF_8)) {
      properties.load(file);
    }
    Consume consumer = new Consume(new FileOutputStream(args[1], true), Long.parseLong(args[2]));
    DebeziumEngine.create(Json.class)
        .using(properties)
        .notifying(
            (batch, committer) -> {
              for (ChangeEvent<String, String> event : batch) {
                consumer.take(event);
                committer.markProcessed(event);
              }
              committer.markBatchFinished();
            })
        .using(
            (isSuccess, message, error) -> {
              System.err.println(message);
              Runtime.getRuntime().halt(1);
            })
        .build()
        .run();
  }
}
