import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs transactional producers step by step. transaction/programs.py describes the operations. */
public final class Transact {
    private static final Duration POLL_TIMEOUT = Duration.ofMillis(100);

    private final String bootstrap;
    private final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();
    private final Map<String, KafkaConsumer<String, String>> consumers = new HashMap<>();

    private Transact(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        ObjectMapper json = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        Transact program = new Transact(json.readTree(input.readLine()).get("bootstrap").asText());
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Map<String, Object> result;
            try {
                result = program.run(json.readTree(line));
            } catch (KafkaException | ExecutionException failure) {
                Throwable cause = failure;
                while (cause.getCause() != null) {
                    cause = cause.getCause();
                }
                result = Map.of("error", cause.toString());
            }
            System.out.println(json.writeValueAsString(result));
        }
    }

    private Map<String, Object> run(JsonNode step) throws ExecutionException, InterruptedException {
        String name = step.path("producer").asText();
        KafkaProducer<String, String> producer = producers.get(name);
        switch (step.get("op").asText()) {
            case "init" -> init(name, step);
            case "begin" -> producer.beginTransaction();
            case "send" -> producer.send(new ProducerRecord<>(step.get("topic").asText(),
                step.get("p").asInt(), null, step.get("v").asText())).get();
            case "consume" -> {
                return consume(producer, consumers.get(name));
            }
            case "commit" -> producer.commitTransaction();
            case "abort" -> {
                producer.abortTransaction();
                if (consumers.containsKey(name)) {
                    rewind(consumers.get(name));
                }
            }
            case "read" -> {
                return read(step);
            }
            default -> throw new IllegalArgumentException("unknown operation in " + step);
        }
        return Map.of();
    }

    private KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        Map<String, Object> properties = new HashMap<>(Map.of("bootstrap.servers", bootstrap,
            "enable.auto.commit", false, "auto.offset.reset", "earliest", "fetch.max.wait.ms", 50));
        properties.putAll(more);
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    private void init(String name, JsonNode step) {
        String id = step.get("id").asText();
        Map<String, Object> properties = Map.of("bootstrap.servers", bootstrap, "client.id", name,
            "transactional.id", id, "transaction.timeout.ms", step.get("timeout_ms").asInt());
        StringSerializer text = new StringSerializer();
        producers.put(name, new KafkaProducer<>(properties, text, text));
        producers.get(name).initTransactions();
        if (step.hasNonNull("input")) {
            consumers.put(name, consumer(Map.of("group.id", id, "max.poll.records", 1)));
            consumers.get(name).subscribe(List.of(step.get("input").asText()));
        }
    }

    private static Map<String, Object> consume(
        KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer
    ) {
        ConsumerRecords<String, String> records = ConsumerRecords.empty();
        while (records.isEmpty()) {
            records = consumer.poll(POLL_TIMEOUT);
        }
        var record = records.iterator().next();
        var partition = new TopicPartition(record.topic(), record.partition());
        producer.sendOffsetsToTransaction(
            Map.of(partition, new OffsetAndMetadata(record.offset() + 1)), consumer.groupMetadata());
        return Map.of("v", record.value());
    }

    private static void rewind(KafkaConsumer<String, String> consumer) {
        consumer.committed(consumer.assignment()).forEach(consumer::seek);
    }

    private Map<String, Object> read(JsonNode step) {
        var partition = new TopicPartition(step.get("topic").asText(), step.get("p").asInt());
        try (var consumer = consumer(Map.of("isolation.level", step.get("isolation").asText()))) {
            consumer.assign(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            List<Object> records = new ArrayList<>();
            while (consumer.position(partition) < end) {
                consumer.poll(POLL_TIMEOUT)
                    .forEach(record -> records.add(List.of(record.offset(), record.value())));
            }
            return Map.of("records", records, "end", end);
        }
    }
}
