import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs share consumers until it is killed. queue_workers/workers.py describes input and output. */
public final class Workers {
    private static final Duration COMMIT_TIMEOUT = Duration.ofSeconds(5);
    private static final int PERIOD = 50;
    private static final long WORK_MS = 30;
    private static final long IDLE_MS = 50;

    public static void main(String[] arguments) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        ObjectMapper json = new ObjectMapper();
        JsonNode options = json.readTree(System.in);
        Properties properties = json.treeToValue(options.get("properties"), Properties.class);
        StringDeserializer text = new StringDeserializer();
        for (JsonNode name : options.get("names")) {
            properties.put("client.id", name.asText());
            var consumer = new KafkaShareConsumer<>(properties, text, text);
            consumer.subscribe(List.of(options.get("topic").asText()));
            new Thread(() -> work(name.asText(), consumer, options)).start();
        }
    }

    private static void work(
        String name, KafkaShareConsumer<String, String> consumer, JsonNode options) {
        Set<Long> renewed = new HashSet<>();
        while (true) {
            try {
                pollAndCommit(name, consumer, options, renewed);
            } catch (KafkaException failure) {
                System.err.println(name + ": " + failure);
            } catch (InterruptedException failure) {
                throw new IllegalStateException(failure);
            }
        }
    }

    private static void pollAndCommit(String name, KafkaShareConsumer<String, String> consumer,
        JsonNode options, Set<Long> renewed) throws InterruptedException {
        long polledAt = System.currentTimeMillis();
        // A poll with a timeout spins until the consumer has joined, and starves its network thread.
        var records = consumer.poll(Duration.ZERO);
        if (records.isEmpty()) {
            Thread.sleep(IDLE_MS);
            return;
        }
        List<String> accepted = new ArrayList<>();
        for (var record : records) {
            short count = record.deliveryCount().orElseThrow();
            String fields = name + " " + record.offset() + " " + record.value() + " " + count;
            // A poll returns a renewed record again.
            boolean isRenewed = renewed.remove(record.offset());
            emit((isRenewed ? "renewed " : "delivered ") + fields + " " + polledAt);
            long phase = record.offset() % PERIOD;
            if (phase == options.path("rejects").asInt(-1)) {
                consumer.acknowledge(record, AcknowledgeType.REJECT);
            } else if (phase < options.path("renews").asInt(0) && phase > 0 && !isRenewed) {
                // This class is compiled with a client that lacks the constant.
                consumer.acknowledge(record, AcknowledgeType.valueOf("RENEW"));
                renewed.add(record.offset());
            } else if (count == 1 && phase == 0) {
                consumer.acknowledge(record, AcknowledgeType.RELEASE);
            } else {
                consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                accepted.add(fields);
            }
        }
        // The worker holds its records for a while, so that a kill finds some in flight.
        Thread.sleep(WORK_MS);
        var results = consumer.commitSync(COMMIT_TIMEOUT).values();
        if (!results.isEmpty() && results.stream().allMatch(Optional::isEmpty)) {
            long now = System.currentTimeMillis();
            accepted.forEach(fields -> emit("accepted " + fields + " " + now));
        } else {
            System.err.println(name + ": " + results);
        }
    }

    /** Prints a line with one write, because all workers append to the same file. */
    private static synchronized void emit(String line) {
        System.out.writeBytes((line + "\n").getBytes(StandardCharsets.UTF_8));
        System.out.flush();
    }
}
