import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import sun.misc.Signal;

/** Produces numbered records until SIGTERM. replication/load.py describes input and output. */
public final class Stream {
    private static volatile boolean stopping;

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Signal.handle(new Signal("TERM"), signal -> stopping = true);
        ObjectMapper json = new ObjectMapper();
        JsonNode options = json.readTree(System.in);
        Properties properties = json.treeToValue(options.get("properties"), Properties.class);
        StringSerializer text = new StringSerializer();
        try (var producer = new KafkaProducer<>(properties, text, text)) {
            int count = options.get("partitions").asInt();
            for (long number = 0; !stopping; number++) {
                for (int partition = 0; partition < count; partition++) {
                    send(producer, options, partition, number);
                }
                Thread.sleep(options.get("period_ms").asLong());
            }
        }
    }

    private static void send(
        KafkaProducer<String, String> producer, JsonNode options, int partition, long number
    ) {
        long sent = System.currentTimeMillis();
        var record = new ProducerRecord<>(options.get("topic").asText(), partition,
            options.get("name").asText(), number + " " + options.get("padding").asText());
        producer.send(record, (stored, failure) -> {
            if (failure != null) {
                failure.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
            System.out.println(partition + " " + number + " " + stored.offset() + " " + sent + " "
                + System.currentTimeMillis());
        });
    }
}
